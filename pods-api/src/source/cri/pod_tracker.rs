//! The pods of the container runtime as last read, and the reads that are due.
//!
//! Does no I/O and has no clock: the reconciler calls the runtime and passes the results in. Each result has the time
//! at which it was requested, and never replaces one that was requested later. Lists show which pods have changed.
//! Events show it earlier.

mod events;
mod expected;
mod facts;
mod kernel_exits;
mod lists;
mod read_plan;
mod tracked_pod;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use super::client::{KnownPod, ListedPod, Lookup, LookupScope};
use super::queue::ReadQueue;
use super::report::KernelExitReport;
use crate::pod::status::{RunState, RuntimePod};
use crate::pod::{ContainerId, PodUid};
use expected::{ExpectedChange, ExpectedChanges};
use facts::ContainerFacts;
use read_plan::ChangedPart;
use tracked_pod::TrackedPod;

/// The delays before a pod is read again after a container has failed. The runtime may report the reason OOMKilled late.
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

    /// Applies the result of a read. Returns the pod if it has changed.
    pub(super) fn apply_read(
        &mut self,
        uid: &PodUid,
        (listed, mut pod): (ListedPod, RuntimePod),
        now: Instant,
    ) -> Option<ChangedPod> {
        self.queue.finish(uid);
        let is_initial = matches!(self.initial_reads, InitialReads::Pending(_));
        self.finish_initial_read(uid);
        self.add_facts(&mut pod);
        let tracked = self.pods.entry(uid.clone()).or_default();
        tracked.failure_delays = None;
        if tracked.requested_at().is_some_and(|newer| newer > pod.requested_at()) {
            return None;
        }
        if tracked.apply_list(uid, &listed, pod.listed_at(), &mut self.owners) && tracked.plan.needs_list {
            tracked.enqueue(uid, ChangedPart::Anything, &mut self.queue);
        }
        // Exits before the initial read are old, and their reasons no longer change.
        let has_only_old_exits = is_initial && tracked.pod.is_none();
        if !has_only_old_exits && has_new_failure(tracked.pod.as_ref(), &pod) {
            self.timers.extend(late_reason_reads(uid, now));
        }
        let retry = tracked.schedule_unsettled_retry(&pod, self.has_events, now);
        self.timers.extend(retry.map(|(at, changed)| (at, uid.clone(), changed)));
        let has_changed = !tracked.pod.as_ref().is_some_and(|old| old.has_same_state(&pod));
        let is_reported = std::mem::take(&mut tracked.needs_report) || has_changed;
        let report = is_reported.then(|| (uid.clone(), Some(pod.clone())));
        tracked.pod = Some(pod);
        self.settle_first_processes(uid);
        self.drop_visible_changes();
        report
    }

    /// Keeps the pod as it was after a failed read, and schedules a retry. Returns the pod if this was its first read.
    pub(super) fn fail_read(&mut self, uid: &PodUid, now: Instant) -> Option<ChangedPod> {
        self.queue.fail(uid);
        self.finish_initial_read(uid);
        let tracked = self.pods.get_mut(uid)?;
        let is_first_failure = tracked.failure_delays.is_none();
        self.timers.insert((now + tracked.record_failure(), uid.clone(), ChangedPart::Anything));
        // The pod was missing in an earlier list.
        tracked.pod.take_if(|pod| pod.is_absent());
        (tracked.pod.is_none() && is_first_failure).then(|| (uid.clone(), None))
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
            let Some(uid) = self.owners.get(&lookup.0).cloned() else { return Some(lookup) };
            self.lookups.finish(&lookup);
            self.request_read(&uid, ChangedPart::Id(lookup.0));
        }
    }

    /// Applies the result of a lookup, and reads the pod. `None` means that the container belongs to no pod, or has
    /// been removed.
    pub(super) fn apply_lookup(&mut self, lookup: &Lookup, found: Option<(PodUid, ListedPod)>, now: Instant) {
        self.lookups.finish(lookup);
        let Some((uid, found)) = found else { return };
        self.owners.extend(found.ids().map(|id| (id, uid.clone())));
        let plan = &mut self.pods.entry(uid.clone()).or_default().plan;
        // A new sandbox replaces the others.
        let changed = if found.sandboxes.is_empty() {
            ChangedPart::Id(lookup.0.clone())
        } else {
            ChangedPart::Anything
        };
        plan.add(found, self.last_list, now);
        // If the start of this one was missed, so may others be.
        plan.needs_list |=
            lookup.1 == LookupScope::All && self.expected.get(&lookup.0) != Some(ExpectedChange::Started);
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
        (tracked.needs_report, tracked.plan.needs_list) = (true, true);
        self.request_read(uid, ChangedPart::Anything);
    }

    fn request_read(&mut self, uid: &PodUid, changed: ChangedPart) {
        if let Some(tracked) = self.pods.get_mut(uid) {
            tracked.enqueue(uid, changed, &mut self.queue);
        }
    }

    /// Starts the next read, if there is one and a slot is free. Also returns what is known of the pod, unless the read
    /// has to list it.
    pub(super) fn next_read(&mut self) -> Option<(PodUid, Option<KnownPod>)> {
        let uid = self.queue.next()?;
        let known = self.pods.get_mut(&uid).and_then(|tracked| tracked.plan.begin(tracked.pod.as_ref()));
        Some((uid, known))
    }

    /// Starts over with a new connection: the next list causes a read of every pod, because another runtime may answer.
    pub(super) fn start_over(&mut self) {
        self.queue.clear();
        self.lookups.clear();
        self.first_requests.clear();
        self.expected.clear();
        (self.is_starting_over, self.is_list_requested) = (true, true);
    }

    /// Enqueues the reads that have become due.
    pub(super) fn advance(&mut self, now: Instant) {
        while let Some((at, uid, changed)) = self.timers.pop_first() {
            if at > now {
                self.timers.insert((at, uid, changed));
                break;
            }
            self.request_read(&uid, changed);
        }
        for (id, change) in self.expected.take_due(now) {
            // The runtime lists a sandbox only after its start.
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
        if !matches!(&self.initial_reads, InitialReads::Pending(uids) if uids.is_empty()) {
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
        let (owners, pods) = (&self.owners, &self.pods);
        self.expected.retain(|id, change| {
            let pod = owners.get(id).and_then(|uid| pods.get(uid)?.pod.as_ref());
            !pod.is_some_and(|pod| change.is_visible(pod, id))
        });
    }
}

/// Whether a container has failed since the last read, and may still get the reason OOMKilled. If it has succeeded
/// although the kernel killed one of its processes, the event of that kill causes the reads.
fn has_new_failure(last: Option<&RuntimePod>, pod: &RuntimePod) -> bool {
    let old = last.map_or(&[][..], RuntimePod::containers);
    pod.containers().iter().any(|container| {
        container.state == RunState::Exited
            && container.exit_code != 0
            && &*container.reason != "OOMKilled"
            && !old.iter().any(|old| old.id == container.id && old.state == RunState::Exited)
    })
}

/// The reads after an exit that find a late reason.
fn late_reason_reads(uid: &PodUid, now: Instant) -> impl Iterator<Item = (Instant, PodUid, ChangedPart)> {
    LATE_REASON_DELAYS.into_iter().map(move |delay| (now + delay, uid.clone(), ChangedPart::Anything))
}

#[cfg(test)]
mod tests;
