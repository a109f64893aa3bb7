//! How long the threads that answer clients have waited for a CPU, from the scheduler's statistics.
//!
//! The clock of a call starts when its thread runs. So on a saturated node, the server's own latencies omit most of what a client
//! sees. The threads that report the status read the statistics; nothing reads them in between.

use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::util::durations::format_age;
use crate::util::lock;

/// The advice covers at least this time, so that an earlier rest does not hide a saturation.
const PERIOD: Duration = Duration::from_secs(300);
/// The advice needs this multiple of the CPU time. On an idle node, a thread waits about as long as it runs, mostly for the
/// client that it has just woken. With a request of 50m on a saturated node, it waits about 15 times as long.
const MIN_WAIT_FACTOR: u32 = 5;
/// Less waiting is not worth the advice.
const MIN_WAIT: Duration = Duration::from_millis(200);

/// The statistics of the serving threads.
pub(super) struct CpuWait {
    names: Vec<String>,
    /// The file `schedstat` of each thread, once all have their names.
    files: OnceLock<Vec<PathBuf>>,
    /// Two earlier readings, the older one first. Locked by each thread that reports the status.
    earlier: Mutex<[Reading; 2]>,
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
        Self { names, files: OnceLock::new(), earlier: Mutex::new([start; 2]) }
    }

    /// The whole wait since the start. `None` if the kernel has no statistics.
    pub(super) fn total(&self) -> Option<Duration> {
        self.read().map(|reading| reading.waiting)
    }

    /// Says what to do if the threads have mostly waited in the last minutes.
    pub(super) fn advice(&self) -> Option<String> {
        self.advise(self.read()?)
    }

    fn advise(&self, now: Reading) -> Option<String> {
        let mut earlier = lock(&self.earlier);
        if now.at.duration_since(earlier[1].at) >= PERIOD {
            *earlier = [earlier[1], now];
        }
        let running = now.running.saturating_sub(earlier[0].running);
        let waiting = now.waiting.saturating_sub(earlier[0].waiting);
        (waiting >= MIN_WAIT.max(running * MIN_WAIT_FACTOR)).then(|| {
            format!(
                "clients wait longer than this: in the last {}, the serving threads have waited {waiting:.1?} for a CPU, and run \
                 for {running:.1?}; for faster answers on a saturated node, raise resources.requests.cpu",
                format_age(earlier[0].at, now.at)
            )
        })
    }

    fn read(&self) -> Option<Reading> {
        let mut sum = Reading { at: Instant::now(), running: Duration::ZERO, waiting: Duration::ZERO };
        for file in self.files.get().or_else(|| self.find_files())? {
            let text = std::fs::read_to_string(file).ok()?;
            let mut times = text.split(' ').map(|nanos| nanos.parse().ok().map(Duration::from_nanos));
            sum.running += times.next()??;
            sum.waiting += times.next()??;
        }
        // A kernel that has turned the statistics off writes zeros.
        Some(sum).filter(|sum| !sum.running.is_zero())
    }

    fn find_files(&self) -> Option<&Vec<PathBuf>> {
        let name = |thread: &PathBuf| std::fs::read_to_string(thread.join("comm")).unwrap_or_default();
        let threads = std::fs::read_dir("/proc/self/task").ok()?.flatten().map(|thread| thread.path());
        let serving =
            threads.filter(|thread| self.names.iter().any(|wanted| name(thread).trim_end() == wanted));
        let files: Vec<_> = serving.map(|thread| thread.join("schedstat")).collect();
        (files.len() >= self.names.len()).then(|| self.files.get_or_init(|| files))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_follows_the_last_minutes() {
        let wait = CpuWait::of_threads(Vec::new());
        let start = Instant::now();
        let advise = |minutes: u64, running, waiting| {
            let [running, waiting] = [running, waiting].map(Duration::from_millis);
            wait.advise(Reading { at: start + Duration::from_secs(60 * minutes), running, waiting })
        };
        assert_eq!(advise(1, 1, 100), None, "hardly any call");
        assert_eq!(advise(600, 60_000, 200_000), None, "an idle node");
        let advice = advise(606, 60_100, 202_000).expect("the node has become saturated");
        assert!(advice.contains("waited 2.0s for a CPU, and run for 100.0ms"), "{advice}");
        assert!(advise(607, 60_200, 202_000).is_some());
        assert_eq!(advise(612, 60_300, 202_100), None, "it is idle again");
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
