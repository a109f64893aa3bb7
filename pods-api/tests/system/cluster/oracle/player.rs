//! Creates generated pods on a node, and acts on them.

use std::time::{Duration, Instant};

use pods_api_proto::k8s::io::api::core::v1::Pod;
use serde_json::json;

use super::super::served::{ServedNode, TIMEOUT};
use super::generate::{GeneratedPod, PodAction};

/// It has the same programs as the image of the tests.
const OTHER_IMAGE: &str = "localhost/pause:1";
const MAX_STUCK: usize = 3;
const STEP: Duration = Duration::from_millis(100);

/// Returns after the last action. Restarts the kubelet after half of them.
pub(super) fn play(
    served: &mut ServedNode,
    pods: &[GeneratedPod],
    restart_kubelet: impl FnOnce(&mut ServedNode),
) {
    let mut position = served.events.since(0).len();
    let items: Vec<_> = pods.iter().map(|pod| &pod.manifest).collect();
    served.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
    let mut left: usize = pods.iter().map(|pod| pod.actions.len()).sum();
    let (half, mut restart_kubelet, start) = (left / 2, Some(restart_kubelet), Instant::now());
    let (mut waiting, mut due) = (Vec::from_iter(pods), Vec::new());
    while !waiting.is_empty() || left > 0 {
        assert!(waiting.is_empty() || start.elapsed() < TIMEOUT * 2, "these pods do not start: {waiting:?}");
        let events = served.events.since(position);
        position += events.len();
        // A busy node starts some pods late, and a restarted old kubelet can leave one with a sidecar
        // pending. They are checked, too.
        let is_stuck = waiting.len() <= MAX_STUCK && start.elapsed() > TIMEOUT / 2;
        if is_stuck {
            waiting.iter().for_each(|pod| eprintln!("{} has not started", pod.name));
        }
        let is_due = |pod: &mut &GeneratedPod| {
            let mut own = events.iter().filter(|event| event.pod.name == format!("default/{}", pod.name));
            is_stuck || own.any(|event| has_begun(pod, &event.pod.content))
        };
        for pod in waiting.extract_if(.., is_due) {
            let at = |millis| Instant::now() + Duration::from_millis(millis);
            due.extend(pod.actions.iter().map(|(delay, action)| (at(*delay), &pod.name, *action)));
        }
        for (_, pod, action) in due.extract_if(.., |(at, ..)| *at <= Instant::now()) {
            act(served, pod, action);
            left -= 1;
        }
        if let Some(restart) = restart_kubelet.take_if(|_| left <= half) {
            restart(served);
        }
        std::thread::sleep(STEP);
    }
}

fn has_begun(generated: &GeneratedPod, pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    let init = status.init_container_statuses.iter().filter(|_| !generated.is_initialized_first);
    status.phase() == "Failed"
        || init.chain(&status.container_statuses).any(|it| !it.container_id().is_empty())
}

fn act(served: &ServedNode, pod: &str, action: PodAction) {
    let patch = |subresource: &str, container| {
        let patch = json!({"spec": {"containers": [container]}}).to_string();
        served.node.kubectl(&["patch", "pod", pod, "--subresource", subresource, "--patch", &patch])
    };
    let result = match action {
        PodAction::EditImage => patch("", json!({"name": "a", "image": OTHER_IMAGE})),
        PodAction::Resize => patch("resize", json!({"name": "a", "resources": {"requests": {"cpu": "10m"}}})),
        PodAction::ResizeWithRestart => {
            let resources = json!({"requests": {"memory": "4Mi"}, "limits": {"memory": "64Mi"}});
            patch("resize", json!({"name": "a", "resources": resources}))
        }
        PodAction::AddEphemeralContainer => {
            served.node.kubectl(&["debug", pod, "--image", OTHER_IMAGE, "--container=e", "--", "sleep", "1"])
        }
        PodAction::Delete => served.node.kubectl(&["delete", "pod", pod, "--wait=false"]),
        PodAction::KillSandbox => {
            // A pod that has ended has no ready sandbox.
            let kill = "crictl pods --quiet --state ready --name \"^$0$\" | xargs -r ctr --namespace k8s.io tasks kill --signal KILL";
            return drop(served.command("sh").args(["-c", kill, pod]).output().unwrap());
        }
    };
    if let Err(error) = result {
        assert!(error.to_string().contains("not found"), "{action:?} of {pod}: {error}");
    }
}
