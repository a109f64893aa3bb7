//! Metrics of calls and callers.

use std::collections::BTreeMap;
use std::fmt;

use pods_api_core::access::{Resource, Scope};
use pods_api_core::grpc::{Api, Method, RequestCounters};
use pods_api_core::service::{RefusalLog, RefusalReason, Service};
use pods_api_kubernetes::KubernetesRequestCounters;
use pods_api_proxy::{AgentProxy, AnswerPlace};

use super::Scrape;

/// Requests by status code: the kubelet's metrics, and ours for podsapi.v1.
pub(crate) fn requests(scrape: &mut Scrape<'_>, requests: &RequestCounters) -> fmt::Result {
    scrape.counters(
        "kubelet_pod_requests",
        "[ALPHA] Cumulative number of pod requests that ended",
        kubelet_samples(requests, &[Method::List, Method::Get, Method::Watch]),
    )?;
    scrape.counters(
        "kubelet_pod_requests_list",
        "[ALPHA] Cumulative number of ListPods requests that ended",
        kubelet_samples(requests, &[Method::List]),
    )?;
    scrape.counters(
        "kubelet_pod_requests_get",
        "[ALPHA] Cumulative number of GetPod requests that ended",
        kubelet_samples(requests, &[Method::Get]),
    )?;
    scrape.counters(
        "kubelet_pod_requests_watch",
        "[ALPHA] Cumulative number of WatchPods requests that ended",
        kubelet_samples(requests, &[Method::Watch]),
    )?;
    scrape.histograms(
        "pods_api_grpc_request_duration_seconds",
        "Time from reading a gRPC request until its answer is ready to send; without watches; \
         a Lookup includes its wait, and a long list the time that the client needs to read it",
        "method",
        requests.durations(),
    )?;

    let node_samples = requests
        .iter()
        .filter(|(api, ..)| *api == Api::Node)
        .map(|(_, method, code, count)| ([("method", method.as_str()), ("status_code", code)], count));
    scrape.counters("pods_api_node_requests", "Calls of the services of podsapi.v1 that ended", node_samples)
}

/// Adds up the calls of these methods of the kubelet's API, by its version and by status code.
fn kubelet_samples(
    requests: &RequestCounters,
    methods: &[Method],
) -> impl Iterator<Item = ([(&'static str, &'static str); 2], u64)> {
    let mut sums = BTreeMap::<(&str, &str), u64>::new();
    for (api, method, code, count) in requests.iter() {
        if api != Api::Node && methods.contains(&method) {
            *sums.entry((api.as_str(), code)).or_default() += count;
        }
    }
    sums.into_iter().map(|((api, code), count)| ([("server_api_version", api), ("status_code", code)], count))
}

/// Requests of the Kubernetes API.
pub(crate) fn kubernetes_requests(
    scrape: &mut Scrape<'_>,
    requests: &KubernetesRequestCounters,
) -> fmt::Result {
    scrape.histograms(
        "pods_api_kubernetes_request_duration_seconds",
        "Time from reading a request of the Kubernetes API until its answer is ready to send; without watches; \
         a list includes the time that the client needs to read it",
        "request",
        requests.durations(),
    )?;
    scrape.counter(
        "pods_api_kubernetes_broken_lists",
        "Lists of the Kubernetes API that broke off, because the client read nothing or the list kept too many old objects",
        requests.broken_lists(),
    )?;
    let answered = requests.answered().into_iter().map(|((kind, code), count)| {
        ([("request", kind.as_str().to_owned()), ("code", code.to_string())], count)
    });
    scrape.counters(
        "pods_api_kubernetes_requests",
        "Answered requests of the Kubernetes API, by kind and HTTP status; a watch that expires counts again, as 410",
        answered,
    )
}

/// Requests of pods with the label `pods-api/view`.
pub(crate) fn agents(scrape: &mut Scrape<'_>, agents: Option<&AgentProxy>) -> fmt::Result {
    let accounts = agents.map(AgentProxy::traffic).unwrap_or_default();
    let mut requests = Vec::new();
    let mut bytes = Vec::new();
    for (account, traffic_by_place) in &accounts {
        for (place, traffic) in AnswerPlace::ALL.into_iter().zip(traffic_by_place) {
            let labels = [("account", account.as_str()), ("answer", place.as_str())];
            requests.push((labels, traffic.requests));
            bytes.push((labels, traffic.bytes));
        }
    }

    scrape.counters(
        "pods_api_agent_requests",
        "Requests of pods with the label pods-api/view, by service account, and answered here or forwarded",
        requests,
    )?;
    scrape.counters(
        "pods_api_agent_sent_bytes",
        "Bytes in the bodies of the responses to these requests",
        bytes,
    )
}

/// Calls that were refused before they counted as requests.
pub(crate) fn refusals(scrape: &mut Scrape<'_>, refusals: &RefusalLog) -> fmt::Result {
    scrape.counters(
        "pods_api_requests_rejected",
        "Calls rejected before they were counted as requests, by reason. With the reason certificate, a client \
         did not trust the server",
        RefusalReason::ALL.map(|reason| ([("reason", reason.as_str())], refusals.refused(reason))),
    )
}

/// The resources that callers use, and how often they reached a limit. `closed_at_once` is the number of
/// connections that the transport has refused before any share could count them.
pub(crate) fn shares(scrape: &mut Scrape<'_>, service: &Service, closed_at_once: u64) -> fmt::Result {
    let Service { shares, lists, .. } = service;
    let held = |resource| match resource {
        Resource::Bytes => shares.held(resource) + lists.outdated_bytes(),
        _ => shares.held(resource),
    };
    scrape.gauges(
        "pods_api_held",
        "Resources that callers use now; bytes are those of unfinished requests and unread responses, up to each caller's share, and of the old pods that slow lists keep",
        Resource::ALL.map(|resource| ([("resource", resource.as_str())], held(resource))),
    )?;
    scrape.counter(
        "pods_api_connections_refused",
        "Client connections refused because of --max-connections",
        shares.times_exhausted(Resource::Connections, Scope::Server) + closed_at_once,
    )?;
    let refused = Resource::ALL.into_iter().flat_map(|resource| {
        [(Scope::Peer, "caller"), (Scope::Server, "server")].map(|(scope, name)| {
            let labels = [("resource", resource.as_str()), ("limit", name)];
            (labels, shares.times_exhausted(resource, scope))
        })
    });
    scrape.counters(
        "pods_api_limit_reached",
        "Times that a caller reached a limit, by resource and by whether it was the caller's share or the server's limit",
        refused,
    )
}
