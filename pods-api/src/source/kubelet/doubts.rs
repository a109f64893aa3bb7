//! The pods that may have left the kubelet's list, and when to ask for each. No clock, no I/O.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::pod::PodUid;

/// The delays before the gets of a pod. It can leave the list some time after its last event.
const DELAYS: [Duration; 3] = [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(4)];
/// For more pods, one list takes less of the kubelet's rate limit, which all its clients share.
const MAX_PODS: usize = 16;

/// For each pod, the time of its next get, and the index of that in [`DELAYS`].
#[derive(Debug, Default)]
pub(super) struct Doubts(HashMap<PodUid, (Instant, usize)>);

impl Doubts {
    /// Schedules the gets of a pod. Returns false if there are too many pods.
    pub(super) fn add(&mut self, uid: PodUid, now: Instant) -> bool {
        let has_room = self.0.len() < MAX_PODS;
        if has_room {
            let due = self.0.get(&uid).map_or(now + DELAYS[0], |(due, _)| (now + DELAYS[0]).min(*due));
            self.0.insert(uid, (due, 0));
        }
        has_room
    }

    /// Records that a pod has left the list.
    pub(super) fn remove(&mut self, uid: &PodUid) {
        self.0.remove(uid);
    }

    /// The pod that is due first, and when.
    pub(super) fn first(&self) -> Option<(Instant, PodUid)> {
        self.0.iter().map(|(uid, (due, _))| (*due, uid.clone())).min()
    }

    /// Records that a get begins, and schedules the next one.
    pub(super) fn advance(&mut self, uid: &PodUid, now: Instant) {
        if let Some((_, index)) = self.0.remove(uid) {
            self.0.extend(DELAYS.get(index + 1).map(|delay| (uid.clone(), (now + *delay, index + 1))));
        }
    }
}
