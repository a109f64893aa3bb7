//! The fields of CRI's lists that this server reads.
//!
//! The generated types would also allocate the annotations and names of all containers for each list.

use std::collections::BTreeMap;

use pods_api_core::pod::PodUid;
use prost::Message;

use super::convert::pod_uid;
use super::{ContainerEntry, ListedPod};

/// A `ListPodSandboxResponse`.
#[derive(Message)]
pub(super) struct SandboxList {
    #[prost(message, repeated, tag = "1")]
    items: Vec<ListedSandbox>,
}

/// A `ListContainersResponse`.
#[derive(Message)]
pub(super) struct ContainerList {
    #[prost(message, repeated, tag = "1")]
    items: Vec<ListedContainer>,
}

#[derive(Message)]
struct ListedSandbox {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(int32, tag = "3")]
    state: i32,
    #[prost(btree_map = "string, string", tag = "5")]
    labels: BTreeMap<String, String>,
}

#[derive(Message)]
struct ListedContainer {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    pod_sandbox_id: String,
    #[prost(message, optional, tag = "4")]
    image: Option<ListedImage>,
    #[prost(int32, tag = "6")]
    state: i32,
    #[prost(btree_map = "string, string", tag = "8")]
    labels: BTreeMap<String, String>,
}

/// An `ImageSpec`.
#[derive(Message)]
struct ListedImage {
    #[prost(string, tag = "18")]
    user_specified_image: String,
}

/// Groups sandboxes and containers by pod. Skips those without a pod UID: another client of the runtime
/// created them.
///
/// The lists are freed only afterwards. Otherwise the IDs would fill their gaps, and keep all their pages in
/// memory.
pub(super) fn by_pod(sandboxes: &SandboxList, containers: &ContainerList) -> BTreeMap<PodUid, ListedPod> {
    let mut pods = BTreeMap::<PodUid, ListedPod>::new();
    for sandbox in &sandboxes.items {
        let Some(uid) = pod_uid(&sandbox.labels) else { continue };
        pods.entry(uid).or_default().sandboxes.insert(sandbox.id.as_str().into(), sandbox.state);
    }
    for container in &containers.items {
        let Some(uid) = pod_uid(&container.labels) else { continue };
        let image = container.image.as_ref().map(|image| image.user_specified_image.as_str());
        let entry = ContainerEntry {
            sandbox: container.pod_sandbox_id.as_str().into(),
            state: container.state,
            spec_image: image.filter(|image| !image.is_empty()).map(Into::into),
        };
        pods.entry(uid).or_default().containers.insert(container.id.as_str().into(), entry);
    }
    pods
}
