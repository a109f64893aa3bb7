//! Lets the Kubernetes API read the Node or the namespaces that the watches of metadata read.

use std::sync::Arc;

use pods_api_proto::podsapi::v1::KindStatus;

use super::status;
use crate::objects::{ClusterObjects, ObjectCache, ObjectKind};
use crate::pod::NodeName;
use crate::watch::Hub;

/// A kind that a client reads.
#[derive(Debug)]
pub struct WantedKind {
    /// Set while the client counts as an open watch.
    counted_in: Option<Hub>,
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
        source.objects.get(kind).start(&source.node);
        Ok(Self { counted_in: None, objects: source.objects.clone(), kind, node: source.node.clone() })
    }

    /// Like [`WantedKind::new`], for a list or a watch. Until the result is dropped, and for a while afterwards,
    /// `doctor` reports the problems of the kind.
    ///
    /// A get does not count, because kubectl asks for the namespace of each pod that it does not find.
    ///
    /// # Errors
    /// As for [`WantedKind::new`].
    pub fn followed(hub: &Hub, kind: ObjectKind) -> Result<Self, String> {
        let mut wanted = Self::new(hub, kind)?;
        hub.metadata().add_watch(kind);
        wanted.counted_in = Some(hub.clone());
        Ok(wanted)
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
        if let Some(hub) = &self.counted_in {
            hub.metadata().remove_watch(self.kind);
        }
    }
}
