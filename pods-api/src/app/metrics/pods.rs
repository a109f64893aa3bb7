//! Metrics of the served pods and namespaces, and of the watches.

use std::fmt;

use pods_api_core::objects::ClusterObjects;
use pods_api_core::pod::outage::ProbeOutcome;
use pods_api_core::pod::{ChangeKind, PUBLISH_SECONDS, PodStore};
use pods_api_core::watch::Hub;

use super::Scrape;
use super::scrape::DURATION_SECONDS;

/// The cached namespaces.
pub(crate) fn namespaces(scrape: &mut Scrape<'_>, objects: &ClusterObjects) -> fmt::Result {
    scrape.gauge("pods_api_namespace_bytes", "Memory of the cached namespaces", objects.namespace_bytes())?;
    scrape.counter(
        "pods_api_namespace_reads",
        "Requests for one namespace, which find out the namespace of new pods",
        objects.pod_namespaces.reads(),
    )
}

/// Watches, their events and their memory.
pub(crate) fn watch(scrape: &mut Scrape<'_>, hub: &Hub) -> fmt::Result {
    let stats = hub.stats();
    // The kubelet has a metric with this name and help text.
    scrape.counter(
        "kubelet_pod_watch_events_dropped",
        "[ALPHA] Cumulative number of pod watch events dropped",
        stats.dropped(),
    )?;
    scrape.gauge("pods_api_watchers", "Watches open now", hub.watcher_count())?;
    scrape.gauge(
        "pods_api_watch_views",
        "Different combinations of API version and field mask among the open watches",
        hub.view_count(),
    )?;
    scrape.gauge(
        "pods_api_watch_pinned_bytes",
        "Memory for the events of watches. Can be above zero although no watcher is behind",
        hub.pinned_bytes(),
    )?;
    scrape.counter(
        "pods_api_watchers_cut_for_memory",
        "Watches ended because they pinned too much memory",
        stats.cut_for_memory(),
    )?;
    scrape.counter(
        "pods_api_watchers_coalesced",
        "Times that a slow watch switched from single events to the newest state of each pod",
        stats.coalesced(),
    )
}

/// The probes that this server runs.
pub(crate) fn outage(scrape: &mut Scrape<'_>, store: &PodStore) -> fmt::Result {
    let (probed, frozen) = {
        let report = store.outage().borrow();
        (report.probed, report.frozen)
    };
    scrape.gauge(
        "pods_api_readiness_probed_containers",
        "Containers whose readiness follows the probes of pods-api",
        probed,
    )?;
    scrape.gauge(
        "pods_api_readiness_frozen_containers",
        "Containers that keep their last readiness, because the kubelet's reports do not arrive",
        frozen,
    )?;
    scrape.counters(
        "pods_api_readiness_probes",
        "Probes that pods-api has run, by outcome",
        ProbeOutcome::ALL.map(|(outcome, name)| ([("outcome", name)], store.stats().probes(outcome))),
    )
}

/// The served pods and the store's work. `undecodable` counts the failures of the store and of all sources.
pub(crate) fn store(scrape: &mut Scrape<'_>, store: &PodStore, undecodable: u64) -> fmt::Result {
    let stats = store.stats();
    let snapshot = store.load();
    scrape.gauge(
        "pods_api_ready",
        "1 once all required sources have been read",
        u32::from(store.readiness().is_ready()),
    )?;
    scrape.gauge("pods_api_pods", "Pods in ListPods", snapshot.len())?;
    scrape.gauge(
        "pods_api_tombstones",
        "Deleted pods that Lookup still finds",
        snapshot.tombstones().len(),
    )?;
    scrape.gauge("pods_api_pod_bytes", "Encoded size of all pods", snapshot.held_bytes())?;
    scrape.gauge("pods_api_revision", "Revision of the newest event", snapshot.revision().0)?;
    scrape.gauge(
        "pods_api_updates_queued",
        "Updates from sources that wait for the store",
        store.queued(),
    )?;
    scrape.counters(
        "pods_api_events",
        "Events published, by type",
        ChangeKind::ALL.map(|kind| ([("type", kind.as_str())], stats.events(kind))),
    )?;
    scrape.counter("pods_api_pods_rejected", "Pods from sources that did not decode", undecodable)?;
    scrape.gauge(
        "pods_api_unknown_fields",
        "Fields of pods that this version does not know; above 0, upgrade pods-api",
        stats.newer_fields.count(),
    )?;
    let exits = stats.exit_delays.read();
    scrape.histogram(
        "pods_api_exit_delay_seconds",
        "Time from the exit of a container to the first event that shows it; \
         with eBPF, it begins when the server has received the kernel's report",
        &DURATION_SECONDS,
        &exits.counts_by(&DURATION_SECONDS),
        exits.sum,
    )?;
    let publish = stats.publish_histogram();
    scrape.histogram(
        "pods_api_publish_seconds",
        "Time from taking a batch of updates to waking the workers",
        &PUBLISH_SECONDS,
        &publish.buckets,
        publish.sum,
    )
}
