//! Shows static pods to agents as the API server shows their mirrors.
//!
//! The kubelet also runs a static pod whose namespace does not exist. It gets no mirror, and agents rely on
//! each pod having its namespace. So a static pod is *withheld* while the API server has no pod of this node
//! in its namespace.
//!
//! The timeline has no step for the moment at which that changes. Each watch sends the event itself, as a
//! *correction*.
//!
//! The server invents no namespace for such a pod, because it may have no right to read namespaces, and then
//! forwards their lists.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};

use pods_api_core::pod::{ChangeKind, ClusterFacts, Namespace, NodeUid, PodUid, Record, Revision};
use pods_api_core::state::saved_file::SavedFile;
use pods_api_process::lock;
use serde::{Deserialize, Serialize};
use tokio::sync::watch::Receiver;

use super::timeline::{Step, Steps};

/// The API server refuses to delete these.
const PERMANENT_NAMESPACES: [&str; 3] = ["default", "kube-public", "kube-system"];

pub(super) type WithheldPods = BTreeSet<PodUid>;

/// What the server knows about the mirrors.
pub struct Mirrors {
    facts: Receiver<ClusterFacts>,
    /// Only the thread `http` locks it.
    shown: Mutex<ShownMirrors>,
    file: SavedFile,
}

/// What agents have got last. It holds while there are no facts, after a start in an outage.
#[derive(Clone, Default, Serialize, Deserialize)]
struct ShownMirrors {
    node_uid: String,
    /// The namespaces whose static pods are withheld.
    missing: BTreeSet<String>,
    /// For each namespace that agents have asked about, the newest revision at the time when the answer last
    /// changed.
    #[serde(skip)]
    changed: BTreeMap<Namespace, Revision>,
}

/// Knows which static pods the client of a watch lacks.
#[derive(Debug)]
pub(super) struct MirrorFilter {
    mirrors: Arc<Mirrors>,
    facts: Receiver<ClusterFacts>,
    withheld: WithheldPods,
    /// Whether `withheld` may be outdated.
    needs_check: bool,
}

impl Mirrors {
    pub fn new(facts: Receiver<ClusterFacts>, state_directory: &Path) -> Self {
        Self { facts, shown: Mutex::default(), file: SavedFile::new(state_directory, "mirrors") }
    }

    pub fn restore(&self) {
        *lock(&self.shown) = self.file.load();
    }

    pub async fn keep_saved(&self, stopped: impl Future<Output = ()>) {
        self.file.keep_saved(|| lock(&self.shown).clone(), stopped).await;
    }

    /// The Node that owns the mirrors. Empty if the server has never read it.
    pub(super) fn owner(&self) -> NodeUid {
        let mut shown = lock(&self.shown);
        if let Some(uid) = &self.facts.borrow().node_uid
            && uid.as_str() != shown.node_uid
        {
            shown.node_uid = uid.to_string();
            self.file.mark_changed();
        }
        shown.node_uid.as_str().into()
    }

    /// The pods of a step that agents do not get.
    pub(super) fn withheld(&self, step: &Step, steps: &Steps) -> WithheldPods {
        records(step).filter(|pod| self.withholds(pod, steps)).map(|pod| pod.uid().clone()).collect()
    }

    /// Whether agents do not get this pod, because it is static and its namespace may not exist. Records the
    /// answer for the namespace, and the newest revision of `steps` if the answer has changed.
    pub fn withholds(&self, pod: &Record, steps: &Steps) -> bool {
        let namespace = pod.namespace().as_str();
        if PERMANENT_NAMESPACES.contains(&namespace) || !pod.is_static() {
            return false;
        }

        let mut shown = lock(&self.shown);
        let has_changed = match &self.facts.borrow().namespaces {
            Some(existing) if existing.contains(namespace) => shown.missing.remove(namespace),
            Some(_) => shown.missing.insert(namespace.to_owned()),
            // Without facts, the last answer holds.
            None => false,
        };
        match shown.changed.entry(pod.namespace().clone()) {
            // This is the first answer of this process about the namespace.
            Entry::Vacant(entry) => {
                entry.insert(Revision::default());
            }
            Entry::Occupied(mut entry) if has_changed => {
                entry.insert(steps.newest().revision);
            }
            Entry::Occupied(_) => {}
        }
        if has_changed {
            self.file.mark_changed();
        }
        shown.missing.contains(namespace)
    }

    /// Whether a client that has read `revision` may have got the opposite of [`Mirrors::withholds`].
    fn has_changed_since(&self, pod: &Record, revision: Revision) -> bool {
        lock(&self.shown).changed.get(pod.namespace()).is_some_and(|at| *at >= revision) && pod.is_static()
    }
}

impl std::fmt::Debug for Mirrors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mirrors").finish_non_exhaustive()
    }
}

impl MirrorFilter {
    /// Starts at `revision`. If `is_resumed`, the client has the pods of that revision from an earlier
    /// request. If it may lack one that is no longer withheld, it gets that pod again.
    pub(super) fn new(mirrors: Arc<Mirrors>, steps: &Steps, revision: Revision, is_resumed: bool) -> Self {
        let is_lacking = |pod: &&Arc<Record>| {
            let is_withheld = mirrors.withholds(pod, steps);
            let may_have_got_opposite = is_resumed && mirrors.has_changed_since(pod, revision);
            if may_have_got_opposite { !is_withheld } else { is_withheld }
        };
        let pods = steps.at(revision).into_iter().flat_map(|step| records(step));
        let withheld = pods.filter(is_lacking).map(|pod| pod.uid().clone()).collect();
        Self { facts: mirrors.facts.clone(), mirrors, withheld, needs_check: true }
    }

    pub(super) fn withholds(&self, pod: &Record) -> bool {
        self.withheld.contains(pod.uid())
    }

    /// Waits until there may be a correction. `None` if there will be none.
    pub(super) async fn changed(&mut self) -> Option<()> {
        self.facts.changed().await.ok()?;
        self.needs_check = true;
        Some(())
    }

    /// Returns the next correction for a client that has all events up to `revision`.
    pub(super) fn correction(
        &mut self,
        steps: &Steps,
        revision: Revision,
    ) -> Option<(ChangeKind, Arc<Record>)> {
        let has_new_facts = self.facts.borrow_and_update().has_changed();
        if !has_new_facts && !self.needs_check {
            return None;
        }
        self.needs_check = false;

        // Find a pod that the client lacks and should have, or has and should lack.
        let mut pods = records(steps.at(revision).ok()?);
        let pod = pods.find(|pod| self.mirrors.withholds(pod, steps) != self.withholds(pod))?.clone();
        // There may be more of them.
        self.needs_check = true;

        let was_withheld = self.withheld.remove(pod.uid());
        if was_withheld {
            return Some((ChangeKind::Added, pod));
        }
        self.withheld.insert(pod.uid().clone());
        Some((ChangeKind::Deleted, pod))
    }

    /// Follows a step. Returns whether the client gets its event.
    pub(super) fn passes(&mut self, step: &Step, steps: &Steps) -> bool {
        match (&step.old, &step.new) {
            (None, Some(added)) if self.mirrors.withholds(&added.record, steps) => {
                self.withheld.insert(added.record.uid().clone());
                false
            }
            (_, Some(new)) => !self.withholds(&new.record),
            (Some(deleted), None) => {
                let was_withheld = self.withheld.remove(deleted.record.uid());
                !was_withheld
            }
            (None, None) => false,
        }
    }
}

fn records(step: &Step) -> impl Iterator<Item = &Arc<Record>> {
    step.iter().map(|pod| &pod.record)
}
