//! The promises of the releases: what they have stored still opens, and what they have offered still exists.
//!
//! In `cargo xtask upgrade`, each release has itself written its directory in `tests/release`, and added its
//! lines to the list `offered.txt`. Do not edit the files. Their keys and tokens belong to test nodes that no
//! longer exist.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use k8s_openapi::api::core::v1::Pod;
use kube_client::config::{KubeConfigOptions, Kubeconfig};
use kube_client::core::params::ListParams;
use kube_client::{Api, Client, Config};
use serde_json::Value;

use crate::harness::{BINARY, TIMEOUT, eventually};
use crate::support::release::agent::answers;
use crate::support::release::{address, offered, recorded, start, start_with_state_of_boot};
use crate::support::runtime::node::executor;

/// The directory of each release.
fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(recorded("")).unwrap().map(|entry| entry.unwrap().path());
    let releases: Vec<_> = entries.filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty());
    releases
}

fn version_of(release: &Path) -> Vec<u32> {
    let version = fs::read_to_string(release.join("version")).unwrap();
    version.trim().split('.').map(|number| number.parse().unwrap()).collect()
}

/// Lists the pods of the namespace `default` at `server`, and trusts only the authority that the release has
/// put into its kubeconfig. Without `token`, uses the one that is there, too.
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
fn containers_that_a_release_saved_in_an_earlier_boot_have_ended() {
    let mut releases = releases();
    releases.retain(|release| release.join("state/pods.boot").exists());
    assert!(!releases.is_empty());
    for release in releases {
        let (_server, files) = start_with_state_of_boot(BINARY.as_ref(), &release, "earlier");
        let (_, pods) = list_over_tls(&release, &address(&files), None);
        assert_eq!(pods.len(), 3);
        for status in pods.into_iter().flat_map(|pod| pod.status.unwrap().container_statuses.unwrap()) {
            assert_eq!(status.state.unwrap().running, None, "{release:?}");
        }
    }
}

#[test]
fn everything_that_a_release_offered_still_exists() {
    let released = fs::read_to_string(recorded(offered::FILE)).unwrap();
    let last = releases().into_iter().max_by_key(|release| version_of(release)).unwrap();
    let current = offered::by(BINARY.as_ref(), &last);
    let missing: Vec<_> = released.lines().filter(|line| !current.contains(*line)).collect();
    assert!(missing.is_empty(), "programs that were written for a release can depend on: {missing:#?}");
    for kind in ["command ", "flag ", "variable ", "metric ", "route ", "method ", "field ", "value "] {
        assert!(released.lines().filter(|line| line.starts_with(kind)).count() > 5, "too few of {kind}");
    }
}

#[test]
fn agent_gets_the_answers_of_the_release_without_an_api_server() {
    let mut releases = releases();
    // The first release cannot move agents.
    releases.retain(|release| !release.ends_with("90467359"));
    assert!(!releases.is_empty());
    for release in releases {
        let (server, files) = start(BINARY.as_ref(), &release);
        let [token, expected] =
            ["agent.token", "agent.json"].map(|name| fs::read_to_string(release.join(name)).unwrap());
        let answers = eventually("the saved answers", TIMEOUT, || {
            answers(Command::new("curl"), &address(&files), &release.join("state"), &token)
        });
        assert_eq!(answers, serde_json::from_str::<Value>(&expected).unwrap(), "{release:?}");
        assert!(!server.log().contains("unusable"));
    }
}
