//! The Rust library converts its pods to those of kube-rs.

use std::process::Stdio;
use std::time::Instant;

use k8s_openapi::api::core::v1::Pod;
use kube_client::core::ObjectList;
use pods_api_client::{Cache, Options, PodExt as _};
use pods_api_wire::testing::{Choices, encode, pod_json};
use prost::Message as _;
use serde_json::json;
use tokio::runtime::Handle;

use crate::cluster::served::{SOCKET, ServedNode, TIMEOUT};
use crate::harness::eventually;

/// Compares all pods of a node, which must be at rest, with the answer of the API server as kube-rs decodes
/// it.
pub(super) fn check_converted_pods(served: &ServedNode) {
    let pods = Cache::start(Options::default().socket(served.node.path(SOCKET)));
    Handle::current().block_on(pods.wait_for_sync(TIMEOUT)).unwrap();
    let start = Instant::now();
    eventually("the converted pods to equal those of the API server", TIMEOUT, || {
        let listed: ObjectList<Pod> =
            serde_json::from_str(&served.kubectl(&["get", "--raw=/api/v1/pods"])).unwrap();
        assert!(listed.items.len() >= 5, "{listed:?}");
        let are_equal = listed.into_iter().all(|expected| {
            let found = pods.by_uid(expected.metadata.uid.as_ref().unwrap()).unwrap();
            let [ours, expected] = [found.pod.to_openapi().unwrap(), expected].map(without_differences);
            // The API server gets a status later.
            assert!(
                ours == expected || start.elapsed() < TIMEOUT / 2,
                "{}\n{}",
                json!(ours),
                json!(expected)
            );
            ours == expected
        });
        are_equal.then_some(())
    });
}

/// An update with a pod of a cache must not overwrite what has changed at the API server.
pub(super) fn check_update_is_rejected(served: &ServedNode) {
    let pods = Cache::start(Options::default().socket(served.node.path(SOCKET)));
    Handle::current().block_on(pods.wait_for_sync(TIMEOUT)).unwrap();
    let pod = pods.by_name("default", "web").unwrap().pod.to_json();
    let mut update = served.command("kubectl");
    update.args(["replace", "--raw=/api/v1/namespaces/default/pods/web", "--filename=-"]);
    let mut update = update.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    serde_json::to_writer(update.stdin.take().unwrap(), &pod).unwrap();
    let output = update.wait_with_output().unwrap();
    let reason = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && reason.contains("pods-api-"), "{reason}");
}

/// Removes the differences that docs/concepts/pod-status.md lists.
fn without_differences(mut pod: Pod) -> Pod {
    (pod.metadata.resource_version, pod.metadata.managed_fields) = (None, None);
    for key in ["kubernetes.io/config.seen", "kubernetes.io/config.source"] {
        pod.metadata.annotations.get_or_insert_default().remove(key);
    }
    for condition in pod.status.iter_mut().flat_map(|status| &mut status.conditions).flatten() {
        condition.last_transition_time = None;
    }
    pod
}

#[test]
fn generated_pods_are_converted_to_the_json_that_they_were_made_of() {
    for seed in 0..200 {
        let mut choices = [0; 4096];
        fastrand::Rng::with_seed(seed).fill(&mut choices);
        let expected = pod_json(&mut Choices::new(&choices));
        let pod = pods_api_client::Pod::decode(encode(&expected)).unwrap();
        assert_eq!(pod.to_json(), expected, "seed {seed}");
        pod.to_openapi().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn time_out_of_range_is_an_error() {
    for seconds in [i64::MIN, i64::MAX] {
        let mut pod = pods_api_client::Pod::default();
        pod.status.get_or_insert_default().start_time.get_or_insert_default().seconds = Some(seconds);
        assert!(pod.to_openapi().is_err(), "{}", pod.to_json());
    }
}
