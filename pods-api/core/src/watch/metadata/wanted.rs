//! Lets the Kubernetes API read the Node or the namespaces that the watches of metadata read.

use std::sync::Arc;

use pods_api_proto::podsapi::v1::KindStatus;

use super::status;
use crate::objects::{ClusterObjects, ObjectCache, ObjectKind};
use crate::pod::NodeName;
use crate::watch::Hub;

/// A kind that a client reads. Until this is dropped, `doctor` reports its problems as for an open watch.
#[derive(Debug)]
pub struct WantedKind {
    hub: Hub,
    objects: Arc<ClusterObjects>,
    kind: ObjectKind,
    /// The name of the own Node.
    pub node: NodeName,
}

impl WantedKind {
    /// Starts the cache of a kind if this is its first client.
    ///
    /// # Errors
    /// The API server is no source. The text says what to do.
    pub fn new(hub: &Hub, kind: ObjectKind) -> Result<Self, String> {
        let Some(source) = hub.metadata().source.get() else {
            return Err(status::without_api_server().reason);
        };
        hub.metadata().add_watch(kind);
        Ok(Self { hub: hub.clone(), objects: source.objects.clone(), kind, node: source.node.clone() })
    }

    pub fn cache(&self) -> &ObjectCache {
        self.objects.get(self.kind)
    }

    /// Says whether the objects are known. `has_details` is whether the reason may have the error of an attempt.
    pub fn status(&self, has_details: bool) -> KindStatus {
        status::of(&self.cache().borrow(), false, has_details)
    }
}

impl Drop for WantedKind {
    fn drop(&mut self) {
        self.hub.metadata().remove_watch(self.kind);
    }
}
