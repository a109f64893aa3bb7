//! CPU time, memory and output of a process, from /proc.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use procfs::process::Process;

/// The CPU time and context switches of a process since its start.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    at: Instant,
    /// The time of the threads that exist.
    cpu_nanos: u64,
    /// The time of all threads, also those that have ended. Its two parts are each rounded down to a clock
    /// tick. 0 if a thread is left out.
    cpu_ticks: u64,
    switches: u64,
}

/// The CPU time and context switches of a process between two readings.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Cost {
    /// The time between the readings.
    pub elapsed_nanos: u64,
    /// The CPU time of all its threads.
    pub cpu_nanos: u64,
    /// Both voluntary and involuntary ones.
    pub context_switches: u64,
}

/// A process's memory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Memory {
    /// The resident set size.
    pub resident: u64,
    /// The part of `resident` that no file backs: the heap, with the stacks and the data of the program.
    pub heap: u64,
    /// The highest `resident` so far.
    pub peak: u64,
}

impl Usage {
    /// Adds up all threads of a process.
    pub fn of(pid: u32) -> anyhow::Result<Self> {
        Self::without_thread(pid, None)
    }

    /// Like [`Usage::of`], but leaves out the thread with this name, and those that have ended.
    pub fn without_thread(pid: u32, name: Option<&str>) -> anyhow::Result<Self> {
        let process = process(pid)?;
        let cpu_ticks = if name.is_none() { process.stat().map(|stat| stat.utime + stat.stime)? } else { 0 };
        let mut usage = Self { at: Instant::now(), cpu_ticks, cpu_nanos: 0, switches: 0 };
        for task in process.tasks()?.flatten() {
            // These fail if the thread has ended.
            let Ok(scheduled) = task.schedstat() else { continue };
            let Ok(status) = task.status() else { continue };
            if name == Some(&status.name) {
                continue;
            }
            usage.cpu_nanos += scheduled.sum_exec_runtime;
            usage.switches +=
                status.voluntary_ctxt_switches.unwrap_or(0) + status.nonvoluntary_ctxt_switches.unwrap_or(0);
        }
        Ok(usage)
    }

    /// The CPU time of the thread with this name.
    pub fn of_thread(pid: u32, name: &str) -> anyhow::Result<Duration> {
        let mut threads = process(pid)?.tasks()?.flatten();
        let thread = threads.find(|thread| thread.stat().is_ok_and(|stat| stat.comm == name));
        Ok(Duration::from_nanos(thread.context("there is no such thread")?.schedstat()?.sum_exec_runtime))
    }

    /// Like [`Usage::of`], for the client itself.
    pub fn of_this_process() -> anyhow::Result<Self> {
        Self::of(std::process::id())
    }

    /// The CPU time since the start of the process.
    pub fn cpu_time(&self) -> Duration {
        Duration::from_nanos(self.cpu_nanos)
    }

    /// The difference to an earlier reading.
    pub fn since(&self, earlier: &Self) -> Cost {
        // Both times are lower bounds. That of the threads is exact unless one has ended.
        let ticks = self.cpu_ticks.saturating_sub(earlier.cpu_ticks + 2);
        let with_ended = ticks * 1_000_000_000 / procfs::ticks_per_second();
        Cost {
            elapsed_nanos: (self.at - earlier.at).as_nanos() as u64,
            cpu_nanos: self.cpu_nanos.saturating_sub(earlier.cpu_nanos).max(with_ended),
            context_switches: self.switches.saturating_sub(earlier.switches),
        }
    }
}

impl Cost {
    /// Measures what a process does in this time while the bench leaves it alone.
    pub fn without_load(pid: u32, period: Duration) -> anyhow::Result<Self> {
        let before = Usage::of(pid)?;
        std::thread::sleep(period.saturating_sub(before.at.elapsed()));
        Ok(Usage::of(pid)?.since(&before))
    }

    /// CPU time for each operation in microseconds.
    pub fn micros_per(&self, operations: u64) -> f64 {
        self.cpu_nanos as f64 / 1e3 / operations as f64
    }

    /// CPU time divided by elapsed time. 1 is one CPU.
    pub fn utilisation(&self) -> f64 {
        if self.elapsed_nanos == 0 { 0.0 } else { self.cpu_nanos as f64 / self.elapsed_nanos as f64 }
    }

    /// The time between the readings.
    pub fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.elapsed_nanos)
    }
}

impl Memory {
    /// Reads the memory that a process has now.
    pub fn of(pid: u32) -> anyhow::Result<Self> {
        let process = process(pid)?;
        let maps = process.smaps_rollup()?.memory_map_rollup;
        let read = |name| maps.0.first().and_then(|all| all.extension.map.get(name).copied());
        let peak_kibibytes = process.status()?.vmhwm.context("the kernel reports no peak of the memory")?;
        Ok(Self {
            resident: read("Rss").context("the kernel reports no resident memory")?,
            heap: read("Anonymous").context("the kernel reports no anonymous memory")?,
            peak: peak_kibibytes * 1024,
        })
    }
}

/// The bytes that a process has written to sockets and files since its start. `send` and `sendmsg` do not
/// count, but programs in Go do not use them for TCP.
pub fn written_bytes(pid: u32) -> anyhow::Result<u64> {
    Ok(process(pid)?.io().with_context(|| format!("reading the I/O counters of process {pid}"))?.wchar)
}

/// The bytes that a process has caused to be written to disks since its start, in whole pages.
pub fn stored_bytes(pid: u32) -> anyhow::Result<u64> {
    Ok(process(pid)?.io().with_context(|| format!("reading the I/O counters of process {pid}"))?.write_bytes)
}

fn process(pid: u32) -> anyhow::Result<Process> {
    Process::new(i32::try_from(pid)?).with_context(|| format!("opening process {pid}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_measured() {
        let before = Usage::of_this_process().unwrap();
        let mut sum = 0u64;
        loop {
            for number in 0..1_000_000u64 {
                sum = sum.wrapping_mul(31).wrapping_add(std::hint::black_box(number));
            }
            let cost = Usage::of_this_process().unwrap().since(&before);
            if cost.cpu_nanos > 1_000_000 {
                assert!(cost.micros_per(1) > 1_000.0 && cost.utilisation() > 0.0, "{sum}");
                assert!(cost.elapsed() > Duration::ZERO);
                break;
            }
        }
    }

    #[test]
    fn thread_that_has_ended_counts() {
        use rustix::time::{ClockId, clock_gettime};
        let before = Usage::of_this_process().unwrap();
        std::thread::spawn(|| while clock_gettime(ClockId::ThreadCPUTime).tv_nsec < 100_000_000 {})
            .join()
            .unwrap();
        assert!(Usage::of_this_process().unwrap().since(&before).cpu_nanos >= 50_000_000);
    }

    #[test]
    fn memory_is_measured() {
        let memory = Memory::of(std::process::id()).unwrap();
        assert!(memory.resident > 100_000 && memory.peak >= 100_000, "{memory:?}");
    }

    #[test]
    fn missing_process_is_an_error() {
        assert!(Usage::of(u32::MAX >> 1).is_err());
        assert!(Memory::of(u32::MAX >> 1).is_err());
    }
}
