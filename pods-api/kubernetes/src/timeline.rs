//! The pods of this node as clients of the Kubernetes API know them, and their last changes.
//!
//! These clients identify a pod by namespace and name. When a manifest is edited, the old and the new pod
//! exist side by side for a while. So this timeline contains one pod for each name in the store, see
//! [`Namesakes`]. When another pod takes its place, it is deleted, and its changes are left out until it is
//! the pod of that name again.
//!
//! The timeline is a list of steps. Each has one event, and the state of all pods after this event. The steps
//! share nearly all memory. A watch stores only a revision, and looks up the next step for each event that it
//! sends. So a watch that is not read keeps no event in memory; if it is too slow, its step is evicted and it
//! ends. A list, and a watch that begins with all pods, take their pods from one step, and keep them.
//!
//! The store's thread appends steps, see [`Recorder`]. All other threads read them without waiting.

mod namesakes;
mod step;
mod steps;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::sync::Notify;

use namesakes::Namesakes;
use pods_api_core::pod::idle::IdleCountdown;
use pods_api_core::pod::{ArcCell, EventSink, PodChange, Revision, Snapshot};
pub use step::{PodKey, Step};
pub(crate) use steps::{NotInHistory, Steps};

/// The newest steps, for readers on all threads.
#[derive(Debug, Clone)]
pub struct PodTimeline {
    newest: Arc<ArcCell<Steps>>,
    /// Notified by the store's thread after each publication. One task waits for it.
    publication: Arc<Notify>,
    /// Saves the sweeps while no client reads the timeline.
    idle: Arc<IdleCountdown>,
}

/// Appends the store's changes to the timeline. The store's thread owns it.
#[derive(Debug)]
pub struct Recorder {
    timeline: PodTimeline,
    namesakes: Namesakes,
}

impl PodTimeline {
    /// Creates a timeline without pods, and the recorder that appends to it. `start` is the revision before
    /// the first change.
    #[must_use]
    pub fn new(start: Revision) -> (Self, Recorder) {
        let newest = Arc::new(ArcCell::new(Steps::new(start)));
        let timeline = Self { newest, publication: Arc::default(), idle: Arc::default() };
        (timeline.clone(), Recorder { timeline, namesakes: Namesakes::default() })
    }

    /// The newest steps. Keep them only for a moment, because they keep their pods in memory.
    pub fn load(&self) -> Arc<Steps> {
        self.idle.record_use();
        self.newest.load_full()
    }

    /// Evicts the encodings of pods that have become idle. Returns whether there were any.
    pub fn sweep(&self) -> bool {
        if self.idle.count_sweep().is_none() {
            return false;
        }
        let steps = self.newest.load_full();
        let mut has_evicted = false;
        for pod in steps.states() {
            if pod.sweep() {
                has_evicted = true;
            }
        }
        has_evicted
    }

    /// Waits for the next publication, or returns at once if there was one since the last call. Only one task
    /// can wait.
    pub(crate) async fn next_publication(&self) {
        self.publication.notified().await;
    }
}

impl EventSink for Recorder {
    fn publish(&mut self, snapshot: &Snapshot, changes: &[Arc<PodChange>]) {
        let newest = self.timeline.newest.load_full();
        if changes.is_empty() && snapshot.revision() <= newest.newest().revision {
            return;
        }
        let mut steps = Steps::clone(&newest);
        if changes.is_empty() {
            steps.skip_to(snapshot.revision());
        }
        let other_changes = steps.apply_additions(changes);
        for change in other_changes {
            steps.apply(change, &mut self.namesakes);
        }
        self.timeline.newest.store(Arc::new(steps));
        self.timeline.publication.notify_one();
    }
}
