//! With the feature gate `EventedPLEG`, the kubelet subscribes to the runtime's events, as pods-api does.

use pods_api_testnode::{Options, TEST_IMAGE};
use serde_json::json;

use super::oracle::Judge;
use super::served::{ServedNode, TIMEOUT};
use crate::harness::{eventually, succeed};

/// If each event went to only one of the two subscribers, they could not both get so many.
const EXITS: usize = 8;

#[test]
fn kubelet_and_pods_api_both_get_the_event_of_each_exit() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    served.node.enable_evented_pleg().unwrap();
    let mut judge = Judge::start(&served, true);

    // No container restarts, and the last one keeps the sandbox. So an exit is the only event of the CRI.
    let containers: Vec<_> =
        (0..=EXITS).map(|number| json!({"name": format!("c{number}"), "image": TEST_IMAGE})).collect();
    let spec = json!({"restartPolicy": "Never", "containers": containers});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "many"}, "spec": spec});
    served.apply(&pod.to_string());
    served.kubectl(&["wait", "--for=condition=Ready", "--timeout=120s", "pod/many"]);
    let ids =
        served.kubectl(&["get", "pod/many", "--output=jsonpath={.status.containerStatuses[*].containerID}"]);
    let ids: Vec<_> = ids.split_whitespace().map(|id| id.trim_start_matches("containerd://")).collect();

    for (index, id) in ids[..EXITS].iter().enumerate() {
        let of_kubelet = served.node.events_of_kubelet().unwrap();
        let of_pods_api = events_of_pods_api(&served);
        succeed(served.command("ctr").args(["--namespace=k8s.io", "tasks", "kill", "--signal=KILL", id]));

        eventually("the kubelet to get the event", TIMEOUT, || {
            (served.node.events_of_kubelet().unwrap() > of_kubelet).then_some(())
        });
        // containerd's own stream has two events: the task exits, and is deleted.
        eventually("pods-api to get the events", TIMEOUT, || {
            (events_of_pods_api(&served) >= of_pods_api + 2).then_some(())
        });
        eventually("pods-api to show the exit", TIMEOUT, || {
            let status = served.pods().pop()?.content.status?;
            let exit = status.container_statuses.get(index)?.state.as_ref()?.terminated.as_ref()?;
            (exit.exit_code() == 137 && exit.reason() == "Error").then_some(())
        });
    }

    let ours = [("pods-api", &served.events)];
    judge.look_for_problems(&ours);
    judge.assert_no_problem(&ours, |_| String::new());
}

fn events_of_pods_api(served: &ServedNode) -> u64 {
    let metrics = served.metrics();
    let events = metrics.lines().find_map(|line| line.strip_prefix("pods_api_runtime_events_total "));
    events.unwrap().parse().unwrap()
}
