//! Ends the process if a thread that serves clients hangs. Runs on the thread `watchdog`.
//!
//! A frozen server keeps its sockets, so neither the standby nor a new server would get its clients. The
//! watchdog pings each thread, and adds up the time in which a thread could have answered: while it was
//! blocked, or used a CPU. Time in which it waits for a CPU does not count, and neither does a pause of the
//! whole process or machine. A wait for the disk counts only after minutes, because the next server would
//! need the same disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use pods_api_net::tcp_port::TcpPort;
use pods_api_process::blocking::Blocking;
use pods_api_process::supervisor::spawn_thread;
use procfs::process::Process;
use tokio::runtime::Handle;

use super::error::{AppError, EXIT_INTERNAL};

const INTERVAL: Duration = Duration::from_secs(2);

/// The ping comes up to [`INTERVAL`] after a thread has blocked, so the process ends after 6 to 8 s. A thread
/// in a busy loop takes at least one interval more, because its CPU time needs two samples.
const LIMIT: Duration = Duration::from_millis(5500);

/// How long a thread can be silent while the process waits for a disk. The liveness probe is as patient.
///
/// That probe also ends a process that was stopped from outside.
const DISK_LIMIT: Duration = Duration::from_secs(180);

/// An interval that takes longer shows that the watchdog itself did not run.
const LATE: Duration = Duration::from_secs(3);

/// How long the log can take for the last message. It may be what hangs.
const LOG_TIME: Duration = Duration::from_millis(200);

/// The running watchdog. Dropping it ends its thread.
pub(super) struct Watchdog {
    _stop: Sender<()>,
}

/// A thread that must answer.
pub(super) struct WatchedThread {
    pub(super) name: String,
    /// Wakes the thread. Returns a number that grows with each of its answers.
    ping: Box<dyn FnMut() -> u64 + Send>,
    answers: Option<u64>,
    silence: Silence,
}

/// For how long a thread could have answered, and has not.
#[derive(Default)]
struct Silence {
    time: Duration,
    /// The further time in which the process has waited for a disk.
    disk_time: Duration,
    last: Option<ThreadSample>,
}

/// What the kernel says about a thread.
#[derive(Clone, Copy)]
struct ThreadSample {
    is_runnable: bool,
    /// Whether any thread is in an uninterruptible sleep. That thread can hold a lock that this one needs.
    is_waiting_for_disk: bool,
    cpu_time: Duration,
    major_faults: u64,
}

impl Watchdog {
    /// Starts the thread, which ends the process if one of `threads` hangs. Before the exit, it shuts down
    /// `ports`, because a thread that hangs in the kernel would keep them open.
    pub(super) fn start(mut threads: Vec<WatchedThread>, ports: Vec<Arc<TcpPort>>) -> Result<Self, AppError> {
        let (stop, stopped) = channel();
        let watch = move || {
            let mut last = Instant::now();
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let now = Instant::now();
                let elapsed = now - last;
                last = now;
                for thread in &mut threads {
                    if thread.hangs(elapsed) {
                        exit(thread, &ports);
                    }
                }
            }
        };
        spawn_thread("watchdog", watch).map_err(AppError::start("the watchdog thread"))?;
        Ok(Self { _stop: stop })
    }
}

impl WatchedThread {
    pub(super) fn new(name: String, ping: impl FnMut() -> u64 + Send + 'static) -> Self {
        Self { name, ping: Box::new(ping), answers: None, silence: Silence::default() }
    }

    /// Watches the only thread of a runtime.
    pub(super) fn of_runtime(name: &str, runtime: Handle) -> Self {
        // Relaxed, because no other memory depends on it.
        let answers = Arc::new(AtomicU64::new(0));
        Self::new(name.to_owned(), move || {
            let before = answers.load(Ordering::Relaxed);
            let answers = answers.clone();
            runtime.spawn(async move { answers.fetch_add(1, Ordering::Relaxed) });
            before
        })
    }

    /// Pings the thread, and returns whether it has been silent for too long. `elapsed` is the time since the
    /// last ping.
    fn hangs(&mut self, elapsed: Duration) -> bool {
        let answers = Some((self.ping)());
        let has_answered = answers != self.answers;
        self.answers = answers;

        if has_answered {
            if self.silence.disk_time >= LIMIT {
                let seconds = self.silence.disk_time.as_secs();
                tracing::warn!(thread = self.name, seconds, "a thread has waited for the disk");
            }
            self.silence = Silence::default();
            return false;
        }
        let Some(sample) = ThreadSample::read(&self.name) else { return false };
        self.silence.add(sample, elapsed)
    }
}

impl Silence {
    /// Adds the part of `elapsed` in which the thread could have answered. Returns whether the silence has
    /// reached a limit.
    fn add(&mut self, now: ThreadSample, elapsed: Duration) -> bool {
        let last = self.last.unwrap_or(now);
        self.last = Some(now);

        // Under memory pressure, a thread also waits for its own code.
        let has_waited_for_pages = now.major_faults != last.major_faults;
        let was_watchdog_paused = elapsed > LATE;
        if now.is_runnable || has_waited_for_pages || was_watchdog_paused {
            // The thread may not have been allowed to run, so only its CPU time counts.
            self.time += now.cpu_time.saturating_sub(last.cpu_time).min(INTERVAL);
        } else if now.is_waiting_for_disk {
            self.disk_time += elapsed;
        } else {
            self.time += elapsed;
        }
        self.time >= LIMIT || self.disk_time >= DISK_LIMIT
    }
}

impl ThreadSample {
    fn read(name: &str) -> Option<Self> {
        let threads: Vec<_> =
            Process::myself().ok()?.tasks().ok()?.filter_map(|task| task.ok()?.stat().ok()).collect();
        let is_waiting_for_disk = threads.iter().any(|thread| thread.state == 'D');
        let thread = threads.iter().find(|thread| thread.comm == name)?;
        let cpu_time =
            Duration::from_millis((thread.utime + thread.stime) * 1000 / procfs::ticks_per_second());
        Some(Self {
            is_runnable: thread.state == 'R',
            is_waiting_for_disk,
            cpu_time,
            major_faults: thread.majflt,
        })
    }
}

/// Shuts down the ports, tries to log which thread hangs, and ends the process.
fn exit(hung: &WatchedThread, ports: &[Arc<TcpPort>]) -> ! {
    for port in ports {
        port.shut_down();
    }

    let thread = hung.name.clone();
    let advice =
        if hung.silence.disk_time >= DISK_LIMIT { "it waits for the disk" } else { "please report this" };
    let log = move || {
        tracing::error!(thread, "a thread hangs, so the watchdog ends the server; {advice}");
    };
    Blocking::Other.submit(log);
    std::thread::sleep(LOG_TIME);
    std::process::exit(EXIT_INTERNAL.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_thread_that_could_have_answered_hangs() {
        for (case, state, cpu_time, major_faults, elapsed, expected) in [
            ("blocked", 'S', Duration::ZERO, 0, INTERVAL, Some(3)),
            ("in a loop", 'R', INTERVAL, 0, INTERVAL, Some(4)),
            ("without a CPU", 'R', Duration::from_millis(10), 0, INTERVAL, None),
            ("without memory", 'S', Duration::ZERO, 1, INTERVAL, None),
            ("on a machine that pauses", 'S', Duration::ZERO, 0, 30 * INTERVAL, None),
            ("at a stalled disk", 'D', Duration::ZERO, 0, INTERVAL, Some(90)),
        ] {
            let mut silence = Silence::default();
            let sample = |ticks: u32| ThreadSample {
                is_runnable: state == 'R',
                is_waiting_for_disk: state == 'D',
                cpu_time: cpu_time * ticks,
                major_faults: major_faults * u64::from(ticks),
            };
            assert_eq!((1..100).find(|ticks| silence.add(sample(*ticks), elapsed)), expected, "{case}");
        }
    }
}
