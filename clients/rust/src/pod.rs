//! Pods as an agent gets them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use prost::Message as _;

use crate::Pod;
use crate::entry::statuses;
use crate::k8s::io::api::core::v1;

static NONE: BTreeMap<String, String> = BTreeMap::new();

/// A pod that was found.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Match {
    /// The pod.
    pub pod: Arc<Pod>,
    /// The ID of the container, if the key identifies one. It has no scheme such as `containerd://`.
    pub container_id: Option<Arc<str>>,
    /// The name of that container. In the answer of a lookup, a very new container can lack it.
    pub container_name: Option<Arc<str>>,
    /// Whether the pod has left the node. `pod` is then its last state.
    pub is_deleted: bool,
    /// Whether the key is an address that the pod no longer has, because it has finished, lost its sandbox,
    /// or left.
    pub is_address_released: bool,
}

impl Match {
    /// Creates a match of a pod that is on the node, without a container. A test can then set the other
    /// fields.
    pub fn new(pod: impl Into<Arc<Pod>>) -> Self {
        Self {
            pod: pod.into(),
            container_id: None,
            container_name: None,
            is_deleted: false,
            is_address_released: false,
        }
    }
}

/// Reads the metadata of a [`Pod`], and converts the pod. A field that the pod lacks is empty.
pub trait PodExt: sealed::Sealed {
    /// `metadata.uid`.
    fn uid(&self) -> &str;
    /// `metadata.namespace`.
    fn namespace(&self) -> &str;
    /// `metadata.name`.
    fn name(&self) -> &str;
    /// `metadata.labels`.
    fn labels(&self) -> &BTreeMap<String, String>;
    /// `metadata.annotations`.
    fn annotations(&self) -> &BTreeMap<String, String>;

    /// The pod IPs that the pod has in this state. The status of a pod that has finished or lost its sandbox
    /// still shows the IPs that it has released. A pod on the host's network has none of its own.
    fn held_ips(&self) -> Vec<IpAddr>;

    /// The kind and the name of what runs the pod, such as `Deployment` and `web`. A pod without a
    /// controller, and a static pod, is its own workload. Needs `metadata.ownerReferences` and
    /// `metadata.labels`, which a cache adds to its mask.
    ///
    /// It asks no server, but follows the names that controllers give, also those of Argo Rollouts and
    /// OpenShift. So it takes every Job whose name ends with eight digits that could be a recent time for one
    /// of a CronJob.
    fn workload(&self) -> (&str, &str);

    /// The container with this name in the spec. Also finds init containers, which include sidecars, and
    /// ephemeral containers. An ephemeral container has a type of its own, so the result is then a copy.
    fn container_spec(&self, name: &str) -> Option<Cow<'_, v1::Container>>;

    /// Like [`container_spec`](Self::container_spec), for the status of the container. The status describes
    /// the newest run, so its ID and its image need not be those of the run that has written a log.
    fn container_status(&self, name: &str) -> Option<&v1::ContainerStatus>;

    /// Converts the pod to the JSON of the Kubernetes API. Needs the feature `json`.
    ///
    /// [`serde_json::from_value`] turns the result into the `Pod` of any version of k8s-openapi.
    #[cfg(feature = "json")]
    fn to_json(&self) -> serde_json::Value;

    /// Converts the pod to the type that kube-rs uses. Needs the feature `k8s-openapi`.
    ///
    /// This copies the whole pod, so convert it once for each change, and not for each packet or line of a
    /// log.
    ///
    /// # Errors
    ///
    /// The pod has a value that k8s-openapi rejects, such as a time after the year 9999.
    #[cfg(feature = "k8s-openapi")]
    fn to_openapi(&self) -> Result<k8s_openapi::api::core::v1::Pod, serde_json::Error> {
        serde_json::from_value(self.to_json())
    }
}

impl PodExt for Pod {
    fn uid(&self) -> &str {
        self.metadata.as_ref().map_or("", |metadata| metadata.uid())
    }

    fn namespace(&self) -> &str {
        self.metadata.as_ref().map_or("", |metadata| metadata.namespace())
    }

    fn name(&self) -> &str {
        self.metadata.as_ref().map_or("", |metadata| metadata.name())
    }

    fn labels(&self) -> &BTreeMap<String, String> {
        self.metadata.as_ref().map_or(&NONE, |metadata| &metadata.labels)
    }

    fn annotations(&self) -> &BTreeMap<String, String> {
        self.metadata.as_ref().map_or(&NONE, |metadata| &metadata.annotations)
    }

    fn held_ips(&self) -> Vec<IpAddr> {
        crate::addresses::held(self).collect()
    }

    fn workload(&self) -> (&str, &str) {
        let mut owners = self.metadata.iter().flat_map(|metadata| &metadata.owner_references);
        let Some(owner) = owners.find(|owner| owner.controller() && owner.kind() != "Node") else {
            return ("Pod", self.name());
        };
        let has_label = |key, value| self.labels().get(key).is_some_and(|actual| actual == value);
        match (owner.kind(), owner.name().rsplit_once('-')) {
            ("ReplicaSet", Some((name, hash))) if has_label("pod-template-hash", hash) => {
                ("Deployment", name)
            }
            ("ReplicaSet", Some((name, hash))) if has_label("rollouts-pod-template-hash", hash) => {
                ("Rollout", name)
            }
            ("ReplicationController", Some((name, _))) if has_label("deploymentconfig", name) => {
                ("DeploymentConfig", name)
            }
            // The time is in minutes since 1970. A date such as 20261231 is lower.
            ("Job", Some((name, time))) if matches!(time.parse(), Ok(26_000_000..100_000_000)) => {
                ("CronJob", name)
            }
            (kind, _) => (kind, owner.name()),
        }
    }

    fn container_spec(&self, name: &str) -> Option<Cow<'_, v1::Container>> {
        if let Some(container) = lasting_container(self, name) {
            return Some(Cow::Borrowed(container));
        }
        // Kubernetes gives both types the same fields and numbers.
        let encoded = ephemeral_container(self, name)?.encode_to_vec();
        v1::Container::decode(&*encoded).ok().map(Cow::Owned)
    }

    fn container_status(&self, name: &str) -> Option<&v1::ContainerStatus> {
        statuses(self).find(|status| status.name() == name)
    }

    #[cfg(feature = "json")]
    fn to_json(&self) -> serde_json::Value {
        crate::json::pod_to_json(self)
    }
}

/// The image that the spec has for the container with this name.
pub(crate) fn image_in_spec<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    match lasting_container(pod, name) {
        Some(container) => container.image.as_deref(),
        None => ephemeral_container(pod, name)?.image.as_deref(),
    }
}

fn lasting_container<'a>(pod: &'a Pod, name: &str) -> Option<&'a v1::Container> {
    let spec = pod.spec.as_ref()?;
    spec.containers.iter().chain(&spec.init_containers).find(|it| it.name.as_deref() == Some(name))
}

fn ephemeral_container<'a>(pod: &'a Pod, name: &str) -> Option<&'a v1::EphemeralContainerCommon> {
    let containers = pod.spec.as_ref()?.ephemeral_containers.iter();
    containers.flat_map(|it| &it.ephemeral_container_common).find(|it| it.name.as_deref() == Some(name))
}

/// Other crates cannot implement [`PodExt`], so it can get more methods.
mod sealed {
    pub trait Sealed {}

    impl Sealed for crate::Pod {}
}
