//! Metrics of the `kernel` thread and of the eBPF programs.

use std::fmt;

use super::Scrape;
use crate::source::kernel::{EbpfState, EbpfStatus, EbpfUnavailable, KernelView};

/// The known cgroups and processes of pods.
pub(crate) fn kernel(scrape: &mut Scrape<'_>, view: &KernelView) -> fmt::Result {
    let (report, tables) = (view.report(), view.tables());
    let known = [("all", tables.cgroups.len()), ("containers", tables.cgroups.container_count())];
    scrape.gauges(
        "pods_api_kernel_cgroups",
        "Known cgroups of pods, including recently removed ones; containers: only those of containers and sandboxes",
        known.map(|(kind, count)| ([("kind", kind)], count)),
    )?;
    scrape.gauge(
        "pods_api_kernel_processes",
        "Processes of pods in the map of the eBPF programs",
        view.processes.as_ref().map_or(0, |processes| processes.count()),
    )?;
    scrape.gauge(
        "pods_api_kernel_first_processes",
        "Running containers whose exit the kernel will report with its code",
        report.first_processes,
    )?;
    for (name, help, value) in [
        ("pods_api_kernel_events", "Processed events of cgroups and processes", report.events_total),
        ("pods_api_kernel_scans", "Complete scans of the cgroup hierarchy", report.scans_total),
        (
            "pods_api_kernel_unknown",
            "Containers whose pod no source reported within 10 s",
            report.unknown_total,
        ),
    ] {
        scrape.counter(name, help, value)?;
    }
    Ok(())
}

/// The eBPF programs.
pub(crate) fn ebpf(scrape: &mut Scrape<'_>, state: &EbpfState) -> fmt::Result {
    scrape.gauges(
        "pods_api_kernel_ebpf_info",
        "Whether the eBPF programs are attached, or why not; always 1",
        [([("state", state.as_ref().map_or_else(EbpfUnavailable::label, |_| "attached"))], 1)],
    )?;
    // Without the programs, these families are empty.
    let status = state.as_deref().ok();
    let counters = status.map(EbpfStatus::counters).unwrap_or_default();
    let cpus = || counters.iter().enumerate();
    scrape.counters(
        "pods_api_kernel_events_read",
        "Events of the eBPF programs, by kind; those of ordinary processes are counted in the kernel",
        status.into_iter().flat_map(EbpfStatus::received).map(|(kind, count)| ([("kind", kind)], count)),
    )?;
    scrape.counters(
        "pods_api_kernel_events_sent",
        "Events that the eBPF programs put into the ring buffer",
        cpus().map(|(cpu, counters)| ([("cpu", cpu)], counters.sent)),
    )?;
    scrape.counters(
        "pods_api_kernel_events_lost",
        "Events that the eBPF programs could not report, by cause",
        cpus().flat_map(|(cpu, counters)| {
            counters.losses().map(move |(cause, count)| (([("cpu", cpu)], [("cause", cause)]), count))
        }),
    )?;
    scrape.counter(
        "pods_api_kernel_map_failures",
        "Entries that could not be written into the map pods_cgroups",
        status.map_or(0, EbpfStatus::map_failures),
    )
}
