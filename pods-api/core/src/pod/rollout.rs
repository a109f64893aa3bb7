//! Finds out whether a pod of the DaemonSet of pods-api holds up a rollout.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use serde_json::Value;

/// The label that selects the servers, and its value.
pub const SERVER_LABEL: (&str, &str) = ("app.kubernetes.io/name", "pods-api");

/// How long a server can take to become ready, with the pull of its image.
const START_TIME: Duration = Duration::from_secs(120);

/// Returns a message for the user if this pod of pods-api, given as JSON, does not become available and so
/// holds up a rollout. Returns `None` if the pod is fine, is terminating, or may still be starting.
///
/// `is_surge` is whether an older server runs on the pod's node. The two times are the current time by the
/// node's clock, and an estimate of it by the API server's clock.
pub fn stall(pod: &Value, is_surge: bool, [node_time, cluster_time]: [SystemTime; 2]) -> Option<String> {
    let metadata = &pod["metadata"];
    if metadata["deletionTimestamp"].is_string() {
        return None;
    }

    let container = &pod["status"]["containerStatuses"][0];
    let age = match &container["state"]["running"]["startedAt"] {
        // The container does not run, so count from the pod's creation, which the API server has timed.
        // Either clock can be fast, so use the earlier one.
        Value::Null => time_since(&metadata["creationTimestamp"], cluster_time.min(node_time)),
        // The node has timed the start of the container.
        started => time_since(started, node_time),
    };
    let is_late = age.is_some_and(|age| age > START_TIME);
    let has_crashed =
        container["restartCount"].as_u64() > Some(0) || container["state"]["terminated"].is_object();

    // A waiting reason such as `ImagePullBackOff` counts at once, and so does a crash beside an older server.
    // Otherwise, the pod gets `START_TIME` to become ready.
    let reason = match container["state"]["waiting"]["reason"].as_str() {
        Some(reason) if reason != "ContainerCreating" => format!("is in {}", reason.escape_debug()),
        _ if is_surge && has_crashed => "has crashed".to_owned(),
        _ if is_late && container["ready"] != true => "does not become ready".to_owned(),
        _ => return None,
    };

    let namespace = metadata["namespace"].as_str().unwrap_or_default().escape_debug();
    let name = metadata["name"].as_str().unwrap_or_default().escape_debug();
    Some(format!(
        "the server's pod {namespace}/{name} {reason}; read its events and its log, or run helm rollback"
    ))
}

/// The time since a timestamp in JSON. `None` if that is missing, invalid, or later than `now`.
fn time_since(timestamp: &Value, now: SystemTime) -> Option<Duration> {
    let timestamp: Timestamp = timestamp.as_str()?.parse().ok()?;
    let unix_seconds = u64::try_from(timestamp.as_second()).ok()?;
    now.duration_since(SystemTime::UNIX_EPOCH + Duration::from_secs(unix_seconds)).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_pod_that_fails_or_is_late_stalls() {
        let waiting = |reason| json!({"state": {"waiting": {"reason": reason}}});
        for (container, is_surge, age, expected) in [
            (waiting("ContainerCreating"), true, 60, None),
            (waiting("ImagePullBackOff"), false, 5, Some("is in ImagePullBackOff")),
            (Value::Null, false, 121, Some("does not become ready")),
            (json!({"ready": true, "restartCount": 1}), true, 20, Some("has crashed")),
            (json!({"ready": true, "restartCount": 1}), false, 999, None),
        ] {
            let pod = json!({"metadata": {"creationTimestamp": "1970-01-01T00:00:00Z"}, "status": {"containerStatuses": [container]}});
            let found = stall(&pod, is_surge, [SystemTime::UNIX_EPOCH + Duration::from_secs(age); 2]);
            assert_eq!(
                found.as_deref().and_then(|text| text.split_once("/ ")?.1.split(';').next()),
                expected,
                "{pod}"
            );
        }
    }

    #[test]
    fn one_fast_clock_makes_no_pod_late() {
        let pod = json!({"metadata": {"creationTimestamp": "1970-01-01T00:00:00Z"}});
        let right = SystemTime::UNIX_EPOCH + Duration::from_secs(10);
        let fast = right + Duration::from_secs(600);
        assert_eq!(stall(&pod, true, [right, fast]), None);
        assert_eq!(stall(&pod, true, [fast, right]), None);
        assert!(stall(&pod, true, [fast, fast]).is_some());
    }
}
