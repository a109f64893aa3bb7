//! Metrics of the sources: the API server, the kubelet's Pods API, the manifests and the container runtime.

use std::fmt;
use std::time::Instant;

use pods_api_core::apiserver::RestartReason;
use pods_api_core::pod::{PodStore, SourceId};
use pods_api_sources::apiserver::ApiServerReport;
use pods_api_sources::cri::{EventSource, RuntimeStatus};
use pods_api_sources::kubelet::{UpstreamLink, UpstreamReport};
use pods_api_sources::manifest::ManifestReport;

use super::Scrape;

/// The time since each source was last read completely.
pub(crate) fn source_ages(scrape: &mut Scrape<'_>, sources: [(SourceId, Option<Instant>); 4]) -> fmt::Result {
    let ages = sources.into_iter().filter_map(|(source, read)| {
        read.map(|read| ([("source", source.as_str())], read.elapsed().as_secs_f64()))
    });
    scrape.gauges("pods_api_source_age_seconds", "Time since a source was last read completely", ages)
}

/// The connection to the API server.
pub(crate) fn api_server(scrape: &mut Scrape<'_>, report: &ApiServerReport) -> fmt::Result {
    let is_connected = u32::from(report.is_connected);
    scrape.gauge("pods_api_apiserver_up", "1 while the API server sends changes", is_connected)?;
    scrape.counter(
        "pods_api_apiserver_lists",
        "Complete lists of pods read from the API server",
        report.lists,
    )?;
    scrape.counter("pods_api_apiserver_watches", "Watches opened at the API server", report.watches)?;
    scrape.counters(
        "pods_api_apiserver_restarts",
        "Connections to the API server that ended, by reason",
        RestartReason::ALL.map(|reason| ([("reason", reason.as_str())], report.restarts(reason))),
    )
}

/// The kubelet's own Pods API.
pub(crate) fn upstream(scrape: &mut Scrape<'_>, report: &UpstreamReport) -> fmt::Result {
    let is_connected = u32::from(matches!(report.link, UpstreamLink::Connected(_)));
    scrape.gauge("pods_api_upstream_up", "1 while the kubelet's own Pods API sends changes", is_connected)?;
    scrape.counter(
        "pods_api_upstream_lists",
        "Complete lists of pods read from the kubelet",
        report.lists,
    )?;
    scrape.counter("pods_api_upstream_watches", "Watches opened at the kubelet", report.watches)
}

/// The connection to the container runtime, and comparisons with the kubelet's status.
pub(crate) fn runtime(scrape: &mut Scrape<'_>, status: &RuntimeStatus) -> fmt::Result {
    let report = status.report();
    let counts = report.counts;
    let up = u32::from(report.is_answering());
    scrape.gauge("pods_api_runtime_up", "1 while a container runtime answers", up)?;
    let events = [EventSource::None, EventSource::Containerd, EventSource::Cri].map(|source| {
        let is_used = u32::from(source == report.events);
        ([("source", source.as_str())], is_used)
    });
    scrape.gauges(
        "pods_api_runtime_event_source",
        "1 for the service that sends the runtime's events; with none, only lists find changes",
        events,
    )?;
    scrape.gauge(
        "pods_api_runtime_pods",
        "Pods that have a sandbox or container in the runtime",
        report.pods,
    )?;
    scrape.gauge(
        "pods_api_runtime_list_seconds",
        "Duration of the last complete list of the runtime",
        report.last_list_took.as_secs_f64(),
    )?;
    for (name, help, value) in [
        ("pods_api_runtime_connections", "Connections made to a container runtime", counts.sessions),
        ("pods_api_runtime_lists", "Complete lists read from the runtime", counts.lists),
        ("pods_api_runtime_reads", "Reads of single pods from the runtime", counts.reads),
        ("pods_api_runtime_failures", "Lists and reads that failed or timed out", counts.failures),
        ("pods_api_runtime_events", "Events received from the runtime", counts.events),
        (
            "pods_api_runtime_streams_lost",
            "Event streams of the runtime that ended or were refused",
            counts.streams_lost,
        ),
        ("pods_api_runtime_hints", "Hints to read a container immediately", counts.hints),
        (
            "pods_api_runtime_hints_dropped",
            "Hints dropped because the queue was full; a complete list replaces them",
            counts.hints_dropped,
        ),
    ] {
        scrape.counter(name, help, value)?;
    }
    let exits = &report.kernel_exits;
    scrape.counters(
        "pods_api_kernel_exits",
        "Exits of containers that the kernel reported with their code, by the runtime's later answer",
        [
            ("confirmed", exits.confirmed),
            ("other_code", exits.other_code),
            ("still_running", exits.still_running),
        ]
        .map(|(answer, count)| ([("answer", answer)], count)),
    )?;
    scrape.counter(
        "pods_api_status_comparisons",
        "Times that the kubelet's status of a pod was compared with the one derived from the runtime",
        counts.comparisons,
    )?;
    scrape.counters(
        "pods_api_status_divergence",
        "Times that the kubelet's status of a pod differed from the one derived from the runtime, by field. It is \
         normal that this rises while pods change",
        report.differences.into_iter().map(|(field, count)| ([("field", field)], count)),
    )
}

/// The manifests of static pods.
pub(crate) fn manifests(scrape: &mut Scrape<'_>, report: &ManifestReport, store: &PodStore) -> fmt::Result {
    scrape.gauge("pods_api_manifest_files", "Manifest files", report.files)?;
    scrape.gauge(
        "pods_api_manifest_files_failing",
        "Manifest files that cannot be read or decoded now",
        report.failing,
    )?;
    scrape.gauge(
        "pods_api_manifest_files_duplicate",
        "Manifest files that are ignored because another file defines the same pod",
        report.duplicates,
    )?;
    scrape.gauge(
        "pods_api_manifest_pods_refused",
        "Static pods that the kubelet has not started although their manifests are valid",
        report.refused_pods(store).len(),
    )?;
    scrape.counter(
        "pods_api_manifest_failures",
        "Manifests that could not be read or decoded, once per content",
        report.failures_total,
    )?;
    scrape.counter(
        "pods_api_manifest_duplicates",
        "Times that a manifest file was found to define the same pod as another file",
        report.duplicates_total,
    )?;
    scrape.counter(
        "pods_api_manifest_rescans",
        "Complete scans of the manifest path",
        report.rescans_total,
    )?;
    scrape.counter(
        "pods_api_manifest_overflows",
        "Times that the kernel dropped file events; a complete scan replaces them",
        report.overflows_total,
    )
}

/// The offset of the node's clock.
pub(crate) fn clock(scrape: &mut Scrape<'_>) -> fmt::Result {
    scrape.gauge(
        "pods_api_clock_offset_seconds",
        "How far the node's clock is ahead of the API server's header Date, to about 2 s; 0 before a response",
        pods_api_core::apiserver::clock::offset_seconds().unwrap_or_default(),
    )
}
