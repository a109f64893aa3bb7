//! The Helm chart on a real node: its installation, an upgrade with other values, and its removal.
//! [`super::surge`] then uses the same node.

use std::fs;
use std::os::unix::net::UnixStream;

use pods_api_testnode::programs::HELM_VARIABLE;
use pods_api_testnode::{Component, NODE_NAME, Options, TEST_IMAGE, TestNode};
use serde_json::{Value, json};

use super::agent::{self, Agent, KUBECTL_TIMEOUT, lines};
use super::deployed::{self, expect_checks};
use super::moved::agents::{output, retry};
use super::served::TIMEOUT;
use crate::chart;
use crate::harness::{BINARY, eventually, succeed};

/// A socket in a directory that the defaults do not mount.
const RUNTIME_SOCKET: &str = "/var/lib/containerd/other.sock";

/// The values that satisfy [`apply_policies`].
const WITHIN_POLICIES: &str = "--set=resources.limits.cpu=2,podLabels.team=platform";

#[test]
fn chart_is_installed_upgraded_and_uninstalled() {
    if !chart::has_helm() {
        return;
    }
    let Some(mut node) = super::start(Options::default()) else { return };
    deployed::load_image(&node);
    agent::load_image(&node);
    node.install(BINARY.as_ref()).unwrap();
    let chart = chart::path();
    let chart = chart.to_str().unwrap();
    let script =
        "trap 'echo farewell > /dev/termination-log; exit 3' TERM; echo started; sleep infinity & wait";
    node.kubectl(&["run", "ends", "--image", TEST_IMAGE, "--restart=Never", "--", "sh", "-c", script])
        .unwrap();

    let policies = apply_policies(&node);
    helm_and_wait(&node, &["install", "pods-api", chart, WITHIN_POLICIES]);
    expect_checks(&node, &["source/apiserver ok: ", "source/manifest ok: ", "source/cri ok: ", "ebpf ok: "]);
    expect_checks(&node, &["transport ok: io_uring;", "seccomp ok: the server's own filter\n"]);
    deployed::expect_token_reviews(&node);

    fs::hard_link(node.path("/run/containerd/containerd.sock"), node.path(RUNTIME_SOCKET)).unwrap();
    let values = json!({
        "access": {"rules": ["serviceaccount=default/agent,namespaces=kube-system", "uid=0"], "socketMode": "0666"},
        "kubernetesApi": {"enabled": true},
        "runtime": {"socket": RUNTIME_SOCKET},
        "seccomp": {"unconfined": true},
        "terminationMessages": {"enabled": true},
        "apiServer": {"host": "192.0.2.1", "port": 443},
        "metrics": {"address": "0.0.0.0"},
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&file, &values).unwrap();
    helm_and_wait(
        &node,
        &["upgrade", "pods-api", chart, WITHIN_POLICIES, "--values", file.path().to_str().unwrap()],
    );
    expect_checks(
        &node,
        &["source/apiserver ok: ", "source/cri ok: ", "ebpf ok: ", "transport ok: io_uring;"],
    );
    let log = deployed::log(&node);
    assert!(log.contains(RUNTIME_SOCKET), "{log}");
    deployed::expect_sends_without_copy(&node);
    succeed(node.command("curl").unwrap().args([
        "--fail",
        "--noproxy",
        "*",
        "http://127.0.0.2:9477/metrics",
    ]));
    let agent = Agent { node: &node, namespace: "default", name: "agent", uid: 1000, host_network: false };
    let get = ["get", "pods", "--namespace=kube-system", "--output=name"];
    let expected = lines(&node.kubectl(&get).unwrap());
    assert_eq!(agent.start_and_list(), expected);
    let over_tls = node.kubectl(&[&get[..], &["--kubeconfig=/var/lib/pods-api/kubeconfig"]].concat());
    assert_eq!(lines(&over_tls.unwrap()), expected);
    expect_termination_message(&mut node);

    expect_clean_removal_after_refusals(&node);
    node.kubectl(&["delete", "--filename", policies.path().to_str().unwrap()]).unwrap();
    assert!(!node.path("/run/pods-api/pods-api.sock").exists());

    node.kubectl(&["delete", "pods", "--all", "--grace-period=1", KUBECTL_TIMEOUT]).unwrap();
    super::surge::upgrade_under_load_fails_no_call(&node);
}

#[test]
fn broken_upgrade_with_the_defaults_leaves_no_server_until_the_rollback() {
    if !chart::has_helm() {
        return;
    }
    let Some(node) = super::start(Options { runtime: super::runtime(), ..Options::default() }) else {
        return;
    };
    deployed::load_image(&node);
    let chart = chart::path();
    let chart = chart.to_str().unwrap();
    let is_served = || UnixStream::connect(node.path("/run/pods-api/pods-api.sock")).is_ok();
    helm_and_wait(&node, &["install", "pods-api", chart]);
    assert!(is_served());
    expect_checks(&node, &["ebpf ok: ", "transport ok: io_uring;", "seccomp ok: the server's own filter\n"]);
    deployed::expect_sends_without_copy(&node);

    helm(&node, &["upgrade", "pods-api", chart, "--set=image.tag=missing,image.pullPolicy=Never"]);
    eventually("the new pod to lack its image", TIMEOUT, || {
        json!(super::surge::servers(&node)).to_string().find("ErrImageNeverPull")
    });
    assert!(!is_served());

    helm(&node, &["rollback", "pods-api"]);
    deployed::wait_until_ready(&node);
    assert!(is_served());
    expect_checks(&node, &["source/apiserver ok: "]);
}

/// Revision 1 of the release must have no TLS listener.
fn expect_clean_removal_after_refusals(node: &TestNode) {
    let shell = |script: &str| output(node.command("sh").unwrap().args(["-ec", script]));
    helm(
        node,
        &[
            "upgrade",
            "pods-api",
            chart::path().to_str().unwrap(),
            "--reuse-values",
            "--set=agents.enabled=true",
        ],
    );
    let run = r#"kubectl run moved --image=none --labels=pods-api/view=node --overrides='{"spec": {"schedulerName": "none"}}'"#;
    retry("the policies to change pods", || {
        shell(&format!("{run} --dry-run=server -o=json | grep pods-api-serviceaccount"))
    });
    shell(run).unwrap();

    let refusals = [(); 2].map(|()| shell("helm rollback pods-api 1 --namespace kube-system").unwrap_err());
    run_printed_command(node, &refusals[1]);
    run_printed_command(node, &shell("helm uninstall pods-api --namespace kube-system").unwrap_err());
    helm(node, &["rollback", "pods-api", "1", "--no-hooks"]);
    shell("kubectl delete pod moved").unwrap();
    // The guard runs before the first and the third of these.
    for command in
        [&["rollback", "pods-api", "1"][..], &["rollback", "pods-api", "2"], &["uninstall", "pods-api"]]
    {
        helm(node, command);
    }
    retry("all objects of the chart to be removed, except its Service", || {
        let kinds = "$(kubectl api-resources --verbs=list --output=name | grep -v '^events\\|^endpoint' | paste -sd,)";
        let left = shell(&format!("kubectl get {kinds} --all-namespaces --output=name | grep pods-api"))?;
        if left == "service/local-pods-api\n" { Ok(()) } else { Err(left) }
    });
    shell("kubectl delete service local-pods-api --namespace kube-system").unwrap();
}

/// Runs the command that the chart's guard has printed in backquotes.
#[track_caller]
pub(super) fn run_printed_command(node: &TestNode, refusal: &str) {
    let command = refusal.split('`').nth(1);
    succeed(node.command("sh").unwrap().args(["-c", command.expect(refusal)]));
}

/// Makes kube-system require a CPU limit and a label of each pod. Returns the file with the objects.
fn apply_policies(node: &TestNode) -> tempfile::NamedTempFile {
    let objects = "\
apiVersion: v1
kind: ResourceQuota
metadata: {name: limits, namespace: kube-system}
spec: {hard: {limits.cpu: 16}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: team}
spec:
  validations: [{expression: has(object.metadata.labels.team), message: it has no label team}]
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: team}
spec: {policyName: team, validationActions: [Deny]}
";
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, objects).unwrap();
    node.kubectl(&["create", "--filename", file.path().to_str().unwrap()]).unwrap();
    for (labels, refusal) in
        [("--labels=a=b", "no label team"), ("--labels=team=a", "must specify limits.cpu")]
    {
        eventually(refusal, TIMEOUT, || {
            let run = ["run", "trial", "--namespace=kube-system", "--image=none", "--dry-run=server", labels];
            format!("{:#}", node.kubectl(&run).err()?).contains(refusal).then_some(())
        });
    }
    file
}

/// The flags with which Helm waits for the new pods as in a pipeline, except that they need not stay ready
/// for a minute.
pub(super) const WAIT: [&str; 3] = ["--wait", "--timeout=5m", "--set=minReadySeconds=0"];

/// Installs or upgrades the chart, and waits for its pods.
#[track_caller]
pub(super) fn helm_and_wait(node: &TestNode, arguments: &[&str]) {
    helm(node, &[arguments, &WAIT].concat());
    // Helm 3 does not wait for the pods that `maxUnavailable` allows to be missing.
    if std::env::var_os(HELM_VARIABLE).is_some() {
        node.kubectl(&[
            "rollout",
            "status",
            "--namespace=kube-system",
            "daemonset/pods-api",
            KUBECTL_TIMEOUT,
        ])
        .unwrap();
    }
}

#[track_caller]
pub(super) fn helm(node: &TestNode, arguments: &[&str]) {
    let output =
        node.command("helm").unwrap().arg("--namespace=kube-system").args(arguments).output().unwrap();
    // A warning of the API server fails the test. But Helm can also log a warning when it cancels its own
    // watch.
    let errors = String::from_utf8_lossy(&output.stderr);
    let is_harmless =
        |line: &str| line.contains("watch ended with error") && line.contains("context canceled");
    let pods = || node.kubectl(&["describe", "pods", "--namespace=kube-system"]).unwrap_or_default();
    assert!(
        output.status.success() && errors.lines().all(is_harmless),
        "helm {arguments:?}: {errors}\n{}\n{}",
        pods(),
        deployed::log(node)
    );
}

/// Ends the container of the pod `ends` while the kubelet is stopped, so that the server must read the
/// message itself.
fn expect_termination_message(node: &mut TestNode) {
    eventually("the container to start", TIMEOUT, || {
        node.kubectl(&["logs", "ends"]).ok()?.contains("started").then_some(())
    });
    node.stop_component(Component::Kubelet);
    succeed(node.command("sh").unwrap().args(["-c", "crictl stop --timeout 60 $(crictl ps -q --name ends)"]));
    eventually("the termination message", TIMEOUT, || {
        let pod = succeed(node.command("pods-api").unwrap().args(["get", "pods", "ends", "--output=json"]));
        let pod: Value = serde_json::from_str(&pod).unwrap();
        (pod["status"]["containerStatuses"][0]["state"]["terminated"]["message"] == "farewell\n")
            .then_some(())
    });
    node.start_component(Component::Kubelet).unwrap();
    node.kubectl(&["wait", "--for=condition=Ready", "node", NODE_NAME, KUBECTL_TIMEOUT]).unwrap();
}
