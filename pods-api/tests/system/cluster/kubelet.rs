//! The kubelet's own Pods API as a source. pods-api shows what only the kubelet knows, also while the API
//! server is away. A restart of the kubelet changes no pod.

use std::fs;
use std::process::Command;

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_testnode::{Component, NODE_NAME, Options, TEST_IMAGE};
use rustix::process::{Signal, kill_process};

use super::events::list_pods;
use super::outages::find_process;
use super::served::{KUBELET_SOCKET, SOCKET, ServedNode, TIMEOUT};
use crate::harness::{eventually, stderr, succeed};

/// Pods whose state depends on the kubelet alone: probes, waits before the next start, and a deadline.
const PODS: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: probed}
spec:
  containers:
  - name: main
    image: localhost/test:1
    readinessProbe: {exec: {command: [test, -e, /tmp/ready]}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: unhealthy}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: localhost/test:1
    livenessProbe: {exec: {command: ["false"]}, periodSeconds: 1, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: expires}
spec:
  activeDeadlineSeconds: 5
  terminationGracePeriodSeconds: 20
  containers: [{name: main, image: localhost/test:1, command: [sh, -c, "trap '' TERM; while :; do sleep 1; done"]}]
"#;

/// Formats the parts of a pod that only the kubelet decides: phase, reason, and the state and the readiness
/// of its only container.
fn state(pod: &v1::Pod) -> String {
    let Some(status) = &pod.status else { return "no status".to_owned() };
    let container = status.container_statuses.first().map(|container| {
        let state = container.state.clone().unwrap_or_default();
        let state = match (state.waiting, state.running, state.terminated) {
            (Some(waiting), ..) => waiting.reason().to_owned(),
            (_, Some(_), _) => "runs".to_owned(),
            (.., Some(terminated)) => terminated.reason().to_owned(),
            _ => "no state".to_owned(),
        };
        format!("{state}{}", if container.ready() { " and is ready" } else { "" })
    });
    let reason = if status.reason().is_empty() { String::new() } else { format!("/{}", status.reason()) };
    format!("{}{reason}: {}", status.phase(), container.unwrap_or_default())
}

/// Waits until the kubelet and pods-api list a pod in this state.
#[track_caller]
fn both_list(served: &ServedNode, name: &str, expected: &str) {
    for socket in [KUBELET_SOCKET, SOCKET] {
        list(served, socket, name, expected);
    }
}

/// Waits until the server of this socket lists a pod in this state.
#[track_caller]
fn list(served: &ServedNode, socket: &str, name: &str, expected: &str) {
    let lists_it = || {
        let pods = list_pods(&served.node.path(socket)).unwrap_or_default();
        let pod = pods.iter().find(|pod| pod.name == format!("default/{name}"));
        pod.is_some_and(|pod| state(&pod.content) == expected).then_some(())
    };
    eventually(&format!("{socket} to list {name} as {expected:?}"), TIMEOUT, lists_it);
}

#[test]
fn what_the_kubelet_alone_knows_is_shown_without_the_api_server() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    served.apply(PODS);
    served.kubectl(&["run", "pull-fails", "--image=localhost/absent:1"]);
    // The kubelet reports the final phase before the container has ended, pods-api after that.
    list(&served, KUBELET_SOCKET, "expires", "Failed/DeadlineExceeded: runs and is ready");
    list(&served, SOCKET, "expires", "Running: runs and is ready");
    both_list(&served, "expires", "Failed/DeadlineExceeded: Error");
    both_list(&served, "pull-fails", "Pending: ImagePullBackOff");
    both_list(&served, "unhealthy", "Running: CrashLoopBackOff");
    both_list(&served, "probed", "Running: runs");

    // A process in the container, as `kubectl exec` would start it.
    let id = served.kubectl(&[
        "get",
        "pod/probed",
        "--output=jsonpath={.status.containerStatuses[0].containerID}",
    ]);
    let id = id.trim().trim_start_matches("containerd://").to_owned();
    served.node.stop_component(Component::ApiServer);
    let position = served.events.position();
    for (number, (program, expected)) in
        [("touch", "Running: runs and is ready"), ("rm", "Running: runs")].into_iter().enumerate()
    {
        let mut command: Command = served.command("ctr");
        let exec_id = format!("--exec-id=test-{number}");
        succeed(command.args(["--namespace=k8s.io", "tasks", "exec", &exec_id, &id, program, "/tmp/ready"]));
        both_list(&served, "probed", expected);
    }
    let changes = served.events.changes(position, |name| name == "default/probed");
    assert_eq!(changes.len(), 2, "one event for each result:\n{}", changes.join("\n"));

    // A first start: there are no saved pods, and no API server.
    served.node.stop_component(Component::PodsApi);
    fs::remove_file(served.node.path("/var/lib/pods-api/pods")).unwrap();
    served.node.start_component(Component::PodsApi).unwrap();
    for (name, expected) in [("probed", "Running: runs"), ("pull-fails", "Pending: ImagePullBackOff")] {
        both_list(&served, name, expected);
    }

    // A kubelet that starts without the API server runs static pods, but answers no calls. A network plugin
    // needs the pod before it has a sandbox.
    served.node.stop_component(Component::Kubelet);
    served.write_manifest("proxy.yaml", super::PROXY);
    let name = format!("kube-system/proxy-{NODE_NAME}");
    succeed(served.command("pods-api").args(["lookup", &name, "--wait=60s"]));
    served.node.start_component(Component::Kubelet).unwrap();
    eventually("the static pod to run", TIMEOUT, || {
        (served.printed_states("proxy-") == ["1/1 Running"]).then_some(())
    });
}

#[test]
fn restarts_of_the_kubelet_are_no_events() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    served.write_manifest("proxy.yaml", super::PROXY);
    served.kubectl(&["run", "shell", "--image", TEST_IMAGE]);
    served.kubectl(&["run", "done", "--image", TEST_IMAGE, "--restart=Never", "--command", "--", "true"]);
    served.both_show("pod created", "shell", &["1/1 Running"]);
    served.both_show("pod that completes", "done", &["0/1 Completed"]);
    served.both_show("manifest added", &format!("proxy-{NODE_NAME}"), &["1/1 Running"]);
    // The kubelet stops the sandbox of a finished pod a little later.
    eventually("both servers to report the end of the finished pod's sandbox", TIMEOUT, || {
        let has_ended = |socket| {
            let pods = list_pods(&served.node.path(socket)).ok()?;
            let status = pods.into_iter().find(|pod| pod.name == "default/done")?.content.status?;
            status.conditions.iter().find(|condition| condition.reason() == "PodSandboxNotReady").map(|_| ())
        };
        has_ended(SOCKET).and(has_ended(KUBELET_SOCKET))
    });
    served.wait_for_doctor("3 pods, connected for");

    let position = served.events.position();
    served.node.restart_component(Component::Kubelet).unwrap();
    wait_for_new_connection(&served);
    check_no_event(&served, position, "the kubelet was restarted");

    let (kubelet, _) = find_process(&served.node, |arguments| arguments[0].ends_with("kubelet"));
    kill_process(kubelet, Signal::KILL).unwrap();
    served.wait_for_doctor("the kubelet has stopped");
    let notes = stderr(&served.command("pods-api").args(["get", "pods"]).output().unwrap());
    assert!(notes.contains("the kubelet's Pods API does not answer"), "{notes}");
    served.node.start_component(Component::Kubelet).unwrap();
    wait_for_new_connection(&served);
    check_no_event(&served, position, "the kubelet was killed");

    // pods-api takes the path a minute after the kubelet no longer serves it. When the kubelet serves it
    // again, it gets the path back.
    set_pods_api(&served, false);
    served.node.restart_component(Component::Kubelet).unwrap();
    served.wait_for_doctor("served by pods-api, too");
    served.wait_for_doctor("the kubelet has stopped, or no longer serves the Pods API");
    check_no_event(&served, position, "the kubelet no longer serves its Pods API");
    set_pods_api(&served, true);
    served.node.restart_component(Component::Kubelet).unwrap();
    served.wait_for_doctor("not by this server");
    wait_for_new_connection(&served);
    check_no_event(&served, position, "the kubelet serves its Pods API again");
}

/// Waits until pods-api has been connected to the kubelet for a second. By then it serves all changes of the
/// kubelet.
#[track_caller]
fn wait_for_new_connection(served: &ServedNode) {
    eventually("a connection to the kubelet", TIMEOUT, || served.is_connected_to_kubelet().then_some(()));
    let status = served.command("pods-api").args(["doctor", "-o", "json"]).output().unwrap().stdout;
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&status).unwrap()["kubeletConnected"], true);
}

#[track_caller]
fn check_no_event(served: &ServedNode, position: usize, stage: &str) {
    let changes = served.events.changes(position, |_| true);
    assert!(changes.is_empty(), "{stage}, and pods had events:\n{}", changes.join("\n"));
}

/// Sets the kubelet's feature gate `PodsAPI` for its next start.
fn set_pods_api(served: &ServedNode, is_on: bool) {
    let path = served.node.path("/var/lib/kubelet/config.yaml");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(path, text.replace(&format!("PodsAPI: {}", !is_on), &format!("PodsAPI: {is_on}"))).unwrap();
}
