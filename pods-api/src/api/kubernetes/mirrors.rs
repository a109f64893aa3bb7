//! Shows static pods to agents as the API server shows their mirrors.
//!
//! The kubelet also runs a static pod whose namespace does not exist. It gets no mirror, and agents rely on each pod
//! having its namespace. So a static pod is *withheld* while the API server has no pod of this node in its namespace.
//!
//! The timeline has no step for the moment at which that changes. Each watch sends the event itself, as a
//! *correction*.
//!
//! The server invents no namespace for such a pod, because it may have no right to read namespaces, and then forwards
//! their lists.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use tokio::sync::watch::Receiver;

use super::timeline::{Step, Steps};
use crate::pod::{ChangeKind, ClusterFacts, Namespace, NodeUid, PodUid, Record, Revision};
use crate::state::saved_file::SavedFile;
use crate::util::lock;

/// The API server refuses to delete these.
const PERMANENT_NAMESPACES: [&str; 3] = ["default", "kube-public", "kube-system"];

pub(super) type WithheldPods = BTreeSet<PodUid>;

/// What the server knows about the mirrors.
pub(crate) struct Mirrors {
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
    /// For each namespace that agents have asked about, the newest revision at the time when the answer last changed.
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
    pub(crate) fn new(facts: Receiver<ClusterFacts>, state_directory: &Path) -> Self {
        Self { facts, shown: Mutex::default(), file: SavedFile::new(state_directory, "mirrors") }
    }

    pub(crate) fn restore(&self) {
        *lock(&self.shown) = self.file.load();
    }

    pub(crate) async fn keep_saved(&self, stopped: impl Future<Output = ()>) {
        self.file.keep_saved(|| lock(&self.shown).clone(), stopped).await;
    }

    /// The Node that owns the mirrors. Empty if the server has never read it.
    pub(super) fn owner(&self) -> NodeUid {
        let mut shown = lock(&self.shown);
        if let Some(uid) = self.facts.borrow().node_uid.as_ref().filter(|uid| uid.as_str() != shown.node_uid)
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

    pub(crate) fn withholds(&self, pod: &Record, steps: &Steps) -> bool {
        let name = pod.namespace().as_str();
        if PERMANENT_NAMESPACES.contains(&name) || !pod.is_static() {
            return false;
        }
        let mut shown = lock(&self.shown);
        let has_changed = match &self.facts.borrow().namespaces {
            Some(existing) if existing.contains(name) => shown.missing.remove(name),
            Some(_) => shown.missing.insert(name.to_owned()),
            None => false,
        };
        let changed = shown.changed.entry(pod.namespace().clone());
        changed.and_modify(|at| *at = if has_changed { steps.newest().revision } else { *at }).or_default();
        if has_changed {
            self.file.mark_changed();
        }
        shown.missing.contains(name)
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
    /// Starts at `revision`. If `is_resumed`, the client has the pods of that revision from an earlier request. If it
    /// may lack one that is no longer withheld, it gets that pod again.
    pub(super) fn new(mirrors: Arc<Mirrors>, steps: &Steps, revision: Revision, is_resumed: bool) -> Self {
        let is_lacking = |pod: &&Arc<Record>| {
            mirrors.withholds(pod, steps) != (is_resumed && mirrors.has_changed_since(pod, revision))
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
        self.facts.changed().await.ok().map(|()| self.needs_check = true)
    }

    /// Returns the next correction for a client that has all events up to `revision`.
    pub(super) fn correction(
        &mut self,
        steps: &Steps,
        revision: Revision,
    ) -> Option<(ChangeKind, Arc<Record>)> {
        self.needs_check |= self.facts.borrow_and_update().has_changed();
        if !std::mem::take(&mut self.needs_check) {
            return None;
        }
        let mut pods = records(steps.at(revision).ok()?);
        let pod = pods.find(|pod| self.mirrors.withholds(pod, steps) != self.withholds(pod))?.clone();
        self.needs_check = true;
        if self.withheld.remove(pod.uid()) {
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
            (Some(deleted), None) => !self.withheld.remove(deleted.record.uid()),
            (_, new) => new.as_ref().is_some_and(|pod| !self.withholds(&pod.record)),
        }
    }
}

fn records(step: &Step) -> impl Iterator<Item = &Arc<Record>> {
    step.pods_after(None).map(|(_, pod)| &pod.record)
}
