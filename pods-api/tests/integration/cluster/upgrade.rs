//! Upgrades from the release, and rollbacks to it. These tests need its program, so only `cargo xtask upgrade` runs them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use pods_api_testnode::{Component, Options, TEST_IMAGE, TestNode};
use serde_json::Value;

use super::agent::KUBECTL_TIMEOUT;
use super::deployed::{self, wait_until_ready};
use super::helm::helm;
use super::served::TIMEOUT;
use super::surge::servers;
use crate::chart;
use crate::harness::{BINARY, ChildGuard, eventually, succeed};
use crate::release::{offered, recorded};

const STATE: &str = "/var/lib/pods-api";
const IMAGE: &str = concat!("localhost/pods-api:", env!("CARGO_PKG_VERSION"));
const RELEASE_IMAGE: &str = "localhost/pods-api:release";

/// A revision of the year 2100, with its checksum.
const FAR_AHEAD: &str = "4102444800000000 ae7a03df\n";

/// The credentials of a service account.
const KUBECONFIG: &str = "{apiVersion: v1, kind: Config, current-context: c,
    clusters: [{name: c, cluster: {server: 'https://10.0.0.1', certificate-authority: /etc/kubernetes/pki/ca.crt}}],
    users: [{name: u, user: {tokenFile: /etc/kubernetes/pods-api.token}}],
    contexts: [{name: c, context: {cluster: c, user: u}}]}";

/// The program of the release, or its directory `deploy`.
fn released(name: &str) -> PathBuf {
    Path::new(&std::env::var_os("PODS_API_TEST_RELEASE").expect("run cargo xtask upgrade")).join(name)
}

/// Lists the pods of the namespace `default` over TLS, until these are the expected ones. Without `token`, as root.
#[track_caller]
fn expect_pods(node: &TestNode, token: Option<&str>, expected: &[&str]) -> Value {
    let token = token.map(|token| format!("--token={}", token.trim()));
    let get = ["get", "--kubeconfig=/var/lib/pods-api/kubeconfig", "--raw=/api/v1/namespaces/default/pods"];
    eventually(&format!("the pods {expected:?} to run"), TIMEOUT, || {
        let list = node.kubectl(&get.into_iter().chain(token.as_deref()).collect::<Vec<_>>()).ok()?;
        let list: Value = serde_json::from_str(&list).unwrap();
        let running = list["items"].as_array()?.iter().filter(|pod| pod["status"]["phase"] == "Running");
        running.map(|pod| &pod["metadata"]["name"]).eq(expected).then_some(list)
    })
}

fn revision(list: &Value) -> u64 {
    list["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

/// The kubeconfig of root, which has the server's authority and token.
fn secrets(node: &TestNode) -> String {
    fs::read_to_string(node.path(STATE).join("kubeconfig")).unwrap()
}

/// Runs a server on the node while `work` runs.
fn with_server<T>(
    node: &mut TestNode,
    program: &Path,
    flags: &[&str],
    work: impl FnOnce(&mut TestNode) -> T,
) -> T {
    node.install(program).unwrap();
    let mut command = node.command("pods-api").unwrap();
    command
        .args(["serve", "--kubernetes-listen=192.0.2.1:10270", "--allow=uid=0;namespace=default"])
        .args(flags);
    let log = File::create(node.log_path(Component::PodsApi)).unwrap();
    let mut server = ChildGuard(command.stdin(Stdio::null()).stderr(log).spawn().unwrap());
    let outcome = work(node);
    node.stop_component(Component::PodsApi);
    assert!(server.0.wait().unwrap().success() && !node.log(Component::PodsApi).contains("unusable"));
    outcome
}

/// A token of the pod `web` that does not expire in this century.
fn token(node: &TestNode) -> String {
    let bound = ["--bound-object-kind=Pod", "--bound-object-name=web", "--duration=700000h"];
    node.kubectl(&[&["create", "token", "default"][..], &bound].concat()).unwrap()
}

/// Also writes the files in `tests/release`, if they are missing. A new release needs that.
#[test]
#[ignore = "cargo xtask upgrade runs it"]
fn each_version_opens_the_state_of_the_other() {
    let Some(mut node) = super::start(Options::default()) else { return };
    let (release, pods) = (released("pods-api"), ["cache", "db", "web"]);
    for pod in pods {
        node.kubectl(&["run", pod, "--image", TEST_IMAGE, "--env=MODE=test", "--port=80"]).unwrap();
    }
    node.kubectl(&["wait", "--for=condition=Ready", "pods", "--all", KUBECTL_TIMEOUT]).unwrap();
    node.kubectl(&["apply", "--filename", released("deploy/kubernetes/access.yaml").to_str().unwrap()])
        .unwrap();
    let own = node.kubectl(&["create", "token", "pods-api", "--namespace=kube-system"]).unwrap();
    fs::write(node.path("/etc/kubernetes/pods-api.token"), own).unwrap();
    fs::write(node.path("/etc/kubernetes/pods-api.conf"), KUBECONFIG).unwrap();
    fs::write(node.path(STATE).join("revision"), FAR_AHEAD).unwrap();

    // With the kubelet's credentials, the API server reviews a token. A service account may read the keys.
    let (reviewed, signed) = (token(&node), token(&node));
    with_server(&mut node, &release, &[], |node| expect_pods(node, Some(&reviewed), &pods));
    let account = ["--kubeconfig=/etc/kubernetes/pods-api.conf", "--node-name=node-1"];
    let first = with_server(&mut node, &release, &account, |node| expect_pods(node, Some(&signed), &pods));
    if !recorded("").exists() {
        fs::create_dir(recorded("")).unwrap();
        succeed(Command::new("cp").arg("-r").arg(node.path(STATE)).arg(recorded("state")));
        let list = format!("{first:#}\n");
        for (name, text) in [("pods.json", &list), ("reviewed.token", &reviewed), ("signed.token", &signed)] {
            fs::write(recorded(name), text).unwrap();
        }
        let lines: String = offered::by(&release).into_iter().map(|line| line + "\n").collect();
        fs::write(recorded("offered.txt"), lines).unwrap();
    }
    let listed: BTreeSet<String> =
        fs::read_to_string(recorded("offered.txt")).unwrap().lines().map(Into::into).collect();
    if std::env::var_os("PODS_API_TEST_LATER_RELEASE").is_none() {
        assert_eq!(listed, offered::by(&release), "the list is that of the release");
    }

    let (before, later) = (secrets(&node), token(&node));
    let pods = ["cache", "db", "new", "web"];
    let second = with_server(&mut node, BINARY.as_ref(), &[], |node| {
        node.kubectl(&["run", "new", "--image", TEST_IMAGE]).unwrap();
        expect_pods(node, Some(&later), &pods)
    });
    node.stop_component(Component::ControllerManager);
    node.stop_component(Component::ApiServer);
    // The kubelet would know the pods, too.
    node.stop_component(Component::Kubelet);
    let third = with_server(&mut node, &release, &[], |node| {
        [&reviewed, &signed, &later].iter().for_each(|token| drop(expect_pods(node, Some(token), &pods)));
        expect_pods(node, None, &pods)
    });
    assert!(revision(&first) < revision(&second) && revision(&second) < revision(&third));
    assert_eq!(secrets(&node), before);
}

#[test]
#[ignore = "cargo xtask upgrade runs it"]
fn daemonset_and_chart_are_upgraded_and_rolled_back() {
    let Some(node) = super::start(Options::default()).filter(|_| chart::has_helm()) else { return };
    deployed::load_image_of(&node, &released("pods-api"));
    succeed(node.command("ctr").unwrap().args(["--namespace=k8s.io", "images", "tag", IMAGE, RELEASE_IMAGE]));
    deployed::load_image(&node);
    node.kubectl(&["run", "web", "--image", TEST_IMAGE]).unwrap();
    let old = tempfile::tempdir().unwrap();
    for name in ["access.yaml", "daemonset.yaml"] {
        let text = fs::read_to_string(released("deploy/kubernetes").join(name)).unwrap();
        fs::write(old.path().join(name), text.replace("localhost/pods-api:0.1.0", RELEASE_IMAGE)).unwrap();
    }
    let (old, new) = (old.path().to_str().unwrap(), deployed::path("kubernetes"));
    node.kubectl(&["apply", "--filename", old]).unwrap();
    let listen = "PODS_API_KUBERNETES_LISTEN=$(HOST_IP):10270";
    node.kubectl(&["set", "env", "--namespace=kube-system", "daemonset/pods-api", listen]).unwrap();

    let (mut newest, mut first_secrets) = (0, None);
    let mut expect_server = |image: &str| {
        wait_until_ready(&node);
        let [pod] = eventually("one server", TIMEOUT, || <[Value; 1]>::try_from(servers(&node)).ok());
        assert_eq!(pod["spec"]["containers"][0]["image"], image);
        let revision = revision(&expect_pods(&node, None, &["web"]));
        assert!(std::mem::replace(&mut newest, revision) < revision);
        assert_eq!(*first_secrets.get_or_insert_with(|| secrets(&node)), secrets(&node));
        // Only the new version has this socket.
        assert_eq!(node.path(STATE).join("handover.sock").exists(), image == IMAGE);
        eventually("the pins of the server", TIMEOUT, || {
            let pins = node.command("ls").unwrap().arg("/sys/fs/bpf/pods-api/pods_events").output().unwrap();
            pins.status.success().then_some(())
        });
    };
    expect_server(RELEASE_IMAGE);
    node.kubectl(&["apply", "--filename", new.to_str().unwrap()]).unwrap();
    expect_server(IMAGE);
    node.kubectl(&["apply", "--filename", old]).unwrap();
    expect_server(RELEASE_IMAGE);

    node.kubectl(&["delete", "--cascade=foreground", "--filename", old, KUBECTL_TIMEOUT]).unwrap();
    let chart = chart::path();
    let install =
        ["upgrade", "--install", "pods-api", chart.to_str().unwrap(), "--set=kubernetesApi.enabled=true"];
    helm(&node, &[&install[..], &["--set=image.tag=release"]].concat());
    expect_server(RELEASE_IMAGE);
    helm(&node, &[&install[..], &["--set=surge.enabled=true"]].concat());
    expect_server(IMAGE);
    assert!(deployed::log(&node).contains("the running server cannot hand over its sockets"));
    helm(&node, &["rollback", "pods-api"]);
    expect_server(RELEASE_IMAGE);
}
