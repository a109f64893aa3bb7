//! Access rules without eBPF, on kernels with and without SO_PEERPIDFD. `cargo xtask vm` runs this on both
//! kinds.

use std::fs;
use std::os::unix::process::CommandExt as _;

use pods_api_core::access::lacks_peer_pidfd;
use pods_api_fake_apiserver::FakeApiServer;
use pods_api_wire::{encode_pod, parse_json};
use serde_json::json;

use super::callers::{AGENT, CONTAINER};
use crate::cgroups::{CgroupDriver, Cgroups, within};
use crate::harness::{Need, Setup, TIMEOUT, binary, can_run, eventually, stderr, succeed};

const PASSWORD: &str = "hunter2";

#[test]
fn rule_about_pods_works_for_other_users_or_the_server_names_the_kernel() {
    const REASON: &str = "before Linux 6.5";
    if !can_run(&[Need::OtherUsers]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    // The other user may lack the permission to enter the directory of the build.
    let program = directory.path().join("pods-api");
    fs::copy(crate::harness::BINARY, &program).unwrap();
    let list_as_user = |rules: &str| {
        let server = Setup::new().arguments(&[rules, "--socket-mode=0666"]).start();
        for path in [directory.path(), server.manifests().parent().unwrap()] {
            fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        }
        let mut client = std::process::Command::new(&program);
        let output =
            client.args(["get", "pods", "--socket"]).arg(server.socket()).uid(1000).output().unwrap();
        (output, server.log())
    };

    let rules = "--allow=serviceaccount=monitoring/agent;uid=1000";
    let (output, log) = list_as_user(rules);
    assert_eq!(output.status.success(), !lacks_peer_pidfd(), "{}", stderr(&output));
    for text in [stderr(&output), log, succeed(binary().args(["serve", "--check", "--ebpf=off", rules]))] {
        assert_eq!(text.contains(REASON), lacks_peer_pidfd(), "{text}");
    }
    // What these messages advise.
    assert!(list_as_user("--allow=uid=1000;serviceaccount=monitoring/agent").0.status.success());
}

#[test]
fn entry_binds_and_admits_root_on_each_kernel() {
    if !can_run(&[Need::Cgroups, Need::OtherUsers]) {
        return;
    }
    let api_server = FakeApiServer::new(|pod| {
        encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap().to_vec()
    });
    let container = json!({"name": "c", "image": "i", "env": [{"name": "A", "value": PASSWORD}]});
    let spec = json!({"nodeName": "node-1", "serviceAccountName": "agent", "containers": [container]});
    let metadata = json!({"namespace": "monitoring", "name": "agent", "uid": AGENT});
    api_server.cluster().put("pods", json!({"metadata": metadata, "spec": spec}));
    let listener = api_server.listen();
    let files = tempfile::tempdir().unwrap();
    let kubeconfig = json!({
        "clusters": [{"name": "c", "cluster": {"server": listener.url, "insecure-skip-tls-verify": true}}],
        "users": [{"name": "u", "user": {"token": "own"}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    });
    fs::write(files.path().join(".kubeconfig"), kubeconfig.to_string()).unwrap();
    let cgroups = Cgroups::new();
    let server = Setup::new()
        .arguments(&["--sources=apiserver", &cgroups.argument()])
        .argument(&format!("--kubeconfig={}", files.path().join(".kubeconfig").display()))
        .argument(&format!("--accounts-dir={}", files.path().display()))
        .start();

    let mut list = server.client_command(&["get", "pods", "-A", "--output=json"]);
    let mut in_pod = within(&cgroups.container(CgroupDriver::Cgroupfs, AGENT, CONTAINER), &list);
    assert!(succeed(&mut list).contains(PASSWORD), "root of the node needs no entry");
    let denial = stderr(&in_pod.output().unwrap());
    assert!(denial.contains("monitoring/agent has no entry"), "{denial}");

    fs::write(files.path().join("agent.yaml"), "serviceAccount: monitoring/agent").unwrap();
    let output = eventually("the entry", TIMEOUT, || in_pod.output().ok().filter(|it| it.status.success()));
    let pods = String::from_utf8(output.stdout).unwrap();
    assert!(pods.contains(AGENT) && !pods.contains(PASSWORD), "{pods}");
}
