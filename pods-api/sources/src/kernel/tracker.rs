//! Applies events and scans to the tables and the kernel's map of cgroups, and sends hints about containers.
//!
//! No I/O and no clock: the `kernel` thread passes events, scans and the time.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_core::cgroup::path::{CgroupRoot, PodPath};
use pods_api_core::pod::{CgroupId, PodUid, RuntimeHint, Snapshot};

use super::cgroups::{CgroupTable, PodCgroup};
use super::event::{CgroupMap, CgroupOwner, KernelEvent};
use super::exits::FirstExit;
use super::resolve::resolve;
use super::scan::{FoundCgroup, Scan};
use super::view::{KernelTables, KernelView};

/// How long hints are sent for a cgroup whose pod is unknown. Lookups can still find the pod later.
const HINT_TIME: Duration = Duration::from_secs(10);
const FIRST_RETRY: Duration = Duration::from_millis(10);
const LAST_RETRY: Duration = Duration::from_secs(1);
/// The time between the retries after the hints. All such cgroups are retried together, because there can be
/// many.
const LATE_RETRY: Duration = Duration::from_secs(5);
/// The shortest time between two [`RuntimeHint::Everything`]. Each one causes a list of all containers.
const EVERYTHING_INTERVAL: Duration = Duration::from_secs(1);
/// The most retries in one [`Tracker::advance`], so that events do not wait for them.
const RETRY_BATCH: usize = 128;

/// The retries of a new cgroup. The hints can help the server to find the pod.
#[derive(Debug)]
struct PendingCgroup {
    delay: Duration,
    /// `None` after the hints.
    hints_end: Option<Instant>,
}

/// How the tracker has learned of a cgroup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FoundBy {
    /// An event has reported its creation.
    Event,
    /// A scan has found it.
    Scan,
}

/// Applies events and scans. The function `H` receives the hints.
pub(super) struct Tracker<H> {
    root: CgroupRoot,
    keep: Duration,
    cgroups: CgroupTable,
    /// The new cgroups without a complete entry in the kernel's map, because their pod is unknown or the map
    /// is full. Each is under the time of its next retry.
    pending: BTreeMap<(Instant, CgroupId), PendingCgroup>,
    /// The next retry of the cgroups whose hints have ended.
    late_retry: Option<Instant>,
    /// The kernel's map of cgroups. `None` without eBPF.
    map: Option<Box<dyn CgroupMap>>,
    hint: H,
    view: Arc<KernelView>,
    /// Whether the pods are in cgroup2. The eBPF programs know only this hierarchy.
    pub(super) is_v2: bool,
    /// See [`KernelTables::scanned_up_to`].
    scanned_up_to: u64,
    /// See [`KernelTables::read_cgroups`].
    read_cgroups: u64,
    /// See [`KernelTables::host_cgroups`].
    host_cgroups: Option<Arc<BTreeSet<CgroupId>>>,
    /// Whether the tables have changed since they were published.
    is_changed: bool,
    is_scan_requested: bool,
    /// Whether events were lost since the last [`RuntimeHint::Everything`].
    is_everything_due: bool,
    last_everything: Option<Instant>,
}

impl<H: FnMut(RuntimeHint)> Tracker<H> {
    /// Creates a tracker with empty tables. A removed cgroup stays in them for the time `keep`.
    pub(super) fn new(
        root: CgroupRoot,
        keep: Duration,
        map: Option<Box<dyn CgroupMap>>,
        hint: H,
        view: Arc<KernelView>,
    ) -> Self {
        Self {
            root,
            keep,
            cgroups: CgroupTable::default(),
            pending: BTreeMap::new(),
            late_retry: None,
            map,
            hint,
            view,
            is_v2: false,
            scanned_up_to: 0,
            read_cgroups: 0,
            host_cgroups: None,
            is_changed: false,
            is_scan_requested: false,
            is_everything_due: false,
            last_everything: None,
        }
    }

    /// Applies an event.
    pub(super) fn apply(&mut self, event: KernelEvent, now: Instant, pods: &Snapshot) {
        match event {
            KernelEvent::CgroupCreated { id, path } => self.create(id, &path, FoundBy::Event, now, pods),
            KernelEvent::CgroupPopulated { id, is_populated } => self.populate(id, is_populated),
            KernelEvent::CgroupReleased(id) => self.release(id, now),
            // The eBPF programs keep the maps of processes. Exits of containers arrive by `Self::exit`.
            KernelEvent::ProcessAttached(..)
            | KernelEvent::ProcessExecuted(..)
            | KernelEvent::ProcessExited(..)
            | KernelEvent::FirstProcessExited(..) => {}
            KernelEvent::OomKilled(id, _) => {
                if let Some(cgroup) = self.cgroups.get(id)
                    && let Some(container) = &cgroup.container
                {
                    (self.hint)(RuntimeHint::OutOfMemory(container.clone()));
                }
            }
            KernelEvent::EventsLost(count) => {
                self.view.edit_report(|report| report.lost_total += count);
                self.is_scan_requested = true;
                self.is_everything_due = true;
            }
        }
    }

    /// Sets whether the pods are in cgroup2 or in cgroup v1.
    ///
    /// The two hierarchies have independent cgroup IDs. So after a switch, all known cgroups count as
    /// removed, and the results of the last scan are dropped.
    pub(super) fn use_hierarchy(&mut self, is_v2: bool, now: Instant) {
        if self.is_v2 == is_v2 {
            return;
        }

        let known: Vec<_> = self.cgroups.cgroups().iter().map(|(id, _)| id).collect();
        for id in known {
            self.release(id, now);
        }
        if let Some(host_cgroups) = &mut self.host_cgroups {
            *host_cgroups = Arc::default();
        }

        self.is_v2 = is_v2;
        self.scanned_up_to = 0;
        self.is_changed = true;
    }

    /// Returns the cgroups that only the table has, and then those that only the scan has.
    ///
    /// A scan leaves out cgroups, and events are applied while it runs. So the caller must look whether each
    /// of these exists now, and then call [`Tracker::correct`].
    pub(super) fn differences(&self, scan: &Scan) -> Vec<FoundCgroup> {
        let scanned: HashSet<_> = scan.cgroups.iter().map(|cgroup| cgroup.id).collect();
        let mut differences = Vec::new();

        for (id, known) in self.cgroups.cgroups().iter() {
            if known.released.is_none() && !scanned.contains(&id) {
                differences.push(FoundCgroup { id, path: known.path.to_string() });
            }
        }

        for found in &scan.cgroups {
            let known = self.cgroups.get(found.id);
            let is_known = known.is_some_and(|known| known.released.is_none() && *known.path == found.path);
            if !is_known {
                differences.push(found.clone());
            }
        }
        differences
    }

    /// Adds or removes a cgroup whose event is missing.
    pub(super) fn correct(&mut self, cgroup: &FoundCgroup, exists: bool, now: Instant, pods: &Snapshot) {
        if exists {
            self.create(cgroup.id, &cgroup.path, FoundBy::Scan, now, pods);
        } else {
            self.release(cgroup.id, now);
        }
    }

    /// Sets [`KernelTables::host_cgroups`] and [`KernelTables::scanned_up_to`].
    pub(super) fn finish_scan(&mut self, host_cgroups: BTreeSet<CgroupId>, scanned_up_to: u64) {
        self.host_cgroups = Some(Arc::new(host_cgroups));
        self.scanned_up_to = scanned_up_to;
        self.is_changed = true;
    }

    /// Whether the tables have the result of a scan.
    pub(super) fn is_scanned(&self) -> bool {
        self.host_cgroups.is_some()
    }

    /// The highest ID in the tables. IDs only increase.
    pub(super) fn newest_known(&self) -> u64 {
        let of_host = self.host_cgroups.as_ref().and_then(|cgroups| cgroups.last().copied());
        of_host.max(self.cgroups.cgroups().newest()).map_or(0, |id| id.0)
    }

    /// Adds to [`KernelTables::read_cgroups`].
    pub(super) fn count_read_cgroups(&mut self, count: u64) {
        self.read_cgroups += count;
        if count > 0 {
            self.is_changed = true;
        }
    }

    /// Reports the exit of a container's first process, if that process has run in the container's cgroup.
    /// Otherwise it was something else, such as a virtual machine, and its exit code is not that of the
    /// container.
    pub(super) fn exit(&mut self, exit: FirstExit) {
        if !self.is_v2 {
            return;
        }
        let FirstExit { container, first_cgroup, cgroup: last_cgroup, code } = exit;
        let is_of_container = |id: CgroupId| {
            self.cgroups.get(id).is_some_and(|cgroup| cgroup.container.as_ref() == Some(&container))
        };
        if first_cgroup.is_some_and(is_of_container) || is_of_container(last_cgroup) {
            (self.hint)(RuntimeHint::Exited(container, code));
        }
    }

    /// Does the work that has become due: forgets cgroups that were removed long ago, and retries those with
    /// an incomplete entry. Then publishes the tables to other threads if they have changed.
    pub(super) fn advance(&mut self, now: Instant, pods: &Snapshot) {
        if self.cgroups.expire(now, self.keep) {
            self.is_changed = true;
        }
        self.retry_due_cgroups(now, pods);

        // If events were lost, send a hint that causes a list of all containers of the runtime. Such hints
        // have a minimum interval.
        if self.is_everything_due && self.next_everything().is_none_or(|next| next <= now) {
            self.is_everything_due = false;
            self.last_everything = Some(now);
            (self.hint)(RuntimeHint::Everything);
        }

        if self.is_changed {
            self.is_changed = false;
            self.publish();
        }
    }

    /// Retries up to [`RETRY_BATCH`] pending cgroups whose time has come.
    fn retry_due_cgroups(&mut self, now: Instant, pods: &Snapshot) {
        for _ in 0..RETRY_BATCH {
            let Some(first) = self.pending.first_entry() else { return };
            let (due, id) = *first.key();
            if now < due {
                return;
            }
            let pending = first.remove();
            self.retry(id, &pending, now, pods);
        }
    }

    fn publish(&self) {
        self.view.edit_report(|report| report.is_table_full = self.cgroups.is_full());
        self.view.publish(KernelTables {
            cgroups: self.cgroups.cgroups().clone(),
            is_v2: self.is_v2,
            scanned_up_to: self.scanned_up_to,
            read_cgroups: self.read_cgroups,
            host_cgroups: self.host_cgroups.clone(),
        });
    }

    /// The next deadline of [`Tracker::advance`].
    pub(super) fn next_due(&self) -> Option<Instant> {
        let expiry = self.cgroups.oldest_release().map(|at| at + self.keep);
        let retry = self.pending.first_key_value().map(|((at, _), _)| *at);
        let everything = if self.is_everything_due { self.next_everything() } else { None };
        [expiry, retry, everything].into_iter().flatten().min()
    }

    /// The earliest time for the next [`RuntimeHint::Everything`]. `None` if there was none before.
    fn next_everything(&self) -> Option<Instant> {
        self.last_everything.map(|last| last + EVERYTHING_INTERVAL)
    }

    /// Returns whether events were lost since the last call, so that a scan is needed.
    pub(super) fn take_scan_request(&mut self) -> bool {
        std::mem::take(&mut self.is_scan_requested)
    }

    /// Records a new cgroup of a pod in the table and in the eBPF map of cgroups. Ignores cgroups outside of
    /// pods.
    ///
    /// For the cgroup of a container, sends a hint, so that the server asks the runtime about it. Plans a
    /// retry if the entry in the eBPF map is incomplete, for example because the pod's name is not known yet.
    fn create(&mut self, id: CgroupId, path: &str, found_by: FoundBy, now: Instant, pods: &Snapshot) {
        let Some(mut cgroup) = PodCgroup::of(path, &self.root) else { return };
        // A cgroup that has just been created is empty. One that a scan has found probably has processes. If
        // it has none, its removal only causes an unnecessary hint.
        cgroup.is_populated = found_by == FoundBy::Scan;
        let container = cgroup.own_container().cloned();

        if !self.cgroups.insert(id, cgroup) {
            // Either the cgroup is known already, or the table or the pod's share of it is full. In the
            // second case, count the cgroup as ignored. A later scan may find room.
            if self.cgroups.get(id).is_none() {
                self.view.edit_report(|report| report.ignored_total += 1);
            }
            return;
        }
        self.is_changed = true;

        let pod = self.pod_of(path, pods);
        if let Some(pod) = &pod
            && let Some(container) = &container
        {
            (self.hint)(RuntimeHint::Appeared(pod.clone(), container.clone()));
        }

        let is_complete = self.write_entry(id, pods);
        if !is_complete {
            let pending = PendingCgroup { delay: FIRST_RETRY, hints_end: Some(now + HINT_TIME) };
            self.pending.insert((now + FIRST_RETRY, id), pending);
        }
    }

    /// Records whether a cgroup has processes. Sends a hint if a container has lost its last one.
    fn populate(&mut self, id: CgroupId, is_populated: bool) {
        let Some(known) = self.cgroups.get(id) else { return };
        if known.is_populated == is_populated {
            return;
        }
        let ended = if is_populated { None } else { known.own_container().cloned() };

        self.cgroups.edit(id, |cgroup| cgroup.is_populated = is_populated);
        self.is_changed = true;
        if let Some(container) = ended {
            (self.hint)(RuntimeHint::Ended(container));
        }
    }

    /// Records that a cgroup has been removed, and deletes it from the eBPF map. If this is the first sign
    /// that a container has ended, sends a hint, so that the server asks the runtime about it.
    fn release(&mut self, id: CgroupId, now: Instant) {
        let Some(cgroup) = self.cgroups.release(id, now) else { return };
        self.is_changed = true;
        if self.is_v2
            && let Some(map) = &mut self.map
        {
            map.remove(id);
        }

        // In cgroup v1, no event comes before the removal. In cgroup2, an earlier event reports that the
        // cgroup is empty. If the cgroup still counts as populated, that event was lost.
        let is_first_sign = cgroup.is_populated || !self.is_v2;
        if is_first_sign && let Some(container) = cgroup.own_container() {
            (self.hint)(RuntimeHint::Ended(container.clone()));
        }
    }

    /// Tries again to complete the entry of a new cgroup in the eBPF map. The entry needs the name of the
    /// pod, which is unknown until the pod is in `pods`.
    ///
    /// For the first [`HINT_TIME`], the retries have growing pauses, and each sends a hint that makes the
    /// server ask the runtime about the container. After that, `retry_late` schedules rare retries without
    /// hints.
    fn retry(&mut self, id: CgroupId, pending: &PendingCgroup, now: Instant, pods: &Snapshot) {
        let Some(cgroup) = self.cgroups.get(id).filter(|cgroup| cgroup.released.is_none()).cloned() else {
            return;
        };
        let container = cgroup.own_container().cloned();
        let pod = self.pod_of(&cgroup.path, pods);

        let is_pod_known = pod.as_ref().is_some_and(|pod| pods.get(pod.as_str()).is_some());
        if is_pod_known {
            let is_complete = self.write_entry(id, pods);
            if !is_complete {
                // The map is full, so hints would not help.
                self.retry_late(id, pending, now);
            }
            return;
        }

        // The pod is still unknown, and the time for hints is not over.
        if pending.hints_end.is_some_and(|end| now < end) {
            let delay = (pending.delay * 2).min(LAST_RETRY);
            self.pending.insert((now + delay, id), PendingCgroup { delay, ..*pending });
            if let Some(pod) = pod
                && let Some(container) = container
            {
                (self.hint)(RuntimeHint::Appeared(pod, container));
            }
            return;
        }

        // The time for hints is over. `retry_late` clears `hints_end`, so each container is counted only
        // once.
        let have_hints_just_ended = pending.hints_end.is_some();
        if have_hints_just_ended && container.is_some() {
            tracing::debug!(cgroup = &*cgroup.path, "no source knows the pod of this cgroup");
            self.view.edit_report(|report| report.unknown_total += 1);
        }
        self.retry_late(id, pending, now);
    }

    /// Ends the hints for a cgroup, and adds it to the next retry that all such cgroups share.
    fn retry_late(&mut self, id: CgroupId, pending: &PendingCgroup, now: Instant) {
        // Without the map, there is no entry to complete.
        if self.map.is_none() || !self.is_v2 {
            return;
        }
        let next = match self.late_retry {
            Some(planned) if now < planned => planned,
            _ => now + LATE_RETRY,
        };
        self.late_retry = Some(next);
        self.pending.insert((next, id), PendingCgroup { hints_end: None, ..*pending });
    }

    /// Writes the pod and the container of a cgroup to the eBPF map of cgroups, which exists only for
    /// cgroup2.
    ///
    /// Returns `true` if nothing is left to do, because the entry is complete or the cgroup needs none.
    /// Returns `false` if the caller should retry: the pod or its name is not known yet, or a write has
    /// failed. An entry without the name is written nevertheless.
    fn write_entry(&mut self, id: CgroupId, pods: &Snapshot) -> bool {
        let Some(cgroup) = self.cgroups.get(id) else { return true };
        // The cgroups that a container creates below its own get no entry.
        if !cgroup.is_of_runtime {
            return true;
        }

        let container = cgroup.container.clone();
        let Some(pod) = self.pod_of(&cgroup.path, pods) else { return false };
        let name = pods.get(pod.as_str()).map(|record| (record.namespace().clone(), record.name().clone()));
        let has_name = name.is_some();

        let map = match &mut self.map {
            Some(map) if self.is_v2 => map,
            // There is no map to write to. The retries still help to find the pod, so they go on until it is
            // known.
            _ => return has_name,
        };
        // If the eBPF programs have missed the creation of this pod or container, make them report its
        // events.
        if !cgroup.is_nested {
            let is_tracked = map.track(id, container.is_some());
            if !is_tracked {
                return false;
            }
        }
        let is_written = map.put(id, &CgroupOwner { pod, container, name });
        is_written && has_name
    }

    fn pod_of(&self, path: &str, pods: &Snapshot) -> Option<PodUid> {
        resolve(PodPath::parse(path, &self.root)?.uid, pods)
    }
}

#[cfg(test)]
mod tests;
