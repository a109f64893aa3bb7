//! The changes that wait for one reader, at most one for each pod.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::{Error, Pod, PodExt as _, addresses};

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
    waiting: BTreeMap<Place, Waiting>,
    /// By the UID of each pod.
    places: HashMap<String, Place>,
    next_number: u64,
    /// The number of the last initial pod. `None` before the first sync.
    last_initial: Option<u64>,
    /// The number of the last initial pod that waits for its namespace, while their end waits for it.
    pub(crate) last_waiting_initial: Option<u64>,
    /// Follows the changes.
    refusal: Option<Error>,
    reader: Option<Waker>,
}

/// Where a change waits. The reader gets the lowest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    /// A change that releases an address comes first, because the next pod can have it already. It has the
    /// number of the pod's first release.
    Release(u64),
    /// It has the number of the pod's first change.
    Other(u64),
}

#[derive(Debug)]
struct Waiting {
    /// The state that the reader has.
    known: Option<Arc<Pod>>,
    last: Change,
    /// Whether the reader gets the pod even if it is deleted before the reader has it.
    is_owed: bool,
}

impl Waiting {
    /// Whether the reader learns from the change that a pod no longer has an address.
    fn releases_address(&self) -> bool {
        match (&self.known, &self.last) {
            (known, Change::Deleted(last)) => {
                addresses::held(known.as_ref().unwrap_or(last)).next().is_some()
            }
            (Some(known), last) => {
                addresses::held(known).any(|ip| addresses::held(last.pod()).all(|kept| kept != ip))
            }
            (None, _) => false,
        }
    }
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
        self.next_number += 1;
        let place = self.places.remove(change.pod().uid()).unwrap_or(Place::Other(self.next_number));
        let (known, is_owed) = match (self.waiting.remove(&place), &change) {
            (Some(earlier), _) => (earlier.known, is_owed || earlier.is_owed),
            (None, Change::Added(_)) => (None, is_owed),
            (None, Change::Modified { old, .. } | Change::Deleted(old)) => (Some(old.clone()), is_owed),
        };
        if known.is_none() && !is_owed && matches!(change, Change::Deleted(_)) {
            return;
        }

        let merged = Waiting { known, last: change, is_owed };
        let place = match place {
            Place::Other(_) if merged.releases_address() => Place::Release(self.next_number),
            place => place,
        };
        self.places.insert(merged.last.pod().uid().to_owned(), place);
        self.waiting.insert(place, merged);
        self.wake();
    }

    pub(crate) fn end_initial_pods(&mut self) {
        self.last_waiting_initial = None;
        self.last_initial = Some(self.next_number);
        self.wake();
    }

    /// Whether the reader has had all initial pods.
    pub(crate) fn has_synced(&self) -> bool {
        let Some(last) = self.last_initial else { return false };
        let lanes = [Place::Release, Place::Other];
        lanes.iter().all(|lane| self.waiting.range(lane(0)..=lane(last)).next().is_none())
    }

    /// Notes why the cache is stale. The reader learns only of a refusal.
    pub(crate) fn set_problem(&mut self, problem: Option<&Error>) {
        self.refusal = problem.filter(|error| error.is_refusal()).cloned();
        self.wake();
    }

    pub(crate) fn poll(&mut self, context: &Context<'_>) -> Poll<Result<Change, Error>> {
        let Some((place, Waiting { known, last, .. })) = self.waiting.pop_first() else {
            self.reader = Some(context.waker().clone());
            return self.refusal.take().map_or(Poll::Pending, |refusal| Poll::Ready(Err(refusal)));
        };
        if let (None, Change::Deleted(pod)) = (&known, &last) {
            let pod = pod.clone();
            self.waiting.insert(place, Waiting { known: Some(pod.clone()), last, is_owed: false });
            return Poll::Ready(Ok(Change::Added(pod)));
        }
        self.places.remove(last.pod().uid());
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
