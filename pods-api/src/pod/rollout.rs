//! Finds out whether a pod of the DaemonSet of pods-api holds up a rollout.

use jiff::Timestamp;
use serde_json::Value;

/// The label that selects the servers, and its value.
pub(crate) const SERVER_LABEL: (&str, &str) = ("app.kubernetes.io/name", "pods-api");

/// How long a server can take to become ready, with the pull of its image.
const START_SECONDS: i64 = 120;

/// Says why the pod of a server does not become available. `is_surge` says that an older server runs on its node.
pub(crate) fn stall(pod: &Value, is_surge: bool, now: Timestamp) -> Option<String> {
    let (metadata, container) = (&pod["metadata"], &pod["status"]["containerStatuses"][0]);
    let since =
        container["state"]["running"]["startedAt"].as_str().or(metadata["creationTimestamp"].as_str());
    let is_late = since
        .and_then(|time| time.parse::<Timestamp>().ok())
        .is_some_and(|time| now.as_second() - time.as_second() > START_SECONDS);
    let reason = match container["state"]["waiting"]["reason"].as_str() {
        _ if metadata["deletionTimestamp"].is_string() => return None,
        Some(reason) if reason != "ContainerCreating" => format!("is in {}", reason.escape_debug()),
        _ if is_surge
            && (container["restartCount"].as_u64() > Some(0)
                || container["state"]["terminated"].is_object()) =>
        {
            "has crashed".to_owned()
        }
        _ if is_late && container["ready"] != true => "does not become ready".to_owned(),
        _ => return None,
    };
    let [namespace, name] =
        ["namespace", "name"].map(|key| metadata[key].as_str().unwrap_or_default().escape_debug());
    Some(format!(
        "the server's pod {namespace}/{name} {reason}; read its events and its log, or run helm rollback"
    ))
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
            let found = stall(&pod, is_surge, Timestamp::from_second(age).unwrap());
            assert_eq!(
                found.as_deref().and_then(|text| text.split_once("/ ")?.1.split(';').next()),
                expected,
                "{pod}"
            );
        }
    }
}
