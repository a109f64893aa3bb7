//! The pods that may have left the kubelet's list, and when to ask for each. No clock, no I/O.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use pods_api_core::pod::PodUid;

/// The delays before the gets of a pod. It can leave the list some time after its last event.
const DELAYS: [Duration; 3] = [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(4)];
/// For more pods, one list takes less of the kubelet's rate limit, which all its clients share.
const MAX_PODS: usize = 16;

/// The next get of each pod.
#[derive(Debug, Default)]
pub(super) struct Doubts(HashMap<PodUid, NextGet>);

#[derive(Debug)]
struct NextGet {
    due: Instant,
    /// The index of this get in [`DELAYS`].
    index: usize,
}

impl Doubts {
    /// Schedules the gets of a pod. Returns false if there are too many pods.
    pub(super) fn add(&mut self, uid: PodUid, now: Instant) -> bool {
        if self.0.len() >= MAX_PODS {
            return false;
        }
        // The gets start again, but one that is scheduled already is not postponed.
        let mut due = now + DELAYS[0];
        if let Some(scheduled) = self.0.get(&uid) {
            due = due.min(scheduled.due);
        }
        self.0.insert(uid, NextGet { due, index: 0 });
        true
    }

    /// Records that a pod has left the list.
    pub(super) fn remove(&mut self, uid: &PodUid) {
        self.0.remove(uid);
    }

    /// The pod that is due first, and when.
    pub(super) fn first(&self) -> Option<(Instant, PodUid)> {
        self.0.iter().map(|(uid, get)| (get.due, uid.clone())).min()
    }

    /// Records that a get begins, and schedules the next one, unless it is the last.
    pub(super) fn advance(&mut self, uid: &PodUid, now: Instant) {
        let Some(current) = self.0.remove(uid) else { return };
        let index = current.index + 1;
        if let Some(delay) = DELAYS.get(index) {
            self.0.insert(uid.clone(), NextGet { due: now + *delay, index });
        }
    }
}
