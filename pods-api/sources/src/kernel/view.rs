//! The data that the `kernel` thread shares with other threads: its tables and its report.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Instant;

use pods_api_common::CgroupCount;
use pods_api_core::pod::{ArcCell, ArcCellGuard, CgroupId, ContainerId, Pid, WatchExits};
use pods_api_core::sizing::supported_node;
use pods_api_process::durations::format_age;
use pods_api_process::lock;
use rustix::event::{EventfdFlags, eventfd};

use super::cgroups::PodCgroups;
use super::processes::ProcessMaps;

/// The most first processes that can wait for the `kernel` thread. The exits of further ones come from the
/// runtime.
const MAX_NEW_FIRST_PROCESSES: usize = supported_node::CONTAINERS;

/// The known cgroups at one moment.
#[derive(Debug, Clone, Default)]
pub struct KernelTables {
    pub cgroups: PodCgroups,
    /// Whether the cgroups are in cgroup2.
    pub(crate) is_v2: bool,
    /// The cgroups up to this one are older than the last scan. If the tables lack one of them, no scan will
    /// find it.
    pub(super) scanned_up_to: u64,
    /// How many of the [`CgroupCount::Reported`] events the thread has read.
    pub(super) read_cgroups: u64,
    /// The cgroups outside of pods that the last scan has found. `None` before the first scan.
    pub(super) host_cgroups: Option<Arc<BTreeSet<CgroupId>>>,
}

/// The state of the `kernel` thread.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KernelReport {
    /// The source of events, such as `inotify`. `None` if there is none.
    pub events: Option<&'static str>,
    /// Where the hierarchy with the pods is mounted. `None` if no hierarchy can be read.
    pub hierarchy: Option<String>,
    /// The directory of `--cgroup-root` in this hierarchy.
    pub root: Option<PathBuf>,
    /// What does not work, and how to fix it.
    pub problem: Option<String>,
    /// Whether the processes of pods are outside of the server's PID namespace.
    pub lacks_processes: bool,
    /// Whether the table of cgroups is full.
    pub is_table_full: bool,
    /// When the whole hierarchy was last scanned.
    pub last_scan: Option<Instant>,
    /// The running containers whose exit the kernel will report with its code.
    pub first_processes: usize,
    /// The events since the start.
    pub events_total: u64,
    /// The lost events since the start.
    pub lost_total: u64,
    /// The scans of the whole hierarchy since the start.
    pub scans_total: u64,
    /// The containers whose pod no source has reported in time.
    pub unknown_total: u64,
    /// How often the table, or a pod's share of it, had no room for a cgroup.
    pub ignored_total: u64,
}

impl KernelReport {
    /// Whether lookups miss pods. Scans replace missing events, so these are no reason.
    pub fn is_degraded(&self) -> bool {
        self.lacks_processes || self.is_table_full || self.missing_root().is_some()
    }

    /// The directory of `--cgroup-root`, if it does not exist now. The kubelet may create it after the
    /// server's start.
    pub(crate) fn missing_root(&self) -> Option<&PathBuf> {
        self.root.as_ref().filter(|root| matches!(root.try_exists(), Ok(false)))
    }
}

/// The tables and the report. The `kernel` thread writes them, and requests and scrapes read them.
#[derive(Debug)]
pub struct KernelView {
    tables: ArcCell<KernelTables>,
    /// `None` without eBPF.
    pub processes: Option<Arc<ProcessMaps>>,
    /// The `runtime` thread adds the first processes of containers, and the `kernel` thread takes them.
    new_first_processes: Mutex<Vec<(ContainerId, Pid)>>,
    /// Written by the `kernel` thread, read by scrapes. Locked only for a copy.
    report: Mutex<KernelReport>,
    /// Woken after each publication. The lock is held meanwhile, because waking never blocks.
    wakers: Mutex<Vec<Waker>>,
    /// Set to request a scan, and cleared by the `kernel` thread. `Relaxed` is enough, because `wakeup`
    /// orders the accesses.
    is_scan_requested: AtomicBool,
    /// The same for a sweep of the processes.
    is_sweep_requested: AtomicBool,
    /// Set to stop the `kernel` thread. `Relaxed` is enough here, too.
    is_stopping: AtomicBool,
    /// An eventfd that wakes the `kernel` thread.
    pub(super) wakeup: OwnedFd,
}

impl KernelView {
    pub fn new(processes: Option<Arc<ProcessMaps>>) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            tables: ArcCell::default(),
            processes,
            new_first_processes: Mutex::default(),
            report: Mutex::default(),
            wakers: Mutex::default(),
            is_scan_requested: AtomicBool::new(false),
            is_sweep_requested: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            wakeup: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
        }))
    }

    /// Returns the newest report.
    pub fn report(&self) -> KernelReport {
        lock(&self.report).clone()
    }

    /// The containers whose cgroup has processes. `None` unless the kernel reports each cgroup that appears
    /// or becomes empty.
    pub(crate) fn watched_containers(&self) -> Option<HashSet<ContainerId>> {
        let report = self.report();
        let tables = self.tables();
        let has_problem = report.problem.is_some() || report.is_degraded();
        if !tables.is_v2 || report.events.is_none() || has_problem {
            return None;
        }

        let cgroups = tables.cgroups.iter().map(|(_, cgroup)| cgroup);
        let populated = cgroups.filter(|cgroup| cgroup.is_populated && cgroup.released.is_none());
        Some(populated.filter_map(|cgroup| cgroup.own_container().cloned()).collect())
    }

    /// Describes the state in one line, for `/readyz?verbose` and `doctor`.
    pub fn summary(&self, now: Instant) -> String {
        let report = self.report();
        let mut text = match &report.hierarchy {
            Some(mount) => format!(
                "{} cgroups of pods and containers below {mount}, events: {}",
                self.tables().cgroups.iter().filter(|(_, cgroup)| cgroup.released.is_none()).count(),
                report.events.unwrap_or("none")
            ),
            None => "no cgroup hierarchy".to_owned(),
        };
        if let Some(scan) = report.last_scan {
            text = format!("{text}, last scan {} ago", format_age(scan, now));
        }
        if report.lost_total > 0 {
            text = format!("{text}, {} events lost", report.lost_total);
        }

        if let Some(root) = report.missing_root() {
            text = format!(
                "{text}; {} does not exist, so no process is in a pod; correct --cgroup-root, or leave it out",
                root.display()
            );
        }
        if report.is_table_full {
            text.push_str(
                "; there are too many cgroups, so new ones are ignored; look for pods that create many",
            );
        }
        if let Some(problem) = &report.problem {
            text = format!("{text}; {problem}");
        }
        text
    }

    /// Whether the `kernel` thread can report the exits of first processes.
    pub fn can_watch_exits(&self) -> bool {
        self.processes.as_ref().is_some_and(|processes| processes.sees_pods)
    }

    /// Reads a number about new cgroups. `None` without eBPF.
    pub(super) fn cgroup_count(&self, which: CgroupCount) -> Option<u64> {
        self.processes.as_ref()?.cgroup_count(which)
    }

    /// Whether the eBPF programs have reported a new cgroup that these tables do not have yet.
    pub(super) fn is_ahead_of(&self, tables: &KernelTables) -> bool {
        self.cgroup_count(CgroupCount::Reported).is_some_and(|reported| reported > tables.read_cgroups)
    }

    /// Returns the first processes that were added since the last call.
    pub(super) fn take_first_processes(&self) -> Vec<(ContainerId, Pid)> {
        std::mem::take(&mut lock(&self.new_first_processes))
    }

    /// The known cgroups.
    pub fn tables(&self) -> ArcCellGuard<KernelTables> {
        self.tables.load()
    }

    pub(super) fn add_waker(&self, waker: &Waker) {
        lock(&self.wakers).push(waker.clone());
    }

    /// Requests a scan of the hierarchy.
    pub(super) fn request_scan(&self) {
        self.is_scan_requested.store(true, Ordering::Relaxed);
        self.wake_thread();
    }

    /// Returns whether a scan was requested since the last call.
    pub(super) fn take_scan_request(&self) -> bool {
        self.is_scan_requested.swap(false, Ordering::Relaxed)
    }

    /// Requests a search for processes whose exit the eBPF programs have missed.
    pub(super) fn request_sweep(&self) {
        self.is_sweep_requested.store(true, Ordering::Relaxed);
        self.wake_thread();
    }

    /// Returns whether a sweep was requested since the last call.
    pub(super) fn take_sweep_request(&self) -> bool {
        self.is_sweep_requested.swap(false, Ordering::Relaxed)
    }

    pub(super) fn stop_thread(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.wake_thread();
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Wakes the `kernel` thread.
    pub(super) fn wake_thread(&self) {
        // This fails only if the counter is full. Then the thread has been woken already.
        let _ = rustix::io::write(&self.wakeup, &1_u64.to_ne_bytes());
    }

    pub(super) fn edit_report(&self, edit: impl FnOnce(&mut KernelReport)) {
        edit(&mut lock(&self.report));
    }

    pub(super) fn publish(&self, tables: KernelTables) {
        self.tables.store(Arc::new(tables));
        for waker in lock(&self.wakers).iter() {
            waker.wake_by_ref();
        }
    }
}

impl WatchExits for KernelView {
    fn watch(&self, container: ContainerId, first_process: Pid) {
        let mut new = lock(&self.new_first_processes);
        if new.len() < MAX_NEW_FIRST_PROCESSES {
            new.push((container, first_process));
        }
        drop(new);
        self.wake_thread();
    }
}
