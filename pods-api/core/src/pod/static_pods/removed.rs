//! The static pods that were terminating before a restart.
//!
//! The kubelet and the mirror show such a pod for a while after its manifest was removed, and must not bring
//! it back. But it may have been terminating only because a list had left it out. So it returns if it
//! outlasts its grace period.

use std::collections::HashMap;
use std::time::Instant;

use pods_api_wire::PodView;
use pods_api_wire::annotations::CONFIG_SEEN;

use super::StaticPodKey;
use super::edit::{Edit, grace_period};
use crate::pod::id::PodUid;
use crate::pod::update::SourcePod;

#[derive(Debug, Default)]
pub(super) struct RemovedPods(HashMap<PodUid, RemovedPod>);

#[derive(Debug)]
struct RemovedPod {
    key: StaticPodKey,
    /// When the kubelet first saw the pod. If its manifest returns, the pod has a new time.
    first_seen: String,
    /// When the pod must have stopped. `None` once that time has passed.
    stops_by: Option<Instant>,
}

impl RemovedPods {
    pub(super) fn new(pods: &[SourcePod], now: Instant) -> Self {
        let removed = |pod: &SourcePod| {
            let view = PodView::parse(&pod.pod).ok().filter(PodView::is_static)?;
            let removed = RemovedPod {
                key: (pod.namespace.clone(), pod.name.clone()),
                first_seen: view.annotation(CONFIG_SEEN)?.into_owned(),
                stops_by: Some(Edit::new(now, grace_period(pod)).applied_at),
            };
            Some((pod.uid.clone(), removed))
        };
        Self(pods.iter().filter_map(removed).collect())
    }

    /// When [`RemovedPods::advance`] has a result.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().filter_map(|pod| pod.stops_by).min()
    }

    /// Adds the names of the pods to `dirty` whose time to stop has ended since the last call.
    pub(super) fn advance(&mut self, now: Instant, dirty: &mut Vec<StaticPodKey>) {
        for pod in self.0.values_mut() {
            if pod.stops_by.is_some_and(|at| at <= now) {
                pod.stops_by = None;
                dirty.push(pod.key.clone());
            }
        }
    }

    /// Whether this pod of a source is one that was removed. Forgets it if it runs for too long to be one.
    pub(super) fn hides(&mut self, pod: &SourcePod, is_running: bool) -> bool {
        let Some(removed) = self.0.get(&pod.uid) else { return false };
        let view = PodView::parse(&pod.pod).unwrap_or_default();
        // A pod with a deletion timestamp is the saved one, which proves nothing.
        if removed.stops_by.is_none() && is_running && view.deletion_timestamp.is_none() {
            self.0.remove(&pod.uid);
            return false;
        }
        view.annotation(CONFIG_SEEN).is_some_and(|seen| seen == removed.first_seen)
    }
}
