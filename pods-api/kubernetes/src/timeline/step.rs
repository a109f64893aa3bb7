//! One event with the state of all pods after it, and how each client sees them.

use std::cmp::Ordering;
use std::sync::Arc;

use imbl::OrdMap;
use pods_api_core::pod::{ChangeKind, Namespace, PodName, Record, Revision};
use pods_api_wire::Mask;

use super::super::served_pod::ServedPod;

/// All pods at one revision, in the order of the API server.
pub(crate) type PodsByName = OrdMap<PodKey, Arc<ServedPod>>;

/// Identifies a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodKey {
    pub namespace: Namespace,
    pub name: PodName,
}

/// One event, and the state of all pods after it.
#[derive(Debug)]
pub struct Step {
    pub revision: Revision,
    /// The pod before the event. Has the revision of the event, because clients that no longer see the pod
    /// get this state in a DELETED event.
    pub(crate) old: Option<Arc<ServedPod>>,
    pub(crate) new: Option<Arc<ServedPod>>,
    /// Pods that were added together share one map. So unless this is the newest step, the map can have pods
    /// of later revisions, which [`Step::iter`] leaves out.
    pub pods: PodsByName,
}

impl PodKey {
    pub(crate) fn of(record: &Record) -> Self {
        Self { namespace: record.namespace().clone(), name: record.name().clone() }
    }

    /// The bytes of `NAMESPACE/`.
    fn prefix(&self) -> impl Iterator<Item = u8> {
        self.namespace.as_str().bytes().chain(*b"/")
    }
}

/// The API server sorts by the text `NAMESPACE/NAME`, in which `shop-2/` comes before `shop/`.
impl Ord for PodKey {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.namespace == other.namespace {
            return self.name.cmp(&other.name);
        }
        self.prefix().cmp(other.prefix())
    }
}

impl PartialOrd for PodKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Step {
    pub(super) fn replaced_bytes(&self) -> usize {
        self.old.as_ref().map_or(0, |pod| pod.record.held_bytes())
    }

    /// Returns the event for a client that sees only selected pods and these fields: its kind, and the pod's
    /// newest state that the client sees. `None` if the client sees no difference.
    pub(crate) fn event(
        &self,
        is_selected: impl Fn(&Record) -> bool,
        visible: &Mask,
    ) -> Option<(ChangeKind, &Arc<ServedPod>)> {
        let old = self.old.as_ref().filter(|pod| is_selected(&pod.record));
        let new = self.new.as_ref().filter(|pod| is_selected(&pod.record));
        match (old, new) {
            (None, Some(new)) => Some((ChangeKind::Added, new)),
            (Some(old), Some(new)) => {
                let looks_the_same =
                    !visible.is_all() && old.record.projection(visible) == new.record.projection(visible);
                if looks_the_same { None } else { Some((ChangeKind::Modified, new)) }
            }
            (Some(old), None) => Some((ChangeKind::Deleted, old)),
            (None, None) => None,
        }
    }

    /// Iterates over the pods that exist after this step.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<ServedPod>> {
        self.pods.values().filter(|pod| pod.revision <= self.revision)
    }
}
