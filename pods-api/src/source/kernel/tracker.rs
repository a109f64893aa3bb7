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
use super::scan::Scan;
use super::view::{KernelTables, KernelView};
use crate::pod::{CgroupId, Pid, PodUid, RuntimeHint, Snapshot};

/// How long hints are sent for a cgroup whose pod is unknown. Lookups can still find the pod later.
const HINT_TIME: Duration = Duration::from_secs(10);
const FIRST_RETRY: Duration = Duration::from_millis(10);
const LAST_RETRY: Duration = Duration::from_secs(1);
/// The time between retries of the cgroups in [`Tracker::late`].
const LATE_RETRY: Duration = Duration::from_secs(5);
/// The shortest time between two [`RuntimeHint::Everything`]. Each one causes a list of all containers.
const EVERYTHING_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of cgroups that are retried. Above the limit, the entry of a new cgroup in the kernel's map can
/// be missing, or lack the pod's name.
const MAX_PENDING: usize = 8_192;

/// The retries of a new cgroup. The hints can help the server to find the pod.
#[derive(Debug)]
struct PendingCgroup {
    next: Instant,
    delay: Duration,
    hints_end: Instant,
}

/// Applies events and scans. The function `H` receives the hints.
pub(super) struct Tracker<H> {
    root: CgroupRoot,
    keep: Duration,
    cgroups: CgroupTable,
    /// The new cgroups without a complete entry in the kernel's map, because their pod is unknown or the map is full.
    pending: BTreeMap<CgroupId, PendingCgroup>,
    /// The cgroups that still have no complete entry after the hints. They are retried together, because there can be
    /// many.
    late: BTreeSet<CgroupId>,
    late_retry: Option<Instant>,
    /// The kernel's map of cgroups. `None` without eBPF.
    map: Option<Box<dyn CgroupMap>>,
    hint: H,
    view: Arc<KernelView>,
    /// Whether the pods are in cgroup2. The eBPF programs know only this hierarchy.
    pub(super) is_v2: bool,
    /// See [`KernelTables::unreported_before_scan`].
    unreported_before_scan: Option<u64>,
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
            late: BTreeSet::new(),
            late_retry: None,
            map,
            hint,
            view,
            is_v2: false,
            unreported_before_scan: None,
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

    /// Applies a scan. If the scan is complete, a known cgroup that it did not find was removed.
    pub(super) fn apply_scan(&mut self, scan: &Scan, is_v2: bool, now: Instant, pods: &Snapshot) {
        // The IDs in v1 and v2 are independent, so no known cgroup exists in the other hierarchy.
        let is_other_hierarchy = self.is_v2 != is_v2;
        let is_complete = scan.missing.is_none();
        let found: HashSet<_> = scan.cgroups.iter().map(|cgroup| cgroup.id).collect();
        let removed = |(id, cgroup): (CgroupId, &Arc<PodCgroup>)| {
            let is_missing = is_other_hierarchy || (is_complete && !found.contains(&id));
            (cgroup.released.is_none() && is_missing).then_some(id)
        };
        let removed: Vec<_> = self.cgroups.cgroups().iter().filter_map(removed).collect();
        for id in removed {
            self.release(id, now);
        }
        self.is_v2 = is_v2;
        self.is_changed |= is_other_hierarchy;
        for found in &scan.cgroups {
            self.create(found.id, &found.path, false, now, pods);
        }
    }

    /// Sets [`KernelTables::unreported_before_scan`].
    pub(super) fn set_unreported_before_scan(&mut self, count: Option<u64>) {
        self.is_changed |= std::mem::replace(&mut self.unreported_before_scan, count) != count;
    }

    /// Sets [`KernelTables::host_cgroups`].
    pub(super) fn set_host_cgroups(&mut self, cgroups: BTreeSet<CgroupId>) {
        (self.host_cgroups, self.is_changed) = (Some(Arc::new(cgroups)), true);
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

    /// Removes processes from the kernel's map if `is_alive` returns `false`, because the programs can miss an exit.
    pub(super) fn sweep(&mut self, is_alive: impl Fn(Pid) -> bool) {
        if let Some(map) = &mut self.map {
            map.sweep_processes(&is_alive);
        }
    }

    /// Handles deadlines, and publishes the tables if they have changed.
    pub(super) fn advance(&mut self, now: Instant, pods: &Snapshot) {
        self.is_changed |= self.cgroups.expire(now, self.keep);
        let due: Vec<_> =
            self.pending.iter().filter(|(_, pending)| pending.next <= now).map(|(id, _)| *id).collect();
        for id in due {
            self.retry(id, now, pods);
        }
        if self.late_retry.is_some_and(|next| next <= now) {
            let late = std::mem::take(&mut self.late);
            self.late = late.into_iter().filter(|id| !self.write_entry(*id, pods)).collect();
            self.late_retry = Some(now + LATE_RETRY);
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
                unreported_before_scan: self.unreported_before_scan,
                read_cgroups: self.read_cgroups,
                host_cgroups: self.host_cgroups.clone(),
            });
        }
    }

    /// The next deadline of [`Tracker::advance`].
    pub(super) fn next_due(&self) -> Option<Instant> {
        let expiry = self.cgroups.oldest_release().map(|at| at + self.keep);
        let retry = self.pending.values().map(|pending| pending.next).min();
        let everything = self.next_everything().filter(|_| self.is_everything_due);
        let late_retry = self.late_retry.filter(|_| !self.late.is_empty());
        [expiry, retry, late_retry, everything].into_iter().flatten().min()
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
            if is_seen_from_start && self.cgroups.get(id).is_none() {
                self.set_unreported_before_scan(None);
            }
            return;
        }
        self.is_changed = true;
        let pod = self.pod_of(path, pods);
        if let (Some(pod), Some(container)) = (&pod, &container) {
            (self.hint)(RuntimeHint::Appeared(pod.clone(), container.clone()));
        }
        if !self.write_entry(id, pods) && self.pending.len() + self.late.len() < MAX_PENDING {
            let (next, hints_end) = (now + FIRST_RETRY, now + HINT_TIME);
            self.pending.insert(id, PendingCgroup { next, delay: FIRST_RETRY, hints_end });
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
        self.pending.remove(&id);
        self.late.remove(&id);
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
    fn retry(&mut self, id: CgroupId, now: Instant, pods: &Snapshot) {
        let Some(mut pending) = self.pending.remove(&id).filter(|_| !self.write_entry(id, pods)) else {
            return;
        };
        let Some(cgroup) = self.cgroups.get(id) else { return };
        let container = cgroup.own_container().cloned();
        let pod = self.pod_of(&cgroup.path, pods);
        // If the pod is known, the map is full, and hints would not help.
        let is_known = pod.as_ref().is_some_and(|pod| pods.get(pod.as_str()).is_some());
        if !is_known && now < pending.hints_end {
            pending.delay = (pending.delay * 2).min(LAST_RETRY);
            pending.next = now + pending.delay;
            self.pending.insert(id, pending);
            if let (Some(pod), Some(container)) = (pod, container) {
                (self.hint)(RuntimeHint::Appeared(pod, container));
            }
            return;
        }
        if !is_known && container.is_some() {
            tracing::debug!(cgroup = &*cgroup.path, "no source knows the pod of this cgroup");
            self.view.edit_report(|report| report.unknown_total += 1);
        }
        // Without the map, there is no entry to complete.
        if self.map.is_some() && self.is_v2 {
            if self.late.is_empty() {
                self.late_retry = Some(now + LATE_RETRY);
            }
            self.late.insert(id);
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
