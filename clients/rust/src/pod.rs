//! Pods as an agent gets them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Pod;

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
    /// Whether the key is an address that the pod no longer has, because it has finished or left.
    pub is_address_released: bool,
}

/// Reads the metadata of a [`Pod`]. A field that the pod lacks is empty.
pub trait PodExt: sealed::Sealed {
    /// `metadata.uid`.
    fn uid(&self) -> &str;
    /// `metadata.namespace`.
    fn namespace(&self) -> &str;
    /// `metadata.name`.
    fn name(&self) -> &str;
    /// `metadata.labels`.
    fn labels(&self) -> &BTreeMap<String, String>;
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
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        self.metadata.as_ref().map_or(&NONE, |metadata| &metadata.labels)
    }
}

/// Other crates cannot implement [`PodExt`], so it can get more methods.
mod sealed {
    pub trait Sealed {}

    impl Sealed for crate::Pod {}
}
