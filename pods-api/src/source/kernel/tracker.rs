//! Applies events and scans to the tables and the kernel's map of cgroups, and sends hints about containers.
//!
//! No I/O and no clock: the `kernel` thread passes events, scans and the time.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::cgroup_path::{CgroupRoot, PodPath};
use super::cgroups::{CgroupTable, PodCgroup};
use super::event::{CgroupMap, CgroupOwner, KernelEvent};
use super::exits::FirstExit;
use super::resolve::resolve;
use super::scan::{FoundCgroup, Scan};
use super::view::{KernelTables, KernelView};
use crate::pod::{CgroupId, PodUid, RuntimeHint, Snapshot};

/// How long hints are sent for a cgroup whose pod is unknown. Lookups can still find the pod later.
const HINT_TIME: Duration = Duration::from_secs(10);
const FIRST_RETRY: Duration = Duration::from_millis(10);
const LAST_RETRY: Duration = Duration::from_secs(1);
/// The time between the retries after the hints. All such cgroups are retried together, because there can be many.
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

/// Applies events and scans. The function `H` receives the hints.
pub(super) struct Tracker<H> {
    root: CgroupRoot,
    keep: Duration,
    cgroups: CgroupTable,
    /// The new cgroups without a complete entry in the kernel's map, because their pod is unknown or the map is full.
    /// Each is under the time of its next retry.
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
            KernelEvent::CgroupCreated { id, path } => self.create(id, &path, true, now, pods),
            KernelEvent::CgroupPopulated { id, is_populated } => self.populate(id, is_populated),
            KernelEvent::CgroupReleased(id) => self.release(id, now),
            // The eBPF programs keep the maps of processes. Exits of containers arrive by `Self::exit`.
            KernelEvent::ProcessAttached(..)
            | KernelEvent::ProcessExecuted(..)
            | KernelEvent::ProcessExited(..)
            | KernelEvent::FirstProcessExited(..) => {}
            KernelEvent::OomKilled(cgroup, _) => {
                let cgroup = self.cgroups.get(cgroup);
                if let Some(container) = cgroup.and_then(|cgroup| cgroup.container.clone()) {
                    (self.hint)(RuntimeHint::OutOfMemory(container));
                }
            }
            KernelEvent::EventsLost(count) => {
                self.view.edit_report(|report| report.lost_total += count);
                self.is_scan_requested = true;
                self.is_everything_due = true;
            }
        }
    }

    /// Sets the hierarchy that has the pods. The IDs in v1 and v2 are independent, so no known cgroup exists in the other one.
    pub(super) fn use_hierarchy(&mut self, is_v2: bool, now: Instant) {
        if self.is_v2 != is_v2 {
            let known: Vec<_> = self.cgroups.cgroups().iter().map(|(id, _)| id).collect();
            known.into_iter().for_each(|id| self.release(id, now));
            self.host_cgroups.iter_mut().for_each(|cgroups| *cgroups = Arc::default());
            (self.is_v2, self.scanned_up_to, self.is_changed) = (is_v2, 0, true);
        }
    }

    /// Returns the cgroups that only the table has, and then those that only the scan has.
    ///
    /// A scan leaves out cgroups, and events are applied while it runs. So the caller must look whether each of these exists
    /// now, and then call [`Tracker::correct`].
    pub(super) fn differences(&self, scan: &Scan) -> Vec<FoundCgroup> {
        let found: HashSet<_> = scan.cgroups.iter().map(|cgroup| cgroup.id).collect();
        let known = self.cgroups.cgroups().iter().filter(|(_, cgroup)| cgroup.released.is_none());
        let missing = known.filter(|(id, _)| !found.contains(id));
        let is_known = |found: &FoundCgroup| {
            self.cgroups
                .get(found.id)
                .is_some_and(|known| known.released.is_none() && *known.path == found.path)
        };
        let missing = missing.map(|(id, cgroup)| FoundCgroup { id, path: cgroup.path.to_string() });
        missing.chain(scan.cgroups.iter().filter(|found| !is_known(found)).cloned()).collect()
    }

    /// Adds or removes a cgroup whose event is missing.
    pub(super) fn correct(&mut self, cgroup: &FoundCgroup, exists: bool, now: Instant, pods: &Snapshot) {
        if exists {
            self.create(cgroup.id, &cgroup.path, false, now, pods);
        } else {
            self.release(cgroup.id, now);
        }
    }

    /// Sets [`KernelTables::host_cgroups`] and [`KernelTables::scanned_up_to`].
    pub(super) fn finish_scan(&mut self, host_cgroups: BTreeSet<CgroupId>, scanned_up_to: u64) {
        (self.host_cgroups, self.scanned_up_to) = (Some(Arc::new(host_cgroups)), scanned_up_to);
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
        self.is_changed |= count > 0;
    }

    /// Reports the exit of a container's first process, if that process has run in the container's cgroup. Otherwise it
    /// was something else, such as a virtual machine, and its exit code is not that of the container.
    pub(super) fn exit(&mut self, FirstExit { container, first_cgroup, cgroup, code }: FirstExit) {
        let mut cgroups = first_cgroup.into_iter().chain([cgroup]).filter_map(|id| self.cgroups.get(id));
        if self.is_v2 && cgroups.any(|cgroup| cgroup.container.as_ref() == Some(&container)) {
            (self.hint)(RuntimeHint::Exited(container, code));
        }
    }

    /// Handles deadlines, and publishes the tables if they have changed.
    pub(super) fn advance(&mut self, now: Instant, pods: &Snapshot) {
        self.is_changed |= self.cgroups.expire(now, self.keep);
        for _ in 0..RETRY_BATCH {
            let Some(due) = self.pending.first_entry().filter(|first| first.key().0 <= now) else { break };
            let ((_, id), pending) = due.remove_entry();
            self.retry(id, &pending, now, pods);
        }
        if self.is_everything_due && self.next_everything().is_none_or(|next| next <= now) {
            self.is_everything_due = false;
            self.last_everything = Some(now);
            (self.hint)(RuntimeHint::Everything);
        }
        if std::mem::take(&mut self.is_changed) {
            self.view.edit_report(|report| report.is_table_full = self.cgroups.is_full());
            self.view.publish(KernelTables {
                cgroups: self.cgroups.cgroups().clone(),
                is_v2: self.is_v2,
                scanned_up_to: self.scanned_up_to,
                read_cgroups: self.read_cgroups,
                host_cgroups: self.host_cgroups.clone(),
            });
        }
    }

    /// The next deadline of [`Tracker::advance`].
    pub(super) fn next_due(&self) -> Option<Instant> {
        let expiry = self.cgroups.oldest_release().map(|at| at + self.keep);
        let retry = self.pending.first_key_value().map(|((at, _), _)| *at);
        let everything = self.next_everything().filter(|_| self.is_everything_due);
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

    fn create(&mut self, id: CgroupId, path: &str, is_seen_from_start: bool, now: Instant, pods: &Snapshot) {
        let Some(mut cgroup) = PodCgroup::of(path, &self.root) else { return };
        // A cgroup that a scan has found probably has processes. If not, its removal only causes an unnecessary hint.
        cgroup.is_populated = !is_seen_from_start;
        let container = cgroup.own_container().cloned();
        if !self.cgroups.insert(id, cgroup) {
            // The table or the pod's share of it is full. A later scan may find room.
            if self.cgroups.get(id).is_none() {
                self.view.edit_report(|report| report.ignored_total += 1);
            }
            return;
        }
        self.is_changed = true;
        let pod = self.pod_of(path, pods);
        if let (Some(pod), Some(container)) = (&pod, &container) {
            (self.hint)(RuntimeHint::Appeared(pod.clone(), container.clone()));
        }
        if !self.write_entry(id, pods) {
            let pending = PendingCgroup { delay: FIRST_RETRY, hints_end: Some(now + HINT_TIME) };
            self.pending.insert((now + FIRST_RETRY, id), pending);
        }
    }

    fn populate(&mut self, id: CgroupId, is_populated: bool) {
        let Some(known) = self.cgroups.get(id).filter(|known| known.is_populated != is_populated) else {
            return;
        };
        let ended = known.own_container().filter(|_| !is_populated).cloned();
        self.cgroups.edit(id, |cgroup| cgroup.is_populated = is_populated);
        self.is_changed = true;
        if let Some(container) = ended {
            (self.hint)(RuntimeHint::Ended(container));
        }
    }

    fn release(&mut self, id: CgroupId, now: Instant) {
        let Some(cgroup) = self.cgroups.release(id, now) else { return };
        self.is_changed = true;
        if let Some(map) = self.map.as_mut().filter(|_| self.is_v2) {
            map.remove(id);
        }
        // In v1, the removal of the cgroup is the first event at the end of a container. In v2, there was an earlier
        // event, unless it was lost.
        if let Some(container) = cgroup.own_container().filter(|_| cgroup.is_populated || !self.is_v2) {
            (self.hint)(RuntimeHint::Ended(container.clone()));
        }
    }

    /// Tries again to find the pod of a new cgroup, and to complete its entry in the kernel's map.
    fn retry(&mut self, id: CgroupId, pending: &PendingCgroup, now: Instant, pods: &Snapshot) {
        let Some(cgroup) = self.cgroups.get(id).filter(|cgroup| cgroup.released.is_none()).cloned() else {
            return;
        };
        let (container, pod) = (cgroup.own_container().cloned(), self.pod_of(&cgroup.path, pods));
        let is_known = pod.as_ref().is_some_and(|pod| pods.get(pod.as_str()).is_some());
        if is_known && self.write_entry(id, pods) {
            return;
        }
        // If the pod is known, the map is full, and hints would not help.
        if !is_known && pending.hints_end.is_some_and(|end| now < end) {
            let delay = (pending.delay * 2).min(LAST_RETRY);
            self.pending.insert((now + delay, id), PendingCgroup { delay, ..*pending });
            if let (Some(pod), Some(container)) = (pod, container) {
                (self.hint)(RuntimeHint::Appeared(pod, container));
            }
            return;
        }
        if !is_known && pending.hints_end.is_some() && container.is_some() {
            tracing::debug!(cgroup = &*cgroup.path, "no source knows the pod of this cgroup");
            self.view.edit_report(|report| report.unknown_total += 1);
        }
        // Without the map, there is no entry to complete.
        if self.map.is_some() && self.is_v2 {
            let next =
                *self.late_retry.insert(self.late_retry.filter(|at| now < *at).unwrap_or(now + LATE_RETRY));
            self.pending.insert((next, id), PendingCgroup { hints_end: None, ..*pending });
        }
    }

    /// Writes the entry of a cgroup to the kernel's map, which contains only cgroups of cgroup2. Returns whether the
    /// entry is complete or the cgroup needs none. Until a source reports the pod, the entry lacks the pod's name.
    fn write_entry(&mut self, id: CgroupId, pods: &Snapshot) -> bool {
        let cgroup = self.cgroups.get(id).filter(|cgroup| cgroup.is_of_runtime);
        let Some(cgroup) = cgroup else { return true };
        let container = cgroup.container.clone();
        let Some(pod) = self.pod_of(&cgroup.path, pods) else { return false };
        let name = pods.get(pod.as_str()).map(|record| (record.namespace().clone(), record.name().clone()));
        let has_name = name.is_some();
        let map = self.map.as_mut().filter(|_| self.is_v2);
        map.is_none_or(|map| {
            (cgroup.is_nested || map.track(id, container.is_some()))
                && map.put(id, &CgroupOwner { pod, container, name })
        }) && has_name
    }

    fn pod_of(&self, path: &str, pods: &Snapshot) -> Option<PodUid> {
        resolve(PodPath::parse(path, &self.root)?.uid, pods)
    }
}

#[cfg(test)]
mod tests;
