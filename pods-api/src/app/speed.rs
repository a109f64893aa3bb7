//! The line `speed` of `pods-api doctor`: how long calls take, and how soon exits become events.
//!
//! It has the form of a check, so every version of `doctor` shows it. It never fails.

use crate::api::grpc::RequestCounters;
use crate::api::kubernetes::KubernetesRequestCounters;
use crate::pod::StoreStats;
use crate::service::{CheckState, ReadinessCheck};
use crate::util::histogram::RecordedDurations;

pub(super) fn check(
    grpc: &RequestCounters,
    kubernetes: Option<&KubernetesRequestCounters>,
    store: &StoreStats,
    advice: Option<String>,
) -> ReadinessCheck {
    let grpc = grpc.durations().map(|(method, durations)| line(&format!("gRPC {method}"), &durations));
    let kubernetes = kubernetes
        .into_iter()
        .flat_map(KubernetesRequestCounters::durations)
        .map(|(kind, durations)| line(&format!("Kubernetes API {kind}"), &durations));
    let exits = line("exit to event", &store.exit_delays.read());
    let lines: String = grpc.chain(kubernetes).chain([exits]).flatten().collect();
    let detail = match advice {
        _ if lines.is_empty() => "no call or exit yet".to_owned(),
        None => format!("since the start:{lines}"),
        Some(advice) => format!("since the start:{lines}\n    {advice}"),
    };
    ReadinessCheck { name: "speed".to_owned(), state: CheckState::Ok, detail }
}

fn line(name: &str, durations: &RecordedDurations) -> Option<String> {
    let [p50, p99] = durations.quantiles([0.5, 0.99])?;
    Some(format!("\n    {name}: p50 {p50:?}, p99 {p99:?}, count {}", durations.count()))
}
