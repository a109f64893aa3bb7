//! Ends of containers that only the kernel has reported.
//!
//! An end with a code is shown at once (`kernel_exits`). One without a code is shown only if the runtime does not
//! answer.

use std::time::{Instant, SystemTime};

use super::expected::{EXIT_LAG, ExpectedChange, MAX_STATUS_LAG};
use super::{ChangedPod, PodTracker};
use crate::pod::status::{Exit, RunState, RuntimePod, UnixNanos};
use crate::pod::{ContainerId, PodUid};

/// The end of a container that the runtime still shows as running.
#[derive(Debug)]
pub(super) struct KernelEnd {
    pub(super) id: ContainerId,
    exit: Exit,
    reported_at: Instant,
}

impl PodTracker {
    /// Keeps the end of a running container until the runtime confirms or contradicts it. An end with a code replaces
    /// one without.
    ///
    /// Ignores other containers: while the runtime prepares one, its own processes exit in the container's cgroup.
    pub(in crate::source::cri) fn record_end(
        &mut self,
        id: &ContainerId,
        code: Option<i32>,
        now: Instant,
        time: SystemTime,
    ) {
        let Some(tracked) = self.owners.get(id).and_then(|uid| self.pods.get_mut(uid)) else { return };
        tracked.ends.retain(|end| end.id != *id || code.is_none());
        let is_new = tracked.ends.iter().all(|end| end.id != *id);
        if is_new && tracked.pod.as_ref().is_some_and(|pod| is_running(pod, id)) {
            let exit = Exit { code, at: UnixNanos::from_system(time) };
            tracked.ends.push(KernelEnd { id: id.clone(), exit, reported_at: now });
        }
    }

    /// Adds the kept ends to the pod of a container. Returns the pod if it has changed.
    pub(in crate::source::cri) fn show_ends_in_pod_of(&mut self, id: &ContainerId) -> Option<ChangedPod> {
        let uid = self.owners.get(id)?.clone();
        self.show_ends(&uid)
    }

    /// Adds the kept ends to a pod. Returns the pod if it has changed.
    pub(in crate::source::cri) fn show_ends(&mut self, uid: &PodUid) -> Option<ChangedPod> {
        self.show_chosen_ends(uid, |_| true)
    }

    /// Adds some of the kept ends to a pod. Returns the pod if it has changed.
    pub(super) fn show_chosen_ends(
        &mut self,
        uid: &PodUid,
        is_chosen: impl Fn(&KernelEnd) -> bool,
    ) -> Option<ChangedPod> {
        let tracked = self.pods.get_mut(uid)?;
        let pod = tracked.pod.as_mut()?;
        let shown =
            tracked.ends.iter().filter(|end| is_chosen(end) && pod.record_exit(&end.id, end.exit)).count();
        (shown > 0).then(|| (uid.clone(), Some(pod.clone())))
    }

    /// Adds the kept ends to all pods. Returns those that have changed.
    pub(in crate::source::cri) fn show_all_ends(&mut self) -> Vec<ChangedPod> {
        let with_ends = self.pods.iter().filter(|(_, tracked)| !tracked.ends.is_empty());
        let uids: Vec<_> = with_ends.map(|(uid, _)| uid.clone()).collect();
        uids.iter().filter_map(|uid| self.show_ends(uid)).collect()
    }

    /// Drops the ends that a new read of the pod confirms, or still contradicts after [`MAX_STATUS_LAG`].
    ///
    /// After an outage, the runtime can need a moment to notice an end. So the ends that are shown become recent exits,
    /// and the container does not appear to run again.
    pub(super) fn settle_ends(&mut self, uid: &PodUid, read: &RuntimePod, now: Instant) {
        let Some(tracked) = self.pods.get_mut(uid) else { return };
        tracked.ends.retain(|end| is_running(read, &end.id));
        let is_shown = |end: &mut KernelEnd| {
            let mut containers = tracked.pod.iter().flat_map(RuntimePod::containers);
            containers.any(|it| it.id == end.id && it.unconfirmed_exit == Some(end.exit))
        };
        let shown: Vec<_> = tracked.ends.extract_if(.., is_shown).collect();
        tracked.ends.retain(|end| read.requested_at() < end.reported_at + MAX_STATUS_LAG);
        for end in shown {
            self.exits.insert(end.id.clone(), (end.exit, now));
            self.expect(end.id, ExpectedChange::Ended, EXIT_LAG, now);
        }
    }
}

fn is_running(pod: &RuntimePod, id: &ContainerId) -> bool {
    pod.containers().iter().any(|container| container.id == *id && container.state == RunState::Running)
}
