//! The newest state of each pod that changed while a slow watch could not send its events.
//!
//! However long the client does not read, this contains only pods that the client knows or that are on this
//! node. Only the worker that owns the watch accesses it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::message::EventMessage;
use super::view::View;
use crate::pod::{ChangeKind, PodChange, PodUid, Record};

/// Changed pods, numbered in the order of their first change.
#[derive(Debug, Default)]
pub(super) struct CoalescedPods {
    numbers: HashMap<PodUid, u64>,
    pods: BTreeMap<u64, CoalescedPod>,
    next_number: u64,
}

/// The difference between the pod that the client knows and the current one.
#[derive(Debug)]
pub(super) struct CoalescedPod {
    /// The state that the client received last. `None` if the client does not know the pod.
    known: Option<Arc<Record>>,
    /// The newest change.
    latest: Arc<PodChange>,
    /// Whether the client sees the pod after the newest change.
    is_visible: bool,
}

impl CoalescedPods {
    /// Adds the next change, which is an event of this `kind` for the client.
    pub(super) fn add(&mut self, change: &Arc<PodChange>, kind: ChangeKind) {
        let uid = change.record().uid();
        let is_visible = kind != ChangeKind::Deleted;
        if let Some(number) = self.numbers.get(uid) {
            let pod = self.pods.get_mut(number).expect("every number has a pod");
            if pod.known.is_none() && !is_visible {
                // The client never received this pod, so it needs no DELETED event.
                self.pods.remove(number);
                self.numbers.remove(uid);
                return;
            }
            pod.latest = change.clone();
            pod.is_visible = is_visible;
            return;
        }

        // This is the first change of the pod that the client has not received.
        let known = if kind == ChangeKind::Added { None } else { change.old_state().cloned() };
        self.numbers.insert(uid.clone(), self.next_number);
        self.pods.insert(self.next_number, CoalescedPod { known, latest: change.clone(), is_visible });
        self.next_number += 1;
    }

    /// Removes the pod that changed first.
    ///
    /// If a pod is replaced by a new one with the same name, the client receives DELETED before ADDED,
    /// because the old pod changes before the new one exists.
    pub(super) fn pop(&mut self) -> Option<CoalescedPod> {
        let (_, pod) = self.pods.pop_first()?;
        self.numbers.remove(pod.latest.record().uid());
        Some(pod)
    }

    pub(super) fn len(&self) -> usize {
        self.pods.len()
    }
}

impl CoalescedPod {
    /// Returns the message that updates the client to the newest state of the pod. `None` if the client knows
    /// it.
    ///
    /// The message has no revision, because the client may not have received earlier changes of other pods.
    pub(super) fn message(&self, view: &View) -> Option<EventMessage> {
        let kind = match &self.known {
            None => ChangeKind::Added,
            Some(_) if !self.is_visible => ChangeKind::Deleted,
            Some(known) if view.is_same(known, self.latest.record()) => return None,
            Some(_) => ChangeKind::Modified,
        };
        Some(view.message(kind, &self.latest, None))
    }
}
