//! The line `speed` of `pods-api doctor`: how long calls take, and how soon exits become events.
//!
//! It has the form of a check, so every version of `doctor` shows it. It never fails.

use pods_api_core::grpc::RequestCounters;
use pods_api_core::pod::StoreStats;
use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_kubernetes::KubernetesRequestCounters;
use pods_api_process::histogram::RecordedDurations;

/// Returns the check, with a line for each kind of call that has occurred, one for exits, and then `advice`.
pub(super) fn check(
    grpc: &RequestCounters,
    kubernetes: Option<&KubernetesRequestCounters>,
    store: &StoreStats,
    advice: Option<String>,
) -> ReadinessCheck {
    let mut lines = String::new();
    for (method, durations) in grpc.durations() {
        add_line(&mut lines, &format!("gRPC {method}"), &durations);
    }
    if let Some(kubernetes) = kubernetes {
        for (kind, durations) in kubernetes.durations() {
            add_line(&mut lines, &format!("Kubernetes API {kind}"), &durations);
        }
    }
    add_line(&mut lines, "exit to event", &store.exit_delays.read());

    let detail = if lines.is_empty() {
        "no call or exit yet".to_owned()
    } else if let Some(advice) = advice {
        format!("since the start:{lines}\n    {advice}")
    } else {
        format!("since the start:{lines}")
    };
    ReadinessCheck { name: "speed".to_owned(), state: CheckState::Ok, detail }
}

/// Adds nothing if there are no durations.
fn add_line(lines: &mut String, name: &str, durations: &RecordedDurations) {
    if let Some([p50, p99]) = durations.quantiles([0.5, 0.99]) {
        *lines += &format!("\n    {name}: p50 {p50:?}, p99 {p99:?}, count {}", durations.count());
    }
}
