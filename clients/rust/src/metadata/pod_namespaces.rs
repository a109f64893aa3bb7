//! The namespace of each pod, by the pod's UID, because a name is no identity. No I/O and no locks.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::ObjectMetadata;
use crate::entry::Entry;
use crate::kubelet::{has_uid_of_static_pod, is_static};

/// The pods of a cache by their UIDs, with the deleted ones.
pub(crate) type CachedPods = BTreeMap<String, Arc<Entry>>;

#[derive(Debug, Default)]
pub(crate) struct PodNamespaces {
    pods: HashMap<Box<str>, PodNamespace>,
    namespaces: SharedNamespaces,
}

/// What the server has said about the namespace of a pod.
#[derive(Debug, Clone, Copy)]
pub(super) enum Told<'a> {
    Nothing,
    Unknown,
    Namespace(&'a Arc<ObjectMetadata>),
}

/// It stays as long as the server or the cache has its pod. Either can have it first, and last.
#[derive(Debug, Default)]
struct PodNamespace {
    /// `None` if no server has known it.
    slot: Option<Slot>,
    /// Whether the server has taken it back.
    is_withdrawn: bool,
    is_at_server: bool,
}

/// Has the state of a namespace once for all its pods, so that a change need not visit them.
#[derive(Debug, Default)]
struct SharedNamespaces {
    /// By the name and the UID.
    slots: HashMap<(String, String), Slot>,
    /// The state of each namespace, and the number of its pods. `None` in a free slot.
    states: Vec<Option<(Arc<ObjectMetadata>, usize)>>,
    free: Vec<Slot>,
}

/// An index of [`SharedNamespaces::states`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Slot(usize);

impl PodNamespaces {
    pub(super) fn get(&self, pod: &str) -> Told<'_> {
        let Some(own) = self.pods.get(pod) else { return Told::Nothing };
        match own.slot.and_then(|slot| self.namespaces.states[slot.0].as_ref()) {
            Some((namespace, _)) if !own.is_withdrawn => Told::Namespace(namespace),
            _ => Told::Unknown,
        }
    }

    /// Notes what the server has said about a pod. Returns whether the pod has got a namespace by that.
    pub(crate) fn tell(&mut self, pod: &str, told: Option<&Arc<ObjectMetadata>>, pods: &CachedPods) -> bool {
        let own = self.pods.entry(pod.into()).or_default();
        let was_at_server = std::mem::replace(&mut own.is_at_server, true);
        let Some(told) = told else {
            // A server that has restarted can know less than the one before it.
            own.is_withdrawn |= was_at_server;
            return false;
        };
        if own.slot.is_some() && own.slot == self.namespaces.find(told) {
            return std::mem::take(&mut own.is_withdrawn);
        }
        let can_move = has_uid_of_static_pod(pod) || pods.get(pod).is_some_and(|entry| is_static(&entry.pod));
        if own.slot.is_some() && !can_move {
            return false;
        }

        self.namespaces.leave(own.slot);
        own.slot = Some(self.namespaces.join(told));
        own.is_withdrawn = false;
        true
    }

    /// Gives the pods of a namespace its new state.
    pub(crate) fn update(&mut self, namespace: &Arc<ObjectMetadata>) {
        if let Some(slot) = self.namespaces.find(namespace)
            && let Some((state, _)) = &mut self.namespaces.states[slot.0]
        {
            *state = namespace.clone();
        }
    }

    /// Notes that the server no longer has a pod.
    pub(crate) fn forget(&mut self, pod: &str, pods: &CachedPods) {
        if !pods.contains_key(pod) {
            self.remove(pod);
        } else if let Some(own) = self.pods.get_mut(pod) {
            own.is_at_server = false;
        }
    }

    /// Like [`PodNamespaces::forget`], for all pods.
    pub(super) fn forget_all(&mut self, pods: &CachedPods) {
        let told: Vec<_> = self.pods.keys().cloned().collect();
        for pod in told {
            self.forget(&pod, pods);
        }
    }

    /// Notes that the cache no longer has a pod.
    pub(crate) fn note_eviction(&mut self, pod: &str) {
        if self.pods.get(pod).is_some_and(|own| !own.is_at_server) {
            self.remove(pod);
        }
    }

    fn remove(&mut self, pod: &str) {
        if let Some(own) = self.pods.remove(pod) {
            self.namespaces.leave(own.slot);
        }
    }
}

impl SharedNamespaces {
    fn find(&self, namespace: &ObjectMetadata) -> Option<Slot> {
        self.slots.get(&key(namespace)).copied()
    }

    /// Counts one more pod in a namespace.
    fn join(&mut self, namespace: &Arc<ObjectMetadata>) -> Slot {
        let slot = *self.slots.entry(key(namespace)).or_insert_with(|| {
            self.free.pop().unwrap_or_else(|| {
                self.states.push(None);
                Slot(self.states.len() - 1)
            })
        });
        let (_, pods) = self.states[slot.0].get_or_insert_with(|| (namespace.clone(), 0));
        *pods += 1;
        slot
    }

    fn leave(&mut self, slot: Option<Slot>) {
        let Some(slot) = slot else { return };
        let Some((namespace, pods)) = &mut self.states[slot.0] else { return };
        *pods -= 1;
        if *pods == 0 {
            self.slots.remove(&key(namespace));
            self.states[slot.0] = None;
            self.free.push(slot);
        }
    }
}

fn key(namespace: &ObjectMetadata) -> (String, String) {
    (namespace.name.clone(), namespace.uid.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_is_dropped_with_its_last_pod_and_its_slot_is_used_again() {
        let (mut told, pods) = (PodNamespaces::default(), CachedPods::new());
        for uid in ["1", "2", "3"] {
            let namespace = Arc::new(ObjectMetadata { uid: uid.into(), ..Default::default() });
            assert!(told.tell("a", Some(&namespace), &pods) && told.tell("b", Some(&namespace), &pods));
            told.forget("a", &pods);
            assert!(matches!(told.get("b"), Told::Namespace(own) if own.uid == uid));
            told.forget_all(&pods);
            assert_eq!(Arc::strong_count(&namespace), 1);
        }
        assert_eq!((told.namespaces.slots.len(), told.namespaces.states.len()), (0, 1));
    }
}
