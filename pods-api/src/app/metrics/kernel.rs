//! Metrics of the `kernel` thread and of the eBPF programs.

use std::fmt;

use pods_api_common::Counters;
use pods_api_sources::kernel::{EbpfState, EbpfStatus, KernelView};

use super::Scrape;

/// The most values of the label `cpu`. A larger machine adds up several CPUs in each, so its scrapes are no
/// larger.
const CPU_LABELS: usize = 4;

/// The known cgroups and processes of pods.
pub(crate) fn kernel(scrape: &mut Scrape<'_>, view: &KernelView, ebpf: &EbpfState) -> fmt::Result {
    let report = view.report();
    let tables = view.tables();
    let known = [("all", tables.cgroups.len()), ("containers", tables.cgroups.container_count())];
    scrape.gauges(
        "pods_api_kernel_cgroups",
        "Known cgroups of pods, including recently removed ones; containers: only those of containers and sandboxes",
        known.map(|(kind, count)| ([("kind", kind)], count)),
    )?;
    scrape.gauge(
        "pods_api_kernel_processes",
        "Processes of pods in the map of the eBPF programs",
        ebpf.as_deref().map_or(0, EbpfStatus::processes),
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
        (
            "pods_api_kernel_cgroups_ignored",
            "Times that a cgroup was ignored because its pod or the node has too many",
            report.ignored_total,
        ),
    ] {
        scrape.counter(name, help, value)?;
    }
    Ok(())
}

/// The eBPF programs.
pub(crate) fn ebpf(scrape: &mut Scrape<'_>, state: &EbpfState) -> fmt::Result {
    let label = match state {
        Ok(_) => "attached",
        Err(reason) => reason.label(),
    };
    scrape.gauges(
        "pods_api_kernel_ebpf_info",
        "Whether the eBPF programs are attached, or why not; always 1",
        [([("state", label)], 1)],
    )?;

    // Without the programs, these families are empty.
    let status = state.as_deref().ok();
    let counters = status.map(EbpfStatus::counters).unwrap_or_default();
    scrape.counters(
        "pods_api_kernel_events_read",
        "Events of the eBPF programs, by kind; those of ordinary processes are counted in the kernel",
        status.into_iter().flat_map(EbpfStatus::received).map(|(kind, count)| ([("kind", kind)], count)),
    )?;
    scrape.counters(
        "pods_api_kernel_events_sent",
        "Events that the eBPF programs put into the ring buffer, by the number of the CPU modulo 4",
        by_cpu_label(&counters, |counters| counters.sent).map(|(cpu, count)| ([("cpu", cpu)], count)),
    )?;
    lost_events(scrape, status, &counters)?;
    scrape.counter(
        "pods_api_kernel_map_failures",
        "Entries that could not be written into the map pods_cgroups",
        status.map_or(0, EbpfStatus::map_failures),
    )
}

/// The events that the programs have lost, by CPU and cause. `cpus` has the counters of each CPU.
fn lost_events(scrape: &mut Scrape<'_>, status: Option<&EbpfStatus>, cpus: &[Counters]) -> fmt::Result {
    let labels = |cpu: usize, cause: &'static str| ([("cpu", cpu)], [("cause", cause)]);
    let causes = Counters::default().losses().map(|(cause, _)| cause);

    let mut samples = Vec::new();
    for (index, cause) in causes.into_iter().enumerate() {
        for (cpu, count) in by_cpu_label(cpus, |counters| counters.losses()[index].1) {
            samples.push((labels(cpu, cause), count));
        }
    }
    if let Some(status) = status {
        // The kernel does not say on which CPU it has skipped a program.
        samples.push((labels(0, "skipped"), status.skipped()));
    }

    scrape.counters(
        "pods_api_kernel_events_lost",
        "Events that the eBPF programs could not report, by cause; with skipped, the kernel did not run a program",
        samples,
    )
}

/// Adds up a counter for each value of the label `cpu`. Each series exists from the start, so a query sees
/// its first increase.
fn by_cpu_label(cpus: &[Counters], count: impl Fn(&Counters) -> u64) -> impl Iterator<Item = (usize, u64)> {
    let labels = 0..CPU_LABELS.min(cpus.len());
    labels.map(move |label| (label, cpus.iter().skip(label).step_by(CPU_LABELS).map(&count).sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_series_does_not_grow_with_the_cpus() {
        let series = |cpus| {
            let counters = vec![Counters { sent: 1, ..Counters::default() }; cpus];
            by_cpu_label(&counters, |counters| counters.sent).collect::<Vec<_>>()
        };
        assert_eq!(series(2), [(0, 1), (1, 1)]);
        assert_eq!(series(513), [(0, 129), (1, 128), (2, 128), (3, 128)]);
    }
}
