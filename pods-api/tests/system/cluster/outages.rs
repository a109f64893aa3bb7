//! The API server and the kubelet stop and start again. pods-api continues to serve, and its watch reports
//! only real changes.

mod readiness;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Stdio;

use pods_api_testnode::{Component, NODE_NAME, Options, TEST_IMAGE, TestNode};
use rustix::process::{Pid, Signal, kill_process};

use super::events::{EventLog, NamedPod, list_pods};
use super::served::{KUBELET_SOCKET, SOCKET, ServedNode, TIMEOUT};
use crate::harness::{eventually, succeed};

/// The address of a second API server, which neither the kubelet nor pods-api uses.
const OTHER_SERVER: &str = "--server=https://10.0.0.1:6443";

/// The argument of `sleep` in the container that the test kills. No other process on the node has this
/// argument.
const KILLED: &str = "8642097";

/// A pod that runs one command. It names its node, so it does not need the scheduler.
fn pod(name: &str, command: &str) -> String {
    format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  nodeName: {NODE_NAME}
  terminationGracePeriodSeconds: 1
  containers: [{{name: main, image: '{TEST_IMAGE}', command: [{command}]}}]
"
    )
}

#[test]
fn outages_delete_nothing_and_end_with_the_differences_only() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    let pods = ["labelled", "deleted", "untouched"];
    served.apply(&pod("killed", &format!("sleep, '{KILLED}'")));
    for name in pods {
        served.apply(&pod(name, "sleep, '10000'"));
    }
    for name in pods.into_iter().chain(["killed"]) {
        served.both_show("before the outages", name, &["1/1 Running"]);
    }

    // In a long outage, the controller manager would report the pods as not ready.
    let (_, controller) =
        find_process(&served.node, |arguments| arguments[0].ends_with("kube-controller-manager"));
    served.node.stop_component(Component::ControllerManager);
    restart_kubelet(&mut served);
    let mut probed = readiness::ProbedPods::start(&served);
    let (_, api_server) = find_process(&served.node, |arguments| arguments[0].ends_with("kube-apiserver"));
    readiness::ProbedPods::hang(&served.node);
    let static_uid = stop_api_server(&mut served);
    probed.change(&served.node);
    let position = served.events.position();
    change_pods_through_another_server(&mut served, &api_server);
    served.node.start_component(Component::ApiServer).unwrap();
    served.both_show("API server back: pod created meanwhile", "created", &["1/1 Running"]);
    served.both_show("API server back: pod deleted meanwhile", "deleted", &[]);
    served.both_show("API server back: static pod added meanwhile", "proxy-", &["1/1 Running"]);
    for (name, expected) in [("labelled", vec!["Modified"]), ("untouched", vec![]), ("killed", vec![])] {
        let changes = changes_of(&served, position, name);
        assert_eq!(kinds(&changes), expected, "API server back: `{name}` had\n{}", changes.join("\n"));
    }
    // The pod's containers were still running, so the watch reports their end before the deletion.
    let changes = changes_of(&served, position, "deleted");
    let is_right =
        matches!(&*kinds(&changes), [stops @ .., "Deleted"] if stops.iter().all(|kind| *kind == "Modified"));
    assert!(is_right, "API server back: `deleted` had\n{}", changes.join("\n"));
    probed.check_end();
    let proxy = format!("kube-system/proxy-{NODE_NAME}");
    served.events.check(&BTreeMap::from([(proxy, BTreeSet::from([static_uid]))]));
    probed.cut_off_kubelet(&served.node, &controller);
}

fn changes_of(served: &ServedNode, position: usize, name: &str) -> Vec<String> {
    served.events.changes(position, |pod| pod == format!("default/{name}"))
}

/// The first word of each change.
fn kinds(changes: &[String]) -> Vec<&str> {
    changes.iter().filter_map(|change| change.split_whitespace().next()).collect()
}

/// A restart of the kubelet is no event for any pod.
fn restart_kubelet(served: &mut ServedNode) {
    let position = served.events.position();
    served.node.restart_component(Component::Kubelet).unwrap();
    served.apply(&pod("next", "sleep, '10000'"));
    served.both_show("kubelet restarted: a new pod starts", "next", &["1/1 Running"]);
    let others = served.events.changes(position, |name| name != "default/next");
    assert!(others.is_empty(), "the kubelet restarted, and other pods had events:\n{}", others.join("\n"));
}

/// Stops the API server, and checks that everything else continues to work. Returns the UID of a static pod
/// that was added.
fn stop_api_server(served: &mut ServedNode) -> String {
    let before = served.pods();
    let position = served.events.position();
    served.node.stop_component(Component::ApiServer);
    assert!(served.node.kubectl(&["get", "pods"]).is_err(), "the API server must not answer after its stop");

    let uids = |pods: &[NamedPod]| pods.iter().map(|pod| pod.uid.clone()).collect::<Vec<_>>();
    assert_eq!(uids(&served.pods()), uids(&before), "ListPods without the API server");
    for pod in &before {
        let name = succeed(served.command("pods-api").args(["get", "pods", &pod.uid, "--output=name"]));
        assert!(pod.name.ends_with(name.trim().trim_start_matches("pod/")), "GetPod {}: {name}", pod.name);
    }
    let new_watch = EventLog::watch(&served.node.path(SOCKET));
    assert_eq!(new_watch.position(), before.len(), "a new watch begins with all pods");

    let (pid, _) = find_process(&served.node, |arguments| arguments == ["sleep", KILLED]);
    kill_process(pid, Signal::KILL).unwrap();
    eventually("the restart of a killed container while the API server is away", TIMEOUT, || {
        let printed = succeed(served.command("pods-api").args(["get", "pods", "killed", "--no-headers"]));
        let cells: Vec<_> = printed.split_whitespace().collect();
        (cells[1..4] == ["1/1", "Running", "1"]).then_some(())
    });
    served.write_manifest("proxy.yaml", super::PROXY);
    eventually("the static pod that was added while the API server is away", TIMEOUT, || {
        (served.printed_states("proxy-") == ["1/1 Running"]).then_some(())
    });
    let mut changes = served.events.changes(position, |_| true);
    changes.retain(|change| change.starts_with("Deleted"));
    assert_eq!(changes, Vec::<String>::new(), "nothing is deleted while the API server is away");

    let comparison = served.command("pods-api").args(["doctor", "--compare"]).output().unwrap();
    let notes = String::from_utf8(comparison.stderr).unwrap();
    assert!(notes.contains("no changes arrive from the API server"), "{notes}");

    let is_proxy = |name: &str| name.starts_with("kube-system/proxy-");
    let kubelet = list_pods(&served.node.path(KUBELET_SOCKET)).unwrap_or_default();
    let ours =
        served.pods().into_iter().find(|pod| is_proxy(&pod.name)).expect("the static pod is listed").uid;
    if let Some(pod) = kubelet.into_iter().find(|pod| is_proxy(&pod.name)) {
        assert_eq!(ours, pod.uid, "the UID of the static pod is the kubelet's");
    }
    ours
}

/// Changes pods through a second API server on the same store. The kubelet and pods-api receive the changes
/// when the first one runs again.
fn change_pods_through_another_server(served: &mut ServedNode, arguments: &[String]) {
    let mut server = served.command("kube-apiserver");
    let arguments =
        arguments[1..].iter().map(|argument| argument.replace("--secure-port=443", "--secure-port=6443"));
    let log = fs::File::create(served.node.path("/var/lib/kubelet/second-api-server.log")).unwrap();
    server.args(arguments).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    let mut server = server.spawn().unwrap();
    eventually("the second API server", TIMEOUT, || {
        served.node.kubectl(&[OTHER_SERVER, "get", "--raw=/readyz"]).ok()
    });
    served.kubectl(&[OTHER_SERVER, "label", "pod/labelled", "color=green"]);
    served.kubectl(&[OTHER_SERVER, "delete", "pod/deleted", "--force", "--grace-period=0"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, pod("created", "sleep, '10000'")).unwrap();
    served.kubectl(&[OTHER_SERVER, "create", "-f", file.path().to_str().unwrap()]);
    kill_process(Pid::from_child(&server), Signal::TERM).unwrap();
    server.wait().unwrap();
}

/// Finds the process of the node or its pods whose command line `matches` accepts. The first element is the
/// program.
#[track_caller]
pub(super) fn find_process(node: &TestNode, matches: impl Fn(&[String]) -> bool) -> (Pid, Vec<String>) {
    let read = |pid: Pid| {
        let line = fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).ok()?;
        let arguments: Vec<_> = line.trim_end_matches('\0').split('\0').map(str::to_owned).collect();
        matches(&arguments).then_some((pid, arguments))
    };
    // A container is reported as running just before its process has the command line.
    eventually("a process with the right command line", TIMEOUT, || {
        node.processes().into_iter().find_map(read)
    })
}
