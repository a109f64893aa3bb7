//! The pods of the container runtime as last read, and the reads that are due.
//!
//! Does no I/O and has no clock: the reconciler calls the runtime and passes the results in. Each result has
//! the time at which it was requested, and never replaces one that was requested later. Lists show which pods
//! have changed. Events show it earlier.

mod events;
mod expected;
mod facts;
mod kernel_exits;
mod lists;
mod read_plan;
mod tracked_pod;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use pods_api_core::pod::status::{RunState, RuntimePod};
use pods_api_core::pod::{ContainerId, PodUid};

use super::client::{KnownPod, ListedPod, Lookup, LookupScope};
use super::queue::ReadQueue;
use super::report::KernelExitReport;
use expected::{ExpectedChange, ExpectedChanges};
use facts::ContainerFacts;
use read_plan::ChangedPart;
use tracked_pod::TrackedPod;

/// The delays before a pod is read again after a container has failed. The runtime may report the reason
/// OOMKilled late.
const LATE_REASON_DELAYS: [Duration; 3] =
    [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(5)];

/// A changed pod with its new state. The state is `None` if every read of the pod has failed.
pub(super) type ChangedPod = (PodUid, Option<RuntimePod>);

/// The progress of reading all pods of the first list. The store gets them in one update.
#[derive(Debug, Default)]
enum InitialReads {
    #[default]
    NotListed,
    /// These pods have not been read yet.
    Pending(HashSet<PodUid>),
    Done,
}

/// All pods of the runtime.
#[derive(Debug, Default)]
pub(super) struct PodTracker {
    pods: HashMap<PodUid, TrackedPod>,
    /// The pod of each container and sandbox.
    owners: HashMap<ContainerId, PodUid>,
    facts: HashMap<ContainerId, ContainerFacts>,
    expected: ExpectedChanges,
    /// Reads that become due later.
    timers: BTreeSet<(Instant, PodUid, ChangedPart)>,
    queue: ReadQueue<PodUid>,
    /// Containers and sandboxes whose pod is unknown.
    lookups: ReadQueue<Lookup>,
    /// Whether the kernel can report the exits of first processes.
    asks_for_first_processes: bool,
    /// Running containers whose first process is unknown.
    first_requests: ReadQueue<ContainerId>,
    kernel_exits: KernelExitReport,
    /// Whether an event stream of the runtime is open.
    pub(super) has_events: bool,
    is_list_requested: bool,
    /// When the last full list was requested.
    last_list: Option<Instant>,
    /// Whether the next list causes a read of every pod.
    is_starting_over: bool,
    initial_reads: InitialReads,
}

impl PodTracker {
    pub(super) fn new(asks_for_first_processes: bool) -> Self {
        Self { asks_for_first_processes, ..Self::default() }
    }

    /// Applies the result of reading one pod from the runtime, and schedules further reads if it needs any.
    /// `listed` has the IDs of the pod's containers and sandboxes, and `pod` has their statuses.
    ///
    /// Returns the pod for the store if it has changed, or if the store has asked for it. Ignores the result
    /// if the tracker already has a state of the pod that was requested later.
    pub(super) fn apply_read(
        &mut self,
        uid: &PodUid,
        (listed, mut pod): (ListedPod, RuntimePod),
        now: Instant,
    ) -> Option<ChangedPod> {
        self.queue.finish(uid);
        let is_starting_up = matches!(self.initial_reads, InitialReads::Pending(_));
        self.finish_initial_read(uid);
        // Events and the kernel may have reported exits that the runtime's statuses do not show yet.
        self.add_facts(&mut pod);

        let tracked = self.pods.entry(uid.clone()).or_default();
        tracked.failure_delays = None;
        let is_outdated = tracked.requested_at().is_some_and(|known| known > pod.requested_at());
        if is_outdated {
            return None;
        }

        // If an ID was added or removed during the read, only another list of the pod shows which IDs are
        // right.
        let ids_differ = tracked.apply_list(uid, &listed, pod.listed_at(), &mut self.owners);
        if ids_differ && tracked.plan.needs_list {
            tracked.enqueue(uid, ChangedPart::Anything, &mut self.queue);
        }

        // The runtime may add the reason OOMKilled some time after a container has failed, so read the pod
        // again later. The first read at startup finds only old exits, whose reasons no longer change.
        let has_only_old_exits = is_starting_up && tracked.pod.is_none();
        if !has_only_old_exits && has_new_failure(tracked.pod.as_ref(), &pod) {
            self.timers.extend(late_reason_reads(uid, now));
        }

        // Also read it again while a container has not started or has an unknown state, or the pod IP is
        // missing.
        if let Some((at, changed)) = tracked.schedule_unsettled_retry(&pod, self.has_events, now) {
            self.timers.insert((at, uid.clone(), changed));
        }

        let has_changed = tracked.pod.as_ref().is_none_or(|old| !old.has_same_state(&pod));
        let must_report = has_changed || tracked.needs_report;
        let report = if must_report { Some((uid.clone(), Some(pod.clone()))) } else { None };
        tracked.needs_report = false;
        tracked.pod = Some(pod);

        self.settle_first_processes(uid);
        self.drop_visible_changes();
        report
    }

    /// Records that a read of a pod has failed, and schedules a retry.
    ///
    /// A pod with a known state keeps that state, and the result is `None`. If the state is unknown, the
    /// first failure in a row returns `Some((uid, None))`, which tells the store that the pod cannot be read.
    pub(super) fn fail_read(&mut self, uid: &PodUid, now: Instant) -> Option<ChangedPod> {
        self.queue.fail(uid);
        self.finish_initial_read(uid);

        let tracked = self.pods.get_mut(uid)?;
        let is_first_failure = tracked.failure_delays.is_none();
        let retry_delay = tracked.record_failure();
        self.timers.insert((now + retry_delay, uid.clone(), ChangedPart::Anything));

        // If the pod was last seen without sandboxes and containers, that state is not kept. It counts as
        // unknown.
        if tracked.pod.as_ref().is_some_and(RuntimePod::is_absent) {
            tracked.pod = None;
        }

        let has_known_state = tracked.pod.is_some();
        if has_known_state || !is_first_failure {
            return None;
        }
        Some((uid.clone(), None))
    }

    /// Requests a full list.
    pub(super) fn request_list(&mut self) {
        self.is_list_requested = true;
    }

    /// Returns whether a full list was requested since the last call.
    pub(super) fn take_list_request(&mut self) -> bool {
        std::mem::take(&mut self.is_list_requested)
    }

    /// Starts the next lookup of the pod of a container or sandbox, if there is one and a slot is free.
    pub(super) fn next_lookup(&mut self) -> Option<Lookup> {
        loop {
            let lookup = self.lookups.next()?;
            let (id, _) = &lookup;
            let Some(uid) = self.owners.get(id).cloned() else { return Some(lookup) };

            // The pod has become known while the lookup was queued, so a read is enough.
            self.lookups.finish(&lookup);
            let (id, _) = lookup;
            self.request_read(&uid, ChangedPart::Id(id));
        }
    }

    /// Applies the result of a lookup, which asks the runtime for the pod of an unknown container or sandbox.
    /// Records the IDs that were found, and enqueues a read of their pod.
    ///
    /// `found` is `None` if the ID belongs to no pod, or if the runtime has removed it.
    pub(super) fn apply_lookup(&mut self, lookup: &Lookup, found: Option<(PodUid, ListedPod)>, now: Instant) {
        self.lookups.finish(lookup);
        let Some((uid, listed)) = found else { return };
        let (id, scope) = lookup;

        // A new sandbox replaces the others, so the whole pod has to be read.
        let is_sandbox = !listed.sandboxes.is_empty();
        let changed = if is_sandbox { ChangedPart::Anything } else { ChangedPart::Id(id.clone()) };

        self.owners.extend(listed.ids().map(|listed_id| (listed_id, uid.clone())));
        let plan = &mut self.pods.entry(uid.clone()).or_default().plan;
        plan.add(listed, self.last_list, now);

        // A lookup has the scope `All` after the start or the end of a container or sandbox. If the tracker
        // is not waiting for the start, it has missed that. Then it may have missed the starts of other
        // containers, too, so the read must list the pod's IDs first.
        let follows_start_or_end = *scope == LookupScope::All;
        let is_start_expected = self.expected.get(id) == Some(ExpectedChange::Started);
        if follows_start_or_end && !is_start_expected {
            plan.needs_list = true;
        }
        self.request_read(&uid, changed);
    }

    /// Requests a full list in place of a failed lookup.
    pub(super) fn fail_lookup(&mut self, lookup: &Lookup) {
        self.lookups.finish(lookup);
        self.is_list_requested = true;
    }

    /// Lists and reads a pod as soon as possible, and returns the result even if the pod has not changed.
    fn force_report(&mut self, uid: &PodUid) {
        let tracked = self.pods.entry(uid.clone()).or_default();
        tracked.needs_report = true;
        tracked.plan.needs_list = true;
        self.request_read(uid, ChangedPart::Anything);
    }

    fn request_read(&mut self, uid: &PodUid, changed: ChangedPart) {
        if let Some(tracked) = self.pods.get_mut(uid) {
            tracked.enqueue(uid, changed, &mut self.queue);
        }
    }

    /// Starts the next read, if there is one and a slot is free. Also returns what is known of the pod,
    /// unless the read has to list it.
    pub(super) fn next_read(&mut self) -> Option<(PodUid, Option<KnownPod>)> {
        let uid = self.queue.next()?;
        let known = match self.pods.get_mut(&uid) {
            Some(tracked) => tracked.plan.begin(tracked.pod.as_ref()),
            None => None,
        };
        Some((uid, known))
    }

    /// Starts over with a new connection: the next list causes a read of every pod, because another runtime
    /// may answer.
    pub(super) fn start_over(&mut self) {
        self.queue.clear();
        self.lookups.clear();
        self.first_requests.clear();
        self.expected.clear();
        self.is_starting_over = true;
        self.is_list_requested = true;
    }

    /// Enqueues the reads of pods that have become due: those with a timer, and those that look for a change
    /// which an event has announced and the runtime's statuses have not shown yet.
    pub(super) fn advance(&mut self, now: Instant) {
        while let Some((at, uid, changed)) = self.timers.pop_first() {
            if at > now {
                // The earliest timer is not due, so put it back.
                self.timers.insert((at, uid, changed));
                break;
            }
            self.request_read(&uid, changed);
        }

        for (id, change) in self.expected.take_due(now) {
            // The runtime lists a sandbox only after its start. So after a creation, only a container can be
            // found.
            let scope =
                if change == ExpectedChange::Created { LookupScope::Containers } else { LookupScope::All };
            self.read_pod_of(&id, scope);
        }
    }

    /// When [`Self::advance`] has something to do.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let timer = self.timers.first().map(|(at, ..)| *at);
        [timer, self.expected.next_due()].into_iter().flatten().min()
    }

    /// Returns all pods, once, as soon as every pod of the first list has been read or its read has failed.
    pub(super) fn take_initial_pods(&mut self) -> Option<Vec<ChangedPod>> {
        let are_all_read = matches!(&self.initial_reads, InitialReads::Pending(uids) if uids.is_empty());
        if !are_all_read {
            return None;
        }
        self.initial_reads = InitialReads::Done;
        Some(self.pods.iter().map(|(uid, tracked)| (uid.clone(), tracked.pod.clone())).collect())
    }

    fn finish_initial_read(&mut self, uid: &PodUid) {
        if let InitialReads::Pending(uids) = &mut self.initial_reads {
            uids.remove(uid);
        }
    }

    /// Stops expecting the changes that the pods now show.
    fn drop_visible_changes(&mut self) {
        self.expected.retain(|id, change| {
            let pod = self.owners.get(id).and_then(|uid| self.pods.get(uid)?.pod.as_ref());
            let is_visible = pod.is_some_and(|pod| change.is_visible(pod, id));
            !is_visible
        });
    }
}

/// Whether a container has failed since the last read, and may still get the reason OOMKilled. If it has
/// succeeded although the kernel killed one of its processes, the event of that kill causes the reads.
fn has_new_failure(last: Option<&RuntimePod>, pod: &RuntimePod) -> bool {
    let old_containers = last.map_or(&[][..], RuntimePod::containers);
    let had_exited =
        |id: &ContainerId| old_containers.iter().any(|old| old.id == *id && old.state == RunState::Exited);
    pod.containers().iter().any(|container| {
        let has_failed = container.state == RunState::Exited && container.exit_code != 0;
        has_failed && &*container.reason != "OOMKilled" && !had_exited(&container.id)
    })
}

/// The reads after an exit that find a late reason.
fn late_reason_reads(uid: &PodUid, now: Instant) -> impl Iterator<Item = (Instant, PodUid, ChangedPart)> {
    LATE_REASON_DELAYS.into_iter().map(move |delay| (now + delay, uid.clone(), ChangedPart::Anything))
}

#[cfg(test)]
mod tests;
