//! Counts the old states of namespaces and of the Node that open lists have yet to send.
//!
//! As for pods, a list needs no memory for an object while the cache has it, too. Once the cache has replaced
//! or deleted it, it counts once, for as long as any list has yet to send it.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

use super::object::ClusterObject;

/// The bytes of the outdated objects of one cache that lists have yet to send.
///
/// The control thread marks objects, and any thread can release them. The count is signed, because a list can
/// subtract an object just before the control thread adds it. No other memory depends on it.
#[derive(Debug, Clone, Default)]
pub(super) struct OutdatedObjects(Arc<AtomicIsize>);

/// An object that a list has yet to send.
#[derive(Debug)]
pub struct ListedObject {
    object: Arc<ClusterObject>,
    outdated: OutdatedObjects,
}

impl OutdatedObjects {
    pub(super) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed).max(0).cast_unsigned()
    }

    /// Records that the cache no longer has this state of an object.
    pub(super) fn mark(&self, object: &ClusterObject) {
        if object.listed.mark_outdated() {
            self.add(object);
        }
    }

    pub(super) fn list(&self, object: &Arc<ClusterObject>) -> ListedObject {
        if object.listed.add_list() {
            self.add(object);
        }
        ListedObject { object: object.clone(), outdated: self.clone() }
    }

    fn add(&self, object: &ClusterObject) {
        self.0.fetch_add(object.memory_bytes().cast_signed(), Ordering::Relaxed);
    }
}

impl ListedObject {
    /// The size of the object if it is outdated, and otherwise 0.
    pub fn outdated_bytes(&self) -> usize {
        if self.listed.is_outdated() { self.memory_bytes() } else { 0 }
    }
}

impl Deref for ListedObject {
    type Target = ClusterObject;

    fn deref(&self) -> &ClusterObject {
        &self.object
    }
}

impl Drop for ListedObject {
    fn drop(&mut self) {
        if self.listed.remove_list() {
            self.outdated.0.fetch_sub(self.memory_bytes().cast_signed(), Ordering::Relaxed);
        }
    }
}
