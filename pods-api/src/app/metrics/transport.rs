//! Metrics of the client connections and of the workers that serve them.

use std::fmt;

use pods_api_net::transport::{CloseReason, ReactorStatus, TransportCounters};

use super::Scrape;

/// Client connections and the workers that serve them.
pub(crate) fn transport(scrape: &mut Scrape<'_>, status: &ReactorStatus) -> fmt::Result {
    scrape.gauge("pods_api_connections", "Client connections open now", status.connections)?;
    scrape.gauge("pods_api_accepting", "1 while clients can connect", u32::from(status.accepting))?;
    let workers = || status.workers.iter().enumerate();
    scrape.gauges(
        "pods_api_worker_info",
        "The driver of each worker; always 1",
        workers().map(|(index, worker)| (([("worker", index)], [("driver", worker.driver.label())]), 1)),
    )?;
    scrape.counters(
        "pods_api_connections_closed",
        "Client connections closed, by cause",
        CloseReason::ALL.map(|cause| {
            let closed = status.workers.iter().map(|worker| *worker.counters.closed_for(cause)).sum();
            ([("cause", cause.label())], closed)
        }),
    )?;
    worker_totals(scrape, status)
}

/// The counters without labels, each added up over all workers.
fn worker_totals(scrape: &mut Scrape<'_>, status: &ReactorStatus) -> fmt::Result {
    let mut sum = |name, help, of: fn(&TransportCounters) -> u64| {
        let total: u64 = status.workers.iter().map(|worker| of(&worker.counters)).sum();
        scrape.counter(name, help, total)
    };
    sum("pods_api_connections_accepted", "Client connections accepted", |counters| counters.accepted)?;
    sum(
        "pods_api_accept_pauses",
        "Times that accepting paused because file descriptors or memory ran out",
        |counters| counters.accept_pauses,
    )?;
    sum("pods_api_received_bytes", "Bytes received from clients", |counters| counters.bytes_received)?;
    sum("pods_api_sent_bytes", "Bytes sent to clients", |counters| counters.bytes_sent)?;
    sum("pods_api_sent_without_copy_bytes", "Bytes sent to clients as references to pages", |counters| {
        counters.bytes_sent_as_pages
    })?;
    sum("pods_api_worker_system_calls", "System calls that move bytes or wait", |counters| {
        counters.system_calls
    })?;
    sum("pods_api_worker_rounds", "Rounds of the workers' event loops", |counters| counters.rounds)?;
    sum("pods_api_worker_wakes", "Rounds that another thread started by a wake", |counters| counters.wakes)
}
