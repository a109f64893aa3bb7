//! Repairs what the events have missed: scans the cgroup hierarchy, and sweeps the maps of the eBPF programs.
//!
//! Without events, the thread scans more often. Without a hierarchy, the server detects the end of containers
//! later, from the container runtime. The report shows each problem.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use pods_api_common::CgroupCount;

use super::KernelLoop;
use crate::kernel::exits::ExitWatcher;
use crate::kernel::hierarchy::Hierarchy;
use crate::kernel::inotify::InotifyFeed;
use crate::kernel::processes::exists;
use crate::kernel::scan::{Directory, FoundCgroup, Scan, scan_with_pauses};
use crate::kernel::scope::sees_pods;

/// The shortest time between requested scans, and between requested sweeps.
pub(super) const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause before a requested scan, as a multiple of the duration of the last scan. With a
/// thousand pods, a scan takes half a second, and a lookup requests one if the events may have missed a
/// cgroup.
const MIN_SCAN_PAUSE_FACTOR: u32 = 10;
/// The time between scans while there are events. These scans find cgroups that inotify does not report:
/// those that containers create below their own, and those below a new `kubepods` deep in the hierarchy.
const SCAN_INTERVAL: Duration = Duration::from_secs(300);
/// The time between scans if there are not enough inotify watches for all cgroups.
const SCAN_INTERVAL_WITH_SHORTAGE: Duration = Duration::from_secs(30);
/// The time between scans if there are no events.
const SCAN_INTERVAL_WITHOUT_EVENTS: Duration = Duration::from_secs(5);
const OTHER_PID_NAMESPACE: &str = "this server is not in the node's PID namespace, so it finds no process, and exits \
    come only from the runtime; set hostPID: true";

/// What a scan adds to the report.
struct ScanOutcome {
    started: Instant,
    /// `None` if no hierarchy can be read.
    hierarchy: Option<Hierarchy>,
    /// Whether the processes of pods are outside of the server's PID namespace.
    lacks_processes: bool,
    problems: Vec<String>,
}

/// The times of work that runs regularly, and earlier on request.
pub(super) struct Schedule {
    pub(super) next: Instant,
    /// The earliest time for a requested run.
    earliest: Instant,
}

impl Schedule {
    pub(super) fn due_now() -> Self {
        Self { next: Instant::now(), earliest: Instant::now() }
    }

    /// Plans the next run when the one that began at `started` has ended.
    fn after_run(started: Instant, interval: Duration) -> Self {
        let pause = MIN_SCAN_INTERVAL.max(started.elapsed() * MIN_SCAN_PAUSE_FACTOR);
        Self { next: started + interval, earliest: started + pause }
    }

    /// Whether to run now. A request moves the next run forward to the earliest time that is allowed.
    pub(super) fn is_due(&mut self, is_requested: bool) -> bool {
        if is_requested {
            self.next = self.next.min(self.earliest);
        }
        self.next <= Instant::now()
    }
}

impl KernelLoop {
    /// Scans the hierarchy that contains the pods, and updates the tables, the watches and the report. Plans
    /// the next scan.
    pub(super) fn scan(&mut self) {
        let started = Instant::now();
        // Note the highest cgroup ID before the scan, because the scan can miss a cgroup that is created
        // while it runs.
        let newest_in_kernel = self.view.cgroup_count(CgroupCount::Newest).unwrap_or(0);
        let newest_cgroup = newest_in_kernel.max(self.tracker.newest_known());
        let was_v2 = self.tracker.is_v2;

        let mut problems = Vec::new();
        let Some((hierarchy, scan)) = self.scan_mounted(&mut problems) else {
            self.scans = Schedule::after_run(started, self.scan_interval());
            self.tracker.finish_scan(BTreeSet::new(), 0);
            self.report_scan(&ScanOutcome { started, hierarchy: None, lacks_processes: false, problems });
            return;
        };

        self.apply_scan(&hierarchy, &scan);
        if let Some(missing) = &scan.missing {
            problems.push(format!("some cgroups could not be read: {missing}"));
        }
        if let Err(problem) = self.watch_with_inotify(&hierarchy, &scan) {
            problems.push(problem);
        }
        let lacks_processes = !sees_pods(&hierarchy, &self.root, &scan);
        if lacks_processes {
            problems.push(OTHER_PID_NAMESPACE.to_owned());
        }

        self.scans = Schedule::after_run(started, self.scan_interval());
        // Lookups take an unknown cgroup with an ID up to `scanned_up_to` as gone. That is only right if the
        // scan has read everything, and if `newest_cgroup` is an ID of the scanned hierarchy. Otherwise, 0
        // makes no such claim.
        let is_complete = hierarchy.is_v2 == was_v2 && scan.missing.is_none();
        let scanned_up_to = if is_complete { newest_cgroup } else { 0 };
        self.tracker.finish_scan(scan.host_cgroups, scanned_up_to);
        self.report_scan(&ScanOutcome { started, hierarchy: Some(hierarchy), lacks_processes, problems });
    }

    /// The time between regular scans. It is shorter if events do not report all changes.
    fn scan_interval(&self) -> Duration {
        match &self.inotify {
            Some(inotify) if inotify.shortage.is_some() => SCAN_INTERVAL_WITH_SHORTAGE,
            Some(_) => SCAN_INTERVAL,
            None if self.feed.is_some() => SCAN_INTERVAL,
            None => SCAN_INTERVAL_WITHOUT_EVENTS,
        }
    }

    /// Names the source of the events of cgroups. `None` if there is none.
    fn event_source(&self) -> Option<&'static str> {
        if self.inotify.is_some() {
            Some("inotify")
        } else if self.feed.is_some() {
            Some("eBPF")
        } else {
            None
        }
    }

    /// Writes the outcome of a scan to the report, and logs what differs from the scan before.
    fn report_scan(&self, outcome: &ScanOutcome) {
        let hierarchy = outcome.hierarchy.as_ref();
        let root = hierarchy.and_then(|hierarchy| hierarchy.directory_of(&self.root.to_string()));
        let mount = hierarchy.map(|hierarchy| hierarchy.mount.display().to_string());
        let events = self.event_source();
        let problem = if outcome.problems.is_empty() { None } else { Some(outcome.problems.join("; ")) };

        let before = self.view.report();
        let has_changed = before.hierarchy != mount || before.problem != problem || before.events != events;
        if has_changed {
            tracing::info!(hierarchy = mount, events, problem, "watching cgroups");
        }
        let is_new_root = before.root != root;

        self.view.edit_report(|report| {
            report.hierarchy = mount;
            report.root = root;
            report.problem = problem;
            report.lacks_processes = outcome.lacks_processes;
            report.events = events;
            report.last_scan = Some(outcome.started);
            report.scans_total += 1;
        });

        if is_new_root && let Some(root) = self.view.report().missing_root() {
            tracing::warn!(
                "{} does not exist, so no process is in a pod; unless the kubelet creates it soon, \
                 correct --cgroup-root",
                root.display()
            );
        }
    }

    /// Corrects the tracker where it differs from a scan, after another look at each such cgroup.
    fn apply_scan(&mut self, hierarchy: &Hierarchy, scan: &Scan) {
        let watches_other_hierarchy =
            self.inotify.as_ref().is_some_and(|inotify| inotify.hierarchy != *hierarchy);
        if watches_other_hierarchy {
            self.inotify = None;
        }
        self.tracker.use_hierarchy(hierarchy.is_v2, Instant::now());

        for cgroup in self.tracker.differences(scan) {
            if let Some(exists) = is_in(hierarchy, &cgroup) {
                self.tracker.correct(&cgroup, exists, Instant::now(), &self.store.load());
            }
            self.pause();
        }
    }

    /// Looks for processes whose exit the eBPF programs have missed.
    pub(super) fn sweep(&mut self) {
        let started = Instant::now();

        let first_processes = self.exits.as_ref().map(ExitWatcher::processes).unwrap_or_default();
        for pid in first_processes {
            if let Some(exits) = &mut self.exits
                && let Some(exit) = exits.check(pid)
            {
                self.tracker.exit(exit);
            }
            self.pause();
        }

        // The sweeper is taken out while it runs, because a pause borrows all of `self`.
        if let Some(mut sweeper) = self.sweeper.take() {
            sweeper.sweep(&exists, &mut || self.pause());
            self.sweeper = Some(sweeper);
        }

        self.sweeps = Schedule::after_run(started, SCAN_INTERVAL);
    }

    /// Scans the mounted hierarchies. Returns the first one with pods, or the first readable one if there are
    /// no pods.
    fn scan_mounted(&mut self, problems: &mut Vec<String>) -> Option<(Hierarchy, Scan)> {
        let mounted = match (self.mounted)() {
            Ok(mounted) => mounted,
            Err(error) => {
                problems.push(format!("/proc/self/mountinfo: {error}"));
                Vec::new()
            }
        };

        let mut first = None;
        for hierarchy in mounted {
            match scan_with_pauses(&hierarchy, &self.root.clone(), &mut || self.pause()) {
                Ok(scan) if !scan.cgroups.is_empty() => return Some((hierarchy, scan)),
                Ok(scan) if first.is_none() => first = Some((hierarchy, scan)),
                Ok(_) => {}
                Err(error) => problems.push(format!("{}: {error}", hierarchy.mount.display())),
            }
        }

        if first.is_none() {
            problems.push("no cgroup hierarchy can be read; mount the node's /sys/fs/cgroup".to_owned());
        }
        first
    }

    /// Watches a hierarchy with inotify, unless the eBPF programs report its events. The error is a problem
    /// for the report: some or all cgroups are not watched.
    fn watch_with_inotify(&mut self, hierarchy: &Hierarchy, scan: &Scan) -> Result<(), String> {
        let has_ebpf_events = hierarchy.is_v2 && self.feed.is_some();
        if has_ebpf_events {
            self.inotify = None;
            return Ok(());
        }

        let inotify = match &mut self.inotify {
            Some(inotify) => inotify,
            None => {
                let new = InotifyFeed::new(hierarchy.clone(), self.root.clone()).map_err(|error| {
                    format!(
                        "polling every {SCAN_INTERVAL_WITHOUT_EVENTS:?}, because inotify fails: {error}; \
                         raise fs.inotify.max_user_instances, or allow eBPF"
                    )
                })?;
                self.inotify.insert(new)
            }
        };

        inotify.update_watches(scan);
        match inotify.shortage {
            None => Ok(()),
            Some(error) => Err(format!(
                "polling every {SCAN_INTERVAL_WITH_SHORTAGE:?}, because not all cgroups are watched: \
                 {error}; raise fs.inotify.max_user_watches, or allow eBPF"
            )),
        }
    }
}

/// Whether a cgroup exists now. `None` if that cannot be read.
fn is_in(hierarchy: &Hierarchy, cgroup: &FoundCgroup) -> Option<bool> {
    let Some(path) = hierarchy.directory_of(&cgroup.path) else { return Some(false) };
    match Directory::at(path) {
        Ok(directory) => Some(directory.id == cgroup.id),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(false),
        Err(_) => None,
    }
}
