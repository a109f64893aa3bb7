//! The changes that wait for one reader, at most one for each pod.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::{Error, Pod, PodExt as _};

/// A change of a [`Cache`](crate::Cache).
///
/// Key pods by UID, not by name. A pod that was deleted by force stays until its containers have ended, so
/// the next pod of that name can be added before the old one is deleted.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// The pod is new to the reader.
    Added(Arc<Pod>),
    /// The pod has changed.
    Modified {
        /// The state that the reader has got last.
        old: Arc<Pod>,
        /// The new state.
        new: Arc<Pod>,
    },
    /// The pod has left the node, or no longer matches the label selector. This is its last state.
    Deleted(Arc<Pod>),
}

impl Change {
    /// The newest state of the pod.
    pub fn pod(&self) -> &Arc<Pod> {
        let (Self::Added(pod) | Self::Modified { new: pod, .. } | Self::Deleted(pod)) = self;
        pod
    }
}

#[derive(Debug, Default)]
pub(crate) struct ChangeQueue {
    /// Numbered in the order of each pod's first change.
    waiting: BTreeMap<u64, Waiting>,
    numbers: HashMap<String, u64>,
    next_number: u64,
    /// The number of the last initial pod. `None` before the first sync.
    last_initial: Option<u64>,
    /// The number of the last initial pod that waits for its namespace, while their end waits for it.
    pub(crate) last_waiting_initial: Option<u64>,
    /// Follows the changes.
    refusal: Option<Error>,
    reader: Option<Waker>,
}

#[derive(Debug)]
struct Waiting {
    /// The state that the reader has.
    known: Option<Arc<Pod>>,
    last: Change,
    /// Whether the reader gets the pod even if it is deleted before the reader has it.
    is_owed: bool,
}

impl ChangeQueue {
    pub(crate) fn push(&mut self, change: Change) {
        self.merge(change, false);
    }

    /// Adds the addition and the deletion of a pod. The reader gets both, however slow it is.
    pub(crate) fn push_added_and_deleted(&mut self, pod: &Arc<Pod>) {
        self.merge(Change::Added(pod.clone()), true);
        self.merge(Change::Deleted(pod.clone()), true);
    }

    fn merge(&mut self, change: Change, is_owed: bool) {
        let uid = change.pod().uid();
        self.next_number += 1;
        let number = self.numbers.remove(uid).unwrap_or(self.next_number);
        let (known, is_owed) = match (self.waiting.remove(&number), &change) {
            (Some(earlier), _) => (earlier.known, is_owed || earlier.is_owed),
            (None, Change::Added(_)) => (None, is_owed),
            (None, Change::Modified { old, .. } | Change::Deleted(old)) => (Some(old.clone()), is_owed),
        };
        if known.is_some() || is_owed || !matches!(change, Change::Deleted(_)) {
            self.numbers.insert(uid.to_owned(), number);
            self.waiting.insert(number, Waiting { known, last: change, is_owed });
            self.wake();
        }
    }

    pub(crate) fn end_initial_pods(&mut self) {
        self.last_waiting_initial = None;
        self.last_initial = Some(self.next_number);
        self.wake();
    }

    /// Whether the reader has had all initial pods.
    pub(crate) fn has_synced(&self) -> bool {
        self.last_initial.is_some_and(|last| self.waiting.range(..=last).next().is_none())
    }

    /// Notes why the cache is stale. The reader learns only of a refusal.
    pub(crate) fn set_problem(&mut self, problem: Option<&Error>) {
        self.refusal = problem.filter(|error| error.is_refusal()).cloned();
        self.wake();
    }

    pub(crate) fn poll(&mut self, context: &Context<'_>) -> Poll<Result<Change, Error>> {
        let Some((number, Waiting { known, last, .. })) = self.waiting.pop_first() else {
            self.reader = Some(context.waker().clone());
            return self.refusal.take().map_or(Poll::Pending, |refusal| Poll::Ready(Err(refusal)));
        };
        if let (None, Change::Deleted(pod)) = (&known, &last) {
            let pod = pod.clone();
            self.waiting.insert(number, Waiting { known: Some(pod.clone()), last, is_owed: false });
            return Poll::Ready(Ok(Change::Added(pod)));
        }
        self.numbers.remove(last.pod().uid());
        Poll::Ready(Ok(match (known, last) {
            (_, deleted @ Change::Deleted(_)) => deleted,
            (Some(old), last) => Change::Modified { old, new: last.pod().clone() },
            (None, last) => Change::Added(last.pod().clone()),
        }))
    }

    fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}
