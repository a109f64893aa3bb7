//! The server restarts while a source is away, or while a pod terminates.

use pods_api_testnode::{Component, NODE_NAME, Options, TEST_IMAGE};
use rustix::process::{Pid, Signal, kill_process};

use super::events::{EventLog, NamedPod};
use super::libraries::check_libraries;
use super::served::{SOCKET, ServedNode, TIMEOUT};
use crate::harness::{eventually, stderr};

/// A pod whose readiness only the kubelet knows, one that has ended, and one that is deleted later.
const PODS: &str = "
apiVersion: v1
kind: Pod
metadata: {name: probed}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: IMAGE
      command: [sleep, '10000']
      readinessProbe: {exec: {command: ['true']}, timeoutSeconds: 60}
---
apiVersion: v1
kind: Pod
metadata: {name: ended}
spec: {nodeName: NODE, restartPolicy: Never, containers: [{name: main, image: IMAGE, command: ['false']}]}
---
apiVersion: v1
kind: Pod
metadata: {name: deleted}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: IMAGE, command: [sleep, '10000']}]
";

const STATIC_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: proxy}
spec: {containers: [{name: main, image: IMAGE}]}
";

#[test]
fn restart_without_the_api_server_serves_the_same_pods() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    served.apply(&PODS.replace("NODE", NODE_NAME).replace("IMAGE", TEST_IMAGE));
    served.write_manifest("proxy.yaml", &STATIC_POD.replace("IMAGE", TEST_IMAGE));
    for (name, state) in [
        ("probed", "1/1 Running"),
        ("ended", "0/1 Error"),
        ("deleted", "1/1 Running"),
        ("proxy-", "1/1 Running"),
    ] {
        served.both_show("before the outage", name, &[state]);
    }

    // In a long outage, the controller manager would report the pods as not ready.
    served.node.stop_component(Component::ControllerManager);
    served.node.stop_component(Component::ApiServer);
    let pods = |served: &ServedNode| -> Vec<_> {
        served.pods().into_iter().map(NamedPod::without_late_limit).collect()
    };
    let before = pods(&served);
    served.node.restart_component(Component::PodsApi).unwrap();
    eventually("the pods as they were before the restart", TIMEOUT, || {
        (pods(&served) == before).then_some(())
    });
    let output = served.command("pods-api").args(["get", "pods"]).output().unwrap();
    assert!(stderr(&output).contains("no changes arrive from the API server"), "{output:?}");

    served.events = EventLog::watch(&served.node.path(SOCKET));
    let position = served.events.position();
    served.node.start_component(Component::ApiServer).unwrap();
    served.kubectl(&["delete", "pod/deleted", "--force", "--grace-period=0"]);
    served.kubectl(&["label", "pod/probed", "color=green"]);
    served.both_show("API server back: pod deleted", "deleted", &[]);
    served.both_show("API server back: pod labelled", "probed", &["1/1 Running"]);
    let label = "the label of a pod, and no other event of it";
    eventually(label, TIMEOUT, || (changes_of(&served, position, "probed") == ["Modified"]).then_some(()));
    for name in ["ended", "proxy-"] {
        let changes = changes_of(&served, position, name);
        assert!(changes.is_empty(), "API server back: `{name}` has not changed, but had {changes:?}");
    }
}

#[test]
fn libraries_follow_restarts_and_one_without_the_runtime_serves_the_pods_of_the_other_sources() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    served.kubectl(&["run", "web", "--image", TEST_IMAGE]);
    served.both_show("before the outage", "web", &["1/1 Running"]);
    check_libraries(&mut served);
    served.node.stop_component(Component::Containerd);
    served.node.restart_component(Component::PodsApi).unwrap();
    assert_eq!(served.printed_states("web"), ["1/1 Running"]);
    let output = served.node.command("pods-api").unwrap().args(["get", "containers"]).output().unwrap();
    assert!(stderr(&output).contains("the container runtime does not answer"), "{output:?}");
}

#[test]
fn pods_that_end_are_shown_across_restarts_of_the_runtime_and_the_server() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    end_of_a_container_is_shown_without_the_container_runtime(&mut served);
    edited_and_removed_static_pods_are_still_terminating_after_a_restart(served);
}

fn end_of_a_container_is_shown_without_the_container_runtime(served: &mut ServedNode) {
    served.kubectl(&["run", "web", "--image", TEST_IMAGE, "--restart=Never"]);
    served.both_show("before the outage", "web", &["1/1 Running"]);
    let mut get = served.command("pods-api");
    let pid = get.args(["get", "containers", "web", "-o", "jsonpath={..pid}"]).output().unwrap().stdout;
    let pid = Pid::from_raw(String::from_utf8(pid).unwrap().trim().parse().unwrap()).unwrap();
    served.node.stop_component(Component::Containerd);
    kill_process(pid, Signal::KILL).unwrap();
    eventually("the end of the container", TIMEOUT, || {
        // The kernel reports the code if eBPF has watched the process in time.
        let states = served.printed_states("web");
        (states == ["0/1 ExitCode:137"] || states == ["0/1 ContainerStatusUnknown"]).then_some(())
    });
    served.node.start_component(Component::Containerd).unwrap();
    // containerd 2.x can lose the code of an exit that it has missed.
    let state = eventually("the kubelet to report the end", TIMEOUT, || {
        let reason = served.kubectl(&[
            "get",
            "pod/web",
            "--output=jsonpath={.status.containerStatuses[0].state.terminated.reason}",
        ]);
        matches!(reason.as_str(), "Error" | "Unknown").then(|| format!("0/1 {reason}"))
    });
    served.both_show("after the outage", "web", &[state.as_str()]);
}

fn edited_and_removed_static_pods_are_still_terminating_after_a_restart(mut served: ServedNode) {
    // As the first process of a container, sleep ignores SIGTERM.
    let manifest = |seconds: u32| {
        let pod = STATIC_POD.replace("IMAGE", &format!("{TEST_IMAGE}, command: [sleep, '{seconds}']"));
        pod.replace("spec: {", "spec: {terminationGracePeriodSeconds: 1000, ")
    };
    served.write_manifest("proxy.yaml", &manifest(10_000));
    served.write_manifest("removed.yaml", &manifest(10_000).replace("proxy", "removed"));
    for name in ["proxy-", "removed-"] {
        served.both_show("before the edit", name, &["1/1 Running"]);
    }
    served.remove_manifest("removed.yaml");
    served.write_manifest("proxy.yaml", &manifest(20_000));
    let wait_for_both = |served: &ServedNode| {
        eventually("the old pod beside the new one", TIMEOUT, || {
            let states = served.printed_states("proxy-");
            (states.len() == 2 && states.iter().any(|state| state == "1/1 Terminating")).then_some(())
        });
        eventually("the removed pod to terminate", TIMEOUT, || {
            (served.printed_states("removed-") == ["1/1 Terminating"]).then_some(())
        });
    };
    wait_for_both(&served);
    served.node.restart_component(Component::PodsApi).unwrap();
    wait_for_both(&served);
}

/// The kinds of the events of pods whose names begin with `name`.
fn changes_of(served: &ServedNode, position: usize, name: &str) -> Vec<String> {
    let changes = served.events.changes(position, |pod| pod.starts_with(&format!("default/{name}")));
    changes.iter().filter_map(|change| change.split_whitespace().next()).map(str::to_owned).collect()
}
