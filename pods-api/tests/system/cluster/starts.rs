//! The start of `pods-api serve` without flags, on several kinds of nodes.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use pods_api_testnode::{Component, Options};

use super::events::list_pods;
use super::served::{KUBELET_SOCKET, SOCKET, ServedNode, TIMEOUT};
use crate::harness::{BINARY, ChildGuard, Need, can_run, command_without_flags, eventually};

#[test]
fn kubelet_with_the_pods_api_keeps_its_socket() {
    let Some(served) = ServedNode::start(Options::default()) else { return };
    let report = eventually("doctor to find no problem", TIMEOUT, || healthy_report(&served));
    assert!(report.contains("/kubelet (pid ") && report.contains("not by this server"), "{report}");
    assert_no_warnings(&served.node.log(Component::PodsApi));
}

#[test]
fn server_takes_the_path_of_a_kubelet_without_the_pods_api() {
    let Some(served) = ServedNode::start(Options { kubelet_pods_api: false, ..Options::default() }) else {
        return;
    };
    served.kubectl(&["run", "shell", "--image", pods_api_testnode::TEST_IMAGE]);
    served.both_show("pod created", "shell", &["1/1 Running"]);
    let [ours, documented] =
        [SOCKET, KUBELET_SOCKET].map(|socket| list_pods(&served.node.path(socket)).unwrap());
    assert_eq!(ours, documented, "both sockets return the same pods");
    let report = eventually("doctor to find no problem", TIMEOUT, || healthy_report(&served));
    assert!(report.contains("served by pods-api, too"), "{report}");
    assert_no_warnings(&served.node.log(Component::PodsApi));
}

#[test]
fn server_without_the_api_server_takes_the_name_of_the_node_from_its_credentials() {
    let Some(node) = super::start(Options::default()) else { return };
    fs::write(node.path("/etc/kubernetes/manifests/proxy.yaml"), super::PROXY).unwrap();
    let arguments = ["serve", "--sources=manifest,cri"];
    let _server = ChildGuard(node.command(BINARY).unwrap().args(arguments).spawn().unwrap());
    let pod = eventually("the static pod to be listed", TIMEOUT, || {
        list_pods(&node.path(SOCKET)).unwrap_or_default().pop()
    });
    assert_eq!(pod.name, "kube-system/proxy-node-1");
}

/// Returns what doctor prints, if it finds no problem.
fn healthy_report(served: &ServedNode) -> Option<String> {
    let output = served.command("pods-api").arg("doctor").output().unwrap();
    let report = String::from_utf8(output.stdout).unwrap();
    let is_healthy = !report.contains("degraded") && !report.contains("failed");
    (output.status.success() && is_healthy).then_some(report)
}

#[track_caller]
fn assert_no_warnings(log: &str) {
    let warnings: Vec<_> =
        log.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).collect();
    assert!(warnings.is_empty(), "warnings on a healthy node: {warnings:#?}");
}

/// A server in namespaces that hide the Kubernetes and the container runtime of this machine.
struct PlainMachine(ChildGuard);

impl PlainMachine {
    fn serve(log: File, arguments: &[&str]) -> Self {
        // The pins are removed with the bpf file system.
        let hide = "mount -t bpf bpf /sys/fs/bpf && mount -t tmpfs none /run && \
                    mount -t tmpfs none /var/lib && ip link set lo up && \
                    { [ ! -e /etc/kubernetes ] || mount -t tmpfs none /etc/kubernetes; } && exec \"$@\"";
        let mut command = command_without_flags("unshare");
        command.args(["--mount", "--net", "sh", "-c", hide, "sh", BINARY, "serve"]);
        command.args(arguments).env_remove("KUBECONFIG").env_remove("KUBERNETES_SERVICE_HOST");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).process_group(0);
        Self(ChildGuard(command.spawn().unwrap()))
    }

    /// Runs a client command in the namespaces of the server. Returns whether it succeeded, and what it
    /// printed.
    fn client(&self, arguments: &[&str]) -> (bool, String) {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.0.0.id())).args(["--mount", "--net"]);
        let output = command.arg(BINARY).args(arguments).output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).unwrap())
    }
}

#[test]
fn server_without_kubernetes_reports_what_to_do() {
    if !can_run(&[Need::Root]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("log");

    let machine = PlainMachine::serve(File::create(&log).unwrap(), &[]);
    let report = eventually("doctor to name the missing runtime", TIMEOUT, || {
        let (is_healthy, report) = machine.client(&["doctor"]);
        (!is_healthy && report.contains("no container runtime found")).then_some(report)
    });
    assert!(report.contains("--cri-socket none on a machine without one"), "{report}");
    drop(machine);

    let machine = PlainMachine::serve(File::create(&log).unwrap(), &["--cri-socket=none"]);
    eventually("the server to answer without a runtime, as doctor advised", TIMEOUT, || {
        machine.client(&["get", "pods", "-A"]).0.then_some(())
    });
    assert!(fs::read_to_string(&log).unwrap().contains("no pods from the API server"));
    drop(machine);

    // The user names the API server, so a server without its pods would be wrong.
    for sources in ["--sources=apiserver", "--sources=apiserver,manifest"] {
        let mut machine = PlainMachine::serve(File::create(&log).unwrap(), &[sources]);
        let status = eventually("the server to end", TIMEOUT, || machine.0.0.try_wait().unwrap());
        let log = fs::read_to_string(&log).unwrap();
        assert_eq!(status.code(), Some(1), "{log}");
        let error = log.lines().last().unwrap();
        assert!(error.starts_with("error: no usable credentials for the API server: "), "{log}");
        assert!(error.contains("set --kubeconfig PATH"), "{log}");
    }
}
