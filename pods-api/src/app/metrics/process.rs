//! Metrics of this process: its version, its age, and its resource usage from `/proc`.

use std::fmt;
use std::time::{Duration, Instant};

use pods_api_core::sizing::cache_budget::CacheBudget;
use pods_api_process::commit::commit;
use procfs::ProcError;
use procfs::process::{LimitValue, Limits, Process, Stat};

use super::Scrape;

/// What `/proc` says about this process.
struct ResourceUsage {
    stat: Stat,
    limits: Limits,
    open_files: usize,
    /// The time of the machine's boot, since the Unix epoch.
    boot_seconds: u64,
}

impl ResourceUsage {
    fn read() -> Result<Self, ProcError> {
        let process = Process::myself()?;
        Ok(Self {
            stat: process.stat()?,
            limits: process.limits()?,
            open_files: process.fd_count()?,
            boot_seconds: procfs::boot_time_secs()?,
        })
    }
}

/// Whether each part of the server works.
pub(crate) fn checks<'a>(
    scrape: &mut Scrape<'_>,
    checks: impl Iterator<Item = (&'a str, bool)>,
) -> fmt::Result {
    let samples = checks.map(|(name, works)| ([("check", name)], u32::from(works)));
    scrape.gauges(
        "pods_api_check_ok",
        "1 if this part of the server works; pods-api doctor has the reason",
        samples,
    )
}

/// The lines that the log has lost.
pub(crate) fn log(scrape: &mut Scrape<'_>, dropped_lines: u64) -> fmt::Result {
    let help = "Lines of the log that were dropped because standard error did not take them";
    scrape.counter("pods_api_log_lines_dropped", help, dropped_lines)
}

/// How long the serving threads have waited for a CPU.
pub(crate) fn cpu_wait(scrape: &mut Scrape<'_>, wait: Duration) -> fmt::Result {
    let help = "Time that the threads which answer clients have waited for a CPU; the durations of calls omit most of it";
    scrape.counter("pods_api_cpu_wait_seconds", help, wait.as_secs_f64())
}

/// The memory limit of the server's cgroup.
pub(crate) fn memory_limit(scrape: &mut Scrape<'_>, bytes: Option<u64>) -> fmt::Result {
    let help = "The lowest memory limit or memory.high of the server's cgroup and its parents; absent without a limit";
    scrape.optional_gauge("pods_api_memory_limit_bytes", help, bytes)
}

/// The copies of pods that only save time.
pub(crate) fn caches(scrape: &mut Scrape<'_>) -> fmt::Result {
    let budget = CacheBudget::of_process();
    let help = "Memory of the copies that only save time: answers with masks, starting watches, JSON and zero-copy pages";
    scrape.gauge("pods_api_cache_bytes", help, budget.used_bytes())?;
    let help = "The most memory that these copies may use now";
    scrape.gauge("pods_api_cache_limit_bytes", help, budget.limit_bytes())?;
    let help = "Parts of answers that found no room in the caches, and so cost more CPU time";
    scrape.counter("pods_api_cache_refusals", help, budget.refusals())
}

/// Version, uptime and resource usage of this process.
pub(crate) fn process(scrape: &mut Scrape<'_>, started: Instant) -> fmt::Result {
    let version = [([("version", env!("CARGO_PKG_VERSION"))], 1)];
    scrape.gauges("pods_api_build_info", "The version of the server; always 1", version)?;
    // Not a label of the metric above, because scripts can match its whole line.
    let help = "The commit that the server was built from; always 1";
    scrape.gauges("pods_api_commit_info", help, [([("commit", commit())], 1)])?;
    scrape.gauge("pods_api_uptime_seconds", "Time since the start", started.elapsed().as_secs_f64())?;

    match ResourceUsage::read() {
        Ok(usage) => resource_usage(scrape, &usage),
        // Some containers hide /proc.
        Err(error) => {
            tracing::debug!(%error, "cannot read the resource usage of this process");
            Ok(())
        }
    }
}

/// The metrics that all Prometheus client libraries have.
fn resource_usage(scrape: &mut Scrape<'_>, usage: &ResourceUsage) -> fmt::Result {
    let ResourceUsage { stat, limits, open_files, boot_seconds } = usage;
    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;

    let cpu_seconds = seconds(stat.utime + stat.stime);
    scrape.counter("process_cpu_seconds", "User and system CPU time spent", cpu_seconds)?;
    let resident_bytes = stat.rss * procfs::page_size();
    scrape.gauge("process_resident_memory_bytes", "Resident memory size", resident_bytes)?;
    scrape.gauge("process_virtual_memory_bytes", "Virtual memory size", stat.vsize)?;
    let start_seconds = *boot_seconds as f64 + seconds(stat.starttime);
    scrape.gauge("process_start_time_seconds", "Start time since the Unix epoch", start_seconds)?;
    scrape.gauge("process_open_fds", "Open file descriptors", *open_files)?;
    match limits.max_open_files.soft_limit {
        LimitValue::Value(limit) => {
            scrape.gauge("process_max_fds", "Maximum number of open file descriptors", limit)
        }
        LimitValue::Unlimited => Ok(()),
    }
}
