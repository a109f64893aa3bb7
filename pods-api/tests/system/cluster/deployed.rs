//! The image that `cargo xtask image` creates, and the manifests in `deploy/`, on a test node.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pods_api_testnode::{Clients, TestNode};
use serde_json::json;

use super::agent::KUBECTL_TIMEOUT;
use super::served::TIMEOUT;
use crate::harness::{BINARY, ChildGuard, eventually, root, succeed};

/// Selects the pod of the DaemonSet.
pub(super) const SELECTOR: &str = "--selector=app.kubernetes.io/name=pods-api";

/// The archive that `cargo xtask release` has written, if that command runs the test.
pub(super) fn released_image() -> Option<PathBuf> {
    std::env::var_os("PODS_API_TEST_IMAGE").map(PathBuf::from)
}

/// Loads the image of the release, or else one with the binary under test.
pub(super) fn load_image(node: &TestNode) {
    match released_image() {
        Some(archive) => node.import_image(&archive).unwrap(),
        None => load_image_of(&[node], BINARY.as_ref()),
    }
}

/// Creates the image with any version of the program, and loads it.
pub(super) fn load_image_of(nodes: &[&TestNode], program: &Path) {
    let xtask = Path::new(BINARY).with_file_name("xtask");
    assert!(xtask.exists(), "no {}: build the whole workspace first", xtask.display());
    let files = tempfile::tempdir().unwrap();
    succeed(Command::new(xtask).args(["image", "--binary"]).arg(program).arg("--output").arg(files.path()));
    let mut files = fs::read_dir(files.path()).unwrap().map(|file| file.unwrap().path());
    let archive = files.find(|path| path.extension().is_some_and(|extension| extension == "tar"));
    let archive = archive.expect("the command creates an archive");
    for node in nodes {
        node.import_image(&archive).unwrap();
    }
}

/// Gives the loaded image a second tag.
pub(super) fn tag_image(node: &TestNode, tag: &str) {
    let names = [env!("CARGO_PKG_VERSION"), tag].map(|tag| format!("localhost/pods-api:{tag}"));
    succeed(node.command("ctr").unwrap().args(["--namespace=k8s.io", "images", "tag"]).args(names));
}

/// Applies a directory of `deploy/` unchanged, and waits until the new pod is ready. `option` is `--filename`
/// or `--kustomize`.
pub(super) fn apply(node: &TestNode, option: &str, directory: &str) {
    node.kubectl(&["apply", option, path(directory).to_str().unwrap()]).unwrap();
    wait_until_ready(node);
}

/// Returns the path of a file in `deploy/`.
pub(super) fn path(name: &str) -> PathBuf {
    root().join("deploy").join(name)
}

/// Waits until the pod with the newest settings is ready, but not for `minReadySeconds`.
pub(super) fn wait_until_ready(node: &TestNode) {
    node.kubectl(&[
        "patch",
        "--namespace=kube-system",
        "daemonset/pods-api",
        r#"--patch={"spec": {"minReadySeconds": null}}"#,
    ])
    .unwrap();
    let rollout = ["rollout", "status", "--namespace=kube-system", "daemonset/pods-api", KUBECTL_TIMEOUT];
    if let Err(error) = node.kubectl(&rollout) {
        let describe = node.kubectl(&["describe", "pods", "--namespace=kube-system", SELECTOR]);
        panic!("{error}\n{}\n{}", describe.unwrap_or_default(), log(node));
    }
}

/// Returns the log of the server.
pub(super) fn log(node: &TestNode) -> String {
    node.kubectl(&["logs", "--namespace=kube-system", "--tail=-1", SELECTOR]).unwrap_or_default()
}

/// Checks that the API server reviews a token for the service account of the server.
#[track_caller]
pub(super) fn expect_token_reviews(node: &TestNode) {
    let review = tempfile::NamedTempFile::new().unwrap();
    let token = node.kubectl(&["create", "token", "default"]).unwrap();
    let spec = json!({"token": token.trim()});
    let object = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec});
    serde_json::to_writer(&review, &object).unwrap();
    let name = "--output=jsonpath={.spec.template.spec.serviceAccountName}";
    let name = node.kubectl(&["get", "--namespace=kube-system", "daemonset/pods-api", name]).unwrap();
    let account = format!("--as=system:serviceaccount:kube-system:{name}");
    let url = "--raw=/apis/authentication.k8s.io/v1/tokenreviews";
    let answer =
        node.kubectl(&["create", &account, url, "--filename", review.path().to_str().unwrap()]).unwrap();
    assert!(answer.contains("system:serviceaccount:default:default"), "{answer}");
}

/// Checks that the server's container may send a large list without a copy.
#[track_caller]
pub(super) fn expect_sends_without_copy(node: &TestNode) {
    let padding = format!("padding={}", "x".repeat(100_000));
    node.kubectl(&["annotate", "pods", "--namespace=kube-system", SELECTOR, &padding]).unwrap();
    let list = "exec --namespace=kube-system daemonset/pods-api -- pods-api get pods -A --output=json";
    eventually("a list without a copy", TIMEOUT, || {
        node.kubectl(&list.split(' ').collect::<Vec<_>>()).unwrap();
        let url = "http://127.0.0.1:9477/metrics";
        let metrics = succeed(node.command("/bin/busybox").unwrap().args(["wget", "-qO-", url]));
        let sent =
            metrics.lines().find_map(|line| line.strip_prefix("pods_api_sent_without_copy_bytes_total "));
        ((sent.unwrap().parse::<f64>().unwrap() > 0.0) == crate::kernel::pages::kernel_takes_pages())
            .then_some(())
    });
}

/// Checks that the server reports these parts as working.
#[track_caller]
pub(super) fn expect_checks(node: &TestNode, expected: &[&str]) {
    let url = "http://127.0.0.1:9477/readyz?verbose";
    let checks = succeed(node.command("/bin/busybox").unwrap().args(["wget", "-qO-", url]));
    for check in expected {
        assert!(checks.contains(&format!("[+]{check}")), "{check}:\n{checks}");
    }
}

pub(super) fn start_kube_proxy(node: &TestNode, name: &str) -> ChildGuard {
    // The API server has the address of this Service itself. kube-proxy would block it, because it has no
    // endpoints.
    node.kubectl(&["label", "service/kubernetes", "service.kubernetes.io/service-proxy-name=none"]).unwrap();
    let mut proxy = node.command(Clients::Twins.directory().join("kube-proxy")).unwrap();
    proxy.args([
        "--kubeconfig=/etc/kubernetes/admin.conf",
        "--proxy-mode=iptables",
        "--hostname-override",
        name,
    ]);
    // Leave the settings of the machine as they are.
    proxy.args([
        "--conntrack-max-per-core=0",
        "--conntrack-tcp-timeout-established=0",
        "--conntrack-tcp-timeout-close-wait=0",
        "--oom-score-adj=0",
    ]);
    ChildGuard(proxy.spawn().unwrap())
}
