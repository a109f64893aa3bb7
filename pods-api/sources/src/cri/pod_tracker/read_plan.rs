//! What the next read of a pod asks for.
//!
//! For every list, also one with a filter, the runtime goes through all its containers. So a read only asks
//! for the statuses of the IDs that are known. Lookups and events keep them current between two lists.
//!
//! Ready sandboxes and ended containers hardly change. A read for an event keeps those that the event does
//! not name. It asks for all other containers, so that their states belong to one moment. If one of these has
//! ended, it asks for the sandboxes, too.

use std::collections::BTreeSet;
use std::time::Instant;

use pods_api_core::pod::ContainerId;
use pods_api_core::pod::status::{RunState, RuntimePod};

use crate::cri::client::{KnownPod, ListedPod};

/// What may have changed since the last read of a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChangedPart {
    Anything,
    /// The limits or the image of a running container. For each read of a sandbox, cri-dockerd would start a
    /// process.
    Settings,
    /// One container or sandbox.
    Id(ContainerId),
}

#[derive(Debug, Default)]
pub(super) struct ReadPlan {
    pub(super) ids: ListedPod,
    /// When the last list with all IDs of the pod was requested.
    listed_at: Option<Instant>,
    /// When an ID was last added or removed without a list.
    edited_at: Option<Instant>,
    /// Whether `ids` may be incomplete, so that the next read lists the pod first.
    pub(super) needs_list: bool,
    pub(super) changed: BTreeSet<ChangedPart>,
}

impl ReadPlan {
    /// Compares the known IDs of the pod's containers and sandboxes with `ids`, from a list that was
    /// requested at `requested_at`. Takes the IDs of the list if it is the newest information.
    ///
    /// Returns whether the list differs from what was known. Ignores the list, and returns `false`, if it is
    /// not newer than the last one.
    pub(super) fn apply_list(&mut self, ids: &ListedPod, requested_at: Instant) -> bool {
        let is_outdated = self.listed_at.is_some_and(|listed_at| listed_at >= requested_at);
        if is_outdated {
            return false;
        }

        let differs = self.ids != *ids;

        // Suppose that a lookup has added an ID after the list was requested. The list may lack that ID, and
        // the known IDs may lack a change that the list shows. Only another list can settle a difference.
        let is_edited_since = self.is_newer_than(requested_at);
        if is_edited_since {
            if differs {
                self.needs_list = true;
            }
            return differs;
        }

        self.listed_at = Some(requested_at);
        if differs {
            self.ids.clone_from(ids);
        }
        differs
    }

    /// Whether the IDs were listed or edited after this time.
    pub(super) fn is_newer_than(&self, requested_at: Instant) -> bool {
        self.listed_at.max(self.edited_at) > Some(requested_at)
    }

    /// Adds what a lookup has found. `last_list` is when the last full list was requested.
    pub(super) fn add(&mut self, found: ListedPod, last_list: Option<Instant>, now: Instant) {
        self.ids.sandboxes.extend(found.sandboxes);
        let has_unknown_sandbox =
            found.containers.values().any(|entry| !self.ids.sandboxes.contains_key(&entry.sandbox));
        if has_unknown_sandbox {
            self.needs_list = true;
        }
        self.ids.containers.extend(found.containers);

        // A pod that no list has shown had no IDs at the time of the last full list.
        if self.listed_at.is_none() {
            self.listed_at = last_list;
        }
        self.edited_at = Some(now);
    }

    pub(super) fn remove(&mut self, id: &ContainerId, now: Instant) {
        self.ids.sandboxes.remove(id.as_str());
        self.ids.containers.remove(id);
        self.edited_at = Some(now);
    }

    /// Decides what a read of the pod asks the runtime for, and resets the plan for the next read. `last` is
    /// the result of the previous read.
    ///
    /// Returns the IDs of the pod's containers and sandboxes, with the statuses that are reused from `last`.
    /// The read asks for all other statuses. Returns `None` if the IDs may be incomplete or have never been
    /// listed, so that the read has to list them first.
    pub(super) fn begin(&mut self, last: Option<&RuntimePod>) -> Option<KnownPod> {
        let needs_list = std::mem::take(&mut self.needs_list);
        let changed = std::mem::take(&mut self.changed);
        if needs_list {
            return None;
        }
        let listed_at = self.listed_at?;
        let mut known = KnownPod::new(self.ids.clone(), listed_at);

        let Some(last) = last else { return Some(known) };
        if changed.contains(&ChangedPart::Anything) {
            return Some(known);
        }

        // A status can be reused only if the pod still has its ID, and no change was reported for that ID.
        let is_reusable = |id: ContainerId| self.ids.contains(&id) && !changed.contains(&ChangedPart::Id(id));

        // Of the containers, only those that have exited are reused.
        let exited = last.containers().iter().filter(|container| container.state == RunState::Exited);
        known.containers.extend(exited.filter(|container| is_reusable(container.id.clone())).cloned());

        // A sandbox can become ready, and get its pod IP, without an event. So it is read until both have
        // happened.
        let ready = last.sandboxes().iter().filter(|sandbox| sandbox.is_ready && !sandbox.lacks_ips());
        known.sandboxes.extend(ready.filter(|sandbox| is_reusable(sandbox.id.as_str().into())).cloned());
        Some(known)
    }
}
