//! How long the threads that answer clients have waited for a CPU, from the scheduler's statistics.
//!
//! The clock of a call starts when its thread runs. So on a saturated node, the server's own latencies omit
//! most of what a client sees. The control thread reads the statistics once a minute, and the threads that
//! report the status compare them with the current ones.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use pods_api_process::durations::format_age;
use pods_api_process::lock;

use super::health::is_service_of_systemd;

const READING_INTERVAL: Duration = Duration::from_secs(60);
/// The advice covers the time since the oldest of these readings, so that an earlier rest does not hide a
/// saturation, and an earlier saturation is forgotten.
const KEPT_READINGS: usize = 5;
/// The advice needs this multiple of the CPU time. On an idle node, a thread waits about as long as it runs,
/// mostly for the client that it has just woken. With a request of 50m on a saturated node, it waits about 15
/// times as long.
const MIN_WAIT_FACTOR: u32 = 5;
/// Less waiting is not worth the advice.
const MIN_WAIT: Duration = Duration::from_millis(200);

/// What gives the server a larger share of the CPUs.
const POD_SETTING: &str = "resources.requests.cpu";
const UNIT_SETTING: &str = "CPUWeight= of the systemd unit";

/// The statistics of the serving threads.
pub(super) struct CpuWait {
    names: Vec<String>,
    /// The file `schedstat` of each thread, once all have their names.
    files: OnceLock<Vec<PathBuf>>,
    /// The last readings, the oldest first. Locked by the control thread, and by each that reports the
    /// status.
    earlier: Mutex<VecDeque<Reading>>,
}

/// The sums of all threads since their start.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Instant,
    running: Duration,
    waiting: Duration,
}

impl CpuWait {
    pub(super) fn of_threads(names: Vec<String>) -> Self {
        let start = Reading { at: Instant::now(), running: Duration::ZERO, waiting: Duration::ZERO };
        Self { names, files: OnceLock::new(), earlier: Mutex::new([start].into()) }
    }

    /// The whole wait since the start. `None` if the kernel has no statistics.
    pub(super) fn total(&self) -> Option<Duration> {
        self.read().map(|reading| reading.waiting)
    }

    /// Takes a reading if one is due. Call this regularly.
    pub(super) fn record(&self) {
        self.record_at(Instant::now(), || self.read());
    }

    fn record_at(&self, now: Instant, read: impl FnOnce() -> Option<Reading>) {
        let last = lock(&self.earlier).back().copied();
        if last.is_some_and(|last| now.duration_since(last.at) < READING_INTERVAL) {
            return;
        }
        let Some(reading) = read() else { return };
        let mut earlier = lock(&self.earlier);
        earlier.push_back(reading);
        if earlier.len() > KEPT_READINGS {
            earlier.pop_front();
        }
    }

    /// Says what to do if the threads have mostly waited in the last minutes.
    pub(super) fn advice(&self) -> Option<String> {
        let setting = if is_service_of_systemd() { UNIT_SETTING } else { POD_SETTING };
        self.advise(self.read()?, setting)
    }

    fn advise(&self, now: Reading, setting: &str) -> Option<String> {
        let oldest = lock(&self.earlier).front().copied()?;
        let running = now.running.saturating_sub(oldest.running);
        let waiting = now.waiting.saturating_sub(oldest.waiting);
        if waiting < MIN_WAIT.max(running * MIN_WAIT_FACTOR) {
            return None;
        }
        Some(format!(
            "clients wait longer than this: in the last {}, the serving threads have waited {waiting:.1?} for a CPU, and run \
             for {running:.1?}; for faster answers on a saturated node, raise {setting}",
            format_age(oldest.at, now.at)
        ))
    }

    /// Adds up the statistics of the threads. `None` if a thread is missing, or the kernel has no statistics.
    fn read(&self) -> Option<Reading> {
        let mut sum = Reading { at: Instant::now(), running: Duration::ZERO, waiting: Duration::ZERO };
        for file in self.files()? {
            let text = std::fs::read_to_string(file).ok()?;
            let mut nanoseconds = text.split(' ');
            sum.running += Duration::from_nanos(nanoseconds.next()?.parse().ok()?);
            sum.waiting += Duration::from_nanos(nanoseconds.next()?.parse().ok()?);
        }
        // A kernel that has turned the statistics off writes zeros.
        if sum.running.is_zero() { None } else { Some(sum) }
    }

    /// Returns the file `schedstat` of each thread. `None` until all threads have their names.
    fn files(&self) -> Option<&Vec<PathBuf>> {
        if let Some(files) = self.files.get() {
            return Some(files);
        }

        let mut files = Vec::new();
        for thread in std::fs::read_dir("/proc/self/task").ok()?.flatten() {
            let name = std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
            if self.names.iter().any(|wanted| name.trim_end() == wanted) {
                files.push(thread.path().join("schedstat"));
            }
        }
        if files.len() < self.names.len() {
            return None;
        }
        Some(self.files.get_or_init(|| files))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server whose threads run and wait as the test says.
    struct Simulation {
        wait: CpuWait,
        now: Reading,
    }

    impl Simulation {
        fn new() -> Self {
            let wait = CpuWait::of_threads(Vec::new());
            let now = lock(&wait.earlier)[0];
            Self { wait, now }
        }

        /// The two times are milliseconds of each second.
        fn pass(&mut self, minutes: u64, running: u64, waiting: u64) {
            for _ in 0..60 * minutes {
                self.now.at += Duration::from_secs(1);
                self.now.running += Duration::from_millis(running);
                self.now.waiting += Duration::from_millis(waiting);
                self.wait.record_at(self.now.at, || Some(self.now));
            }
        }

        fn advice(&self) -> Option<String> {
            self.wait.advise(self.now, POD_SETTING)
        }
    }

    #[test]
    fn first_advice_shows_a_saturation_after_a_long_rest() {
        let mut server = Simulation::new();
        server.pass(600, 1, 1);
        server.pass(2, 1, 15);
        let advice = server.advice().expect("the node has become saturated");
        assert!(advice.contains("waited 1.9s for a CPU, and run for 240.0ms"), "{advice}");
    }

    #[test]
    fn first_advice_omits_a_saturation_that_is_over() {
        let mut server = Simulation::new();
        server.pass(600, 1, 15);
        server.pass(5, 1, 1);
        assert_eq!(server.advice(), None);
    }

    #[test]
    fn short_wait_gets_no_advice() {
        let mut server = Simulation::new();
        server.pass(1, 0, 3);
        assert_eq!(server.advice(), None);
    }

    #[test]
    fn nothing_is_reported_without_statistics() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let wait = CpuWait { files: vec![file.path().to_owned()].into(), ..CpuWait::of_threads(Vec::new()) };
        for (text, nanos) in [("", None), ("0 0 0\n", None), ("5 7 1\n", Some(7))] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(wait.total(), nanos.map(Duration::from_nanos), "{text:?}");
        }
    }
}
