//! The promises of the releases: what they have stored still opens, and what they have offered still exists.
//!
//! Each release has itself written its directory in `tests/release`, in `cargo xtask upgrade`. Do not edit the files.
//! Their keys and tokens belong to test nodes that no longer exist.

pub(crate) mod agent;
pub(crate) mod offered;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use k8s_openapi::api::core::v1::Pod;
use kube_client::config::{KubeConfigOptions, Kubeconfig};
use kube_client::core::params::ListParams;
use kube_client::{Api, Client, Config};
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{BINARY, Server, Setup, root, succeed};
use crate::runtime::node::executor;

/// A file or directory below `tests/release`.
pub(crate) fn recorded(name: &str) -> PathBuf {
    root().join("pods-api/tests/release").join(name)
}

/// The directory of each release.
fn releases() -> Vec<PathBuf> {
    let releases: Vec<_> = fs::read_dir(recorded("")).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!releases.is_empty());
    releases
}

/// The URL of the server that [`start`] has started with these files.
fn address(files: &TempDir) -> String {
    let config = Kubeconfig::read_from(files.path().join("state/kubeconfig")).unwrap();
    config.clusters[0].cluster.as_ref().unwrap().server.clone().unwrap()
}

/// Starts a program with every source and socket, and a copy of the release's state directory. No source answers.
fn start(program: &Path, release: &Path) -> (Server, TempDir) {
    let files = tempfile::tempdir().unwrap();
    let path = |name: &str| files.path().join(name).display().to_string();
    succeed(Command::new("cp").arg("-r").arg(release.join("state")).arg(path("state")));
    // Nothing listens on port 1.
    let kubeconfig = "{apiVersion: v1, kind: Config, current-context: c,
        contexts: [{name: c, context: {cluster: c, user: u}}],
        clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}], users: [{name: u, user: {token: t}}]}";
    fs::write(path("kubeconfig"), kubeconfig).unwrap();
    let setup = Setup::new().kubernetes().without_rate_limit().arguments(&[
        "--sources=apiserver,upstream,manifest,cri",
        "--require=apiserver,manifest",
        "--kubernetes-listen=127.0.0.1:0",
        &format!("--allow=uid={}", rustix::process::geteuid().as_raw()),
        "--allow=namespace=default",
        &format!("--state-dir={}", path("state")),
        &format!("--kubeconfig={}", path("kubeconfig")),
        &format!("--kubelet-socket={}", path("kubelet/pods-api.sock")),
        &format!("--cri-socket={}", path("cri.sock")),
    ]);
    // The first argument of the script is the program under test.
    let server = setup.within(&["sh", "-c", "shift; exec \"$0\" \"$@\"", program.to_str().unwrap()]).start();
    (server, files)
}

/// Lists the pods of the namespace `default` at `server`, and trusts only the authority that the release has put into its
/// kubeconfig. Without `token`, uses the one that is there, too.
fn list_over_tls(release: &Path, server: &str, token: Option<&str>) -> (u64, Vec<Pod>) {
    let mut config = Kubeconfig::read_from(release.join("state/kubeconfig")).unwrap();
    config.clusters[0].cluster.as_mut().unwrap().server = Some(server.to_owned());
    if let Some(token) = token {
        config.auth_infos[0].auth_info.as_mut().unwrap().token = Some(token.trim().into());
    }
    executor().block_on(async {
        let config = Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await.unwrap();
        let pods = Api::<Pod>::namespaced(Client::try_from(config).unwrap(), "default");
        let list = pods.list(&ListParams::default()).await.unwrap();
        (list.metadata.resource_version.unwrap().parse().unwrap(), list.items)
    })
}

#[test]
fn state_of_each_release_opens_without_an_api_server() {
    releases().iter().for_each(|release| expect_pods_and_tokens(release));
}

fn expect_pods_and_tokens(release: &Path) {
    let (server, files) = start(BINARY.as_ref(), release);
    let list: Value = serde_json::from_slice(&fs::read(release.join("pods.json")).unwrap()).unwrap();
    let without_versions = |mut pods: Vec<Pod>| {
        pods.iter_mut().for_each(|pod| pod.metadata.resource_version = None);
        pods
    };
    let expected = without_versions(serde_json::from_value(list["items"].clone()).unwrap());
    assert_eq!(expected.len(), 3);
    // The release has run with revisions far ahead of the clock, so only its mark can make these higher.
    let last: u64 = list["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();

    // The API server has reviewed the first token. The saved keys verify the second.
    let tokens =
        ["reviewed.token", "signed.token"].map(|name| fs::read_to_string(release.join(name)).unwrap());
    for token in [None, Some(&*tokens[0]), Some(&*tokens[1])] {
        let (revision, pods) = list_over_tls(release, &address(&files), token);
        assert!(revision > last, "{revision} after {last}");
        assert_eq!(without_versions(pods), expected);
    }
    assert!(!server.log().contains("unusable"));
}

#[test]
fn everything_that_a_release_offered_still_exists() {
    releases().iter().for_each(|release| expect_offered(release));
}

fn expect_offered(release: &Path) {
    let released = fs::read_to_string(release.join("offered.txt")).unwrap();
    let current = offered::by(BINARY.as_ref(), release);
    let missing: Vec<_> = released.lines().filter(|line| !current.contains(*line)).collect();
    assert!(missing.is_empty(), "programs that were written for {release:?} can depend on: {missing:#?}");
    for kind in ["command ", "flag ", "variable ", "metric ", "route ", "method ", "field ", "value "] {
        assert!(released.lines().filter(|line| line.starts_with(kind)).count() > 5, "too few of {kind}");
    }
}
