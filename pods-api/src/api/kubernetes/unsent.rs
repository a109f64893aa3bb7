//! The pods that a list has yet to send. A watch that begins with all pods is such a list, too.
//!
//! A list refers to the pods of its revision until it has sent them, so it stays whole while pods change.
//! That costs no memory as long as the timeline has those pods, too. After that, they count in the caller's
//! share, and the list breaks off if the share is used up. Runs on the thread `http`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::connection::STALL_TIMEOUT;
use super::served_pod::ServedPod;
use super::timeline::{PodKey, PodTimeline, Steps};
use crate::access::{Exhausted, Resource, Share, Taken};
use crate::pod::Revision;
use crate::util::lock;

/// How often the pods that a list keeps are counted.
const CHARGE_INTERVAL: Duration = Duration::from_secs(1);

/// Why the server has ended a list before its last pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum BrokenList {
    #[error(
        "its pods have changed while the client read slowly, and {0}; --max-pinned-bytes sets this limit"
    )]
    Memory(Exhausted),
    #[error("the client has read nothing for {} s", STALL_TIMEOUT.as_secs())]
    Stalled,
}

/// The client of a list.
pub(super) struct ListClient {
    pub(super) share: Arc<Share>,
    /// Called once if the list breaks off.
    pub(super) report: Box<dyn Fn(BrokenList) + Send + Sync>,
}

/// Pods in the order in which they are sent.
pub(super) type PodQueue = VecDeque<Arc<ServedPod>>;

/// What a list has yet to send.
pub(super) struct UnsentPods {
    kept: Arc<Mutex<KeptPods>>,
    /// Hyper asks for nothing while the client does not read, so a task counts the pods. Dropping this ends
    /// it.
    _charging: JoinSet<()>,
}

/// The list and its task lock this, both on the thread `http`.
struct KeptPods {
    revision: Revision,
    /// The error once the list has had to drop them.
    pods: Result<PodQueue, BrokenList>,
    /// The bytes of the pods that have been replaced or deleted.
    charged: Taken,
    last_read: Instant,
    client: ListClient,
}

impl UnsentPods {
    /// Keeps `pods`, which the timeline has at `revision`.
    pub(super) fn new(
        timeline: &PodTimeline,
        revision: Revision,
        pods: PodQueue,
        client: ListClient,
    ) -> Self {
        let kept = Arc::new(Mutex::new(KeptPods {
            revision,
            pods: Ok(pods),
            charged: client.share.take_none(Resource::Bytes),
            last_read: Instant::now(),
            client,
        }));
        let mut charging = JoinSet::new();
        charging.spawn(keep_charged(kept.clone(), timeline.clone()));
        Self { kept, _charging: charging }
    }

    /// Lets `take` remove the pods that are sent now. Fails if the list has had to drop its pods.
    pub(super) fn read<T>(&self, take: impl FnOnce(&mut PodQueue) -> T) -> Result<T, BrokenList> {
        let kept = &mut *lock(&self.kept);
        kept.last_read = Instant::now();
        let pods = kept.pods.as_mut().map_err(|broken| *broken)?;
        Ok(take(pods))
    }
}

impl std::fmt::Debug for UnsentPods {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UnsentPods").finish_non_exhaustive()
    }
}

impl Drop for UnsentPods {
    /// Reports a list whose connection has timed out. A client that closes it earlier knows why.
    fn drop(&mut self) {
        let mut kept = lock(&self.kept);
        if kept.pods.is_ok() && kept.last_read.elapsed() >= STALL_TIMEOUT {
            kept.break_off(BrokenList::Stalled);
        }
    }
}

impl KeptPods {
    /// Counts the pods that only lists keep in memory. Drops all pods if the caller may not keep that many.
    fn charge(&mut self, steps: &Steps) {
        let Ok(pods) = &mut self.pods else { return };
        let timeline_keeps_pods = steps.at(self.revision).is_ok();
        if timeline_keeps_pods {
            return;
        }

        let mut bytes = 0;
        for pod in pods {
            let current = steps.newest().pods.get(&PodKey::of(&pod.record));
            let is_current = current.is_some_and(|current| Arc::ptr_eq(current, pod));
            if !is_current {
                // Keep a copy without the cached JSON, which is twice as large, and which no sweep would
                // find any more.
                *pod = Arc::new(ServedPod::new(pod.record.clone(), pod.revision));
                bytes += pod.record.held_bytes();
            }
        }

        self.charged.set(bytes);
        if bytes > 0
            && let Err(exhausted) = self.charged.check()
        {
            self.break_off(BrokenList::Memory(exhausted));
        }
    }

    fn break_off(&mut self, reason: BrokenList) {
        self.pods = Err(reason);
        self.charged.set(0);
        (self.client.report)(reason);
    }
}

async fn keep_charged(kept: Arc<Mutex<KeptPods>>, timeline: PodTimeline) {
    let share = lock(&kept).client.share.clone();
    loop {
        sleep(CHARGE_INTERVAL).await;
        // One caller can have hundreds of lists.
        share.take_turn().await;
        lock(&kept).charge(&timeline.load());
    }
}
