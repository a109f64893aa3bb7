//! The last steps, and which changes of the store become steps.

use std::sync::Arc;

use imbl::Vector;
use pods_api_core::pod::{ChangeKind, PodChange, Record, Revision};

use super::super::served_pod::ServedPod;
use super::namesakes::Namesakes;
use super::step::{PodKey, PodsByName, Step};

/// The limits of the timeline. The history in `watch` has the same limits, so that both keep the same pods.
/// The bytes count encoded pods that have been replaced. If a client has asked for their JSON, it takes about
/// twice as much again.
const MAX_STEPS: usize = 4096;
pub(super) const MAX_REPLACED_BYTES: usize = 8 << 20;

/// The last steps, oldest first. There is at least one.
#[derive(Debug, Clone)]
pub struct Steps {
    steps: Vector<Arc<Step>>,
    replaced_bytes: usize,
}

/// The revision is not in the timeline: too old, or not of this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("resource version {0} is not in this server's history any more; list the pods again")]
pub struct NotInHistory(pub(crate) Revision);

impl Steps {
    /// A first step without pods.
    pub(super) fn new(start: Revision) -> Self {
        let base = Step { revision: start, old: None, new: None, pods: PodsByName::new() };
        Self { steps: Vector::unit(Arc::new(base)), replaced_bytes: 0 }
    }

    /// The newest step.
    pub fn newest(&self) -> &Arc<Step> {
        self.steps.last().expect("there is at least one step")
    }

    /// The last step that is not after `revision`.
    pub fn at(&self, revision: Revision) -> Result<&Arc<Step>, NotInHistory> {
        let after = self.index_after(revision)?;
        Ok(&self.steps[after - 1])
    }

    /// The first step after `revision`. `None` if there has been no event since.
    pub(crate) fn after(&self, revision: Revision) -> Result<Option<&Arc<Step>>, NotInHistory> {
        Ok(self.steps.get(self.index_after(revision)?))
    }

    /// The number of steps after `revision`. All steps, if `revision` is not in the timeline.
    pub(crate) fn count_after(&self, revision: Revision) -> usize {
        self.steps.len() - self.index_after(revision).unwrap_or(0)
    }

    /// Iterates over each state of each pod once.
    pub(super) fn states(&self) -> impl Iterator<Item = &Arc<ServedPod>> {
        let oldest = &self.steps[0];
        let later = self.steps.iter().skip(1).flat_map(|step| step.old.iter().chain(&step.new));
        oldest.iter().chain(&oldest.old).chain(later)
    }

    /// The index of the first step after `revision`, which is at least 1.
    fn index_after(&self, revision: Revision) -> Result<usize, NotInHistory> {
        let index = match self.steps.binary_search_by(|step| step.revision.cmp(&revision)) {
            Ok(index) => index + 1,
            Err(index) => index,
        };
        // A revision of the future is that of another server.
        if index == 0 || revision > self.newest().revision { Err(NotInHistory(revision)) } else { Ok(index) }
    }

    /// Appends the steps of the first changes, as long as they add pods with new names. Returns the other
    /// changes.
    ///
    /// These steps share one map. The first list of a source would otherwise leave a version of it for each
    /// pod.
    pub(super) fn apply_additions<'a>(&mut self, changes: &'a [Arc<PodChange>]) -> &'a [Arc<PodChange>] {
        let mut pods = self.newest().pods.clone();
        let mut added = Vec::new();
        for change in changes.iter().take_while(|change| change.kind() == ChangeKind::Added) {
            let key = PodKey::of(change.record());
            if pods.contains_key(&key) {
                break;
            }
            let pod = Arc::new(ServedPod::new(change.record().clone(), change.revision()));
            pods.insert(key, pod.clone());
            added.push(pod);
        }

        let others = &changes[added.len()..];
        for pod in added {
            self.append(Step { revision: pod.revision, old: None, new: Some(pod), pods: pods.clone() });
        }
        others
    }

    /// Appends the steps of a change. There is none if clients see another pod of that name, and two if they
    /// see another pod than before.
    pub(super) fn apply(&mut self, change: &PodChange, namesakes: &mut Namesakes) {
        let record = change.record();
        let key = PodKey::of(record);
        let shown = self.newest().pods.get(&key).map(|pod| pod.record.clone());
        let next = namesakes.apply(&key, shown.as_ref(), change);
        match (&shown, &next) {
            // Another pod takes the name, so clients first see the deletion of the one that they have.
            (Some(shown), Some(next)) if shown.uid() != next.uid() => {
                // The store leaves out this revision before each change of a pod that shares its name.
                let deleted_at = Revision(change.revision().0 - 1);
                self.push(deleted_at, key.clone(), None);
            }
            // The change is that of a pod that clients do not see.
            (Some(shown), _) if shown.uid() != record.uid() => return,
            _ => {}
        }
        self.push(change.revision(), key, next);
    }

    /// Appends a step without an event.
    pub(super) fn skip_to(&mut self, revision: Revision) {
        self.append(Step { revision, old: None, new: None, pods: self.newest().pods.clone() });
    }

    /// Appends a step in which the pod `key` changes to `new`.
    fn push(&mut self, revision: Revision, key: PodKey, new: Option<Arc<Record>>) {
        let mut pods = self.newest().pods.clone();
        let new = new.map(|record| Arc::new(ServedPod::new(record, revision)));
        let replaced = match &new {
            Some(pod) => pods.insert(key, pod.clone()),
            None => pods.remove(&key),
        };
        let old = replaced.map(|pod| Arc::new(ServedPod::new(pod.record.clone(), revision)));
        self.append(Step { revision, old, new, pods });
    }

    /// Appends a step, and evicts old ones.
    fn append(&mut self, step: Step) {
        self.replaced_bytes += step.replaced_bytes();
        self.steps.push_back(Arc::new(step));
        while self.steps.len() > 1 && self.is_over_limit() {
            let evicted = self.steps.pop_front().expect("there are more than one");
            self.replaced_bytes -= evicted.replaced_bytes();
        }
    }

    fn is_over_limit(&self) -> bool {
        self.steps.len() > MAX_STEPS || self.replaced_bytes > MAX_REPLACED_BYTES
    }
}
