//! The `kernel` thread: passes events and scans of the cgroup hierarchy to the tracker.
//!
//! Without events, the thread scans more often. Without a hierarchy, the server
//! detects the end of containers later, from the container runtime. The report shows each problem.
//!
//! Scans and sweeps take long on a dense node, so they pause to pass on the events that have arrived
//! meanwhile.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use pods_api_common::CgroupCount;
use pods_api_core::cgroup::path::{CgroupRoot, PodPath};
use pods_api_core::pod::{PodStore, RuntimeHint, Snapshot};
use pods_api_process::scheduling::{ask_for_short_slice, avoid_preempting_programs, can_preempt_programs};
use pods_api_process::supervisor::spawn_thread;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::event::{CgroupMap, Feed, KernelEvent};
use super::exits::ExitWatcher;
use super::hierarchy::Hierarchy;
use super::inotify::InotifyFeed;
use super::processes::exists;
use super::scan::{Directory, FoundCgroup, Scan, scan_with_pauses};
use super::scope::sees_pods;
use super::sweep::ProcessSweeper;
use super::tracker::Tracker;
use super::view::KernelView;

/// The shortest time between requested scans, and between requested sweeps.
const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause before a requested scan, as a multiple of the duration of the last scan. With a
/// thousand pods, a scan takes half a second, and a lookup requests one if the events may have missed a
/// cgroup.
const MIN_SCAN_PAUSE_FACTOR: u32 = 10;
/// How long a scan or a sweep runs before it pauses for events.
const MAX_EVENT_DELAY: Duration = Duration::from_micros(500);
/// The time between scans while there are events. These scans find cgroups that inotify does not report:
/// those that containers create below their own, and those below a new `kubepods` deep in the hierarchy.
const SCAN_INTERVAL: Duration = Duration::from_secs(300);
/// The time between scans if there are not enough inotify watches for all cgroups.
const SCAN_INTERVAL_WITH_SHORTAGE: Duration = Duration::from_secs(30);
/// The time between scans if there are no events.
const SCAN_INTERVAL_WITHOUT_EVENTS: Duration = Duration::from_secs(5);
const OTHER_PID_NAMESPACE: &str = "this server is not in the node's PID namespace, so it finds no process, and exits \
    come only from the runtime; set hostPID: true";

/// The configuration of the `kernel` thread.
pub struct KernelConfig {
    /// The cgroup below which pods are searched.
    pub root: CgroupRoot,
    /// How long a removed cgroup can still be looked up.
    pub keep: Duration,
    /// The events of the eBPF programs. If `None`, the thread uses inotify.
    pub feed: Option<Box<dyn Feed>>,
    /// The kernel's map of cgroups. `None` without eBPF.
    pub map: Option<Box<dyn CgroupMap>>,
    /// Watches the first processes of containers. `None` without eBPF.
    pub exits: Option<ExitWatcher>,
    /// `None` without eBPF.
    pub sweeper: Option<ProcessSweeper>,
    /// Receives the tables and the report.
    pub view: Arc<KernelView>,
    /// Receives the hints for the container runtime. Must not block.
    pub hint: Box<dyn FnMut(RuntimeHint) + Send>,
    /// The known pods.
    pub store: PodStore,
}

/// The running `kernel` thread. Dropping this stops it.
#[derive(Debug)]
pub struct KernelThread {
    /// The tables and the report of the thread.
    pub view: Arc<KernelView>,
    thread: Option<JoinHandle<()>>,
}

impl KernelThread {
    /// Starts the `kernel` thread.
    ///
    /// # Errors
    /// The thread cannot be created. If no cgroups can be watched, this is not an error, and the report
    /// shows the problem.
    pub fn spawn(config: KernelConfig) -> io::Result<Self> {
        Self::spawn_over(config, Hierarchy::mounted)
    }

    /// Starts the thread. Each scan calls `mounted` for the hierarchies in which it searches for pods.
    fn spawn_over(
        config: KernelConfig,
        mounted: impl Fn() -> io::Result<Vec<Hierarchy>> + Send + 'static,
    ) -> io::Result<Self> {
        let view = config.view;
        let tracker = Tracker::new(config.root.clone(), config.keep, config.map, config.hint, view.clone());
        let mut state = KernelLoop {
            root: config.root,
            tracker,
            feed: config.feed,
            exits: config.exits,
            sweeper: config.sweeper,
            inotify: None,
            store: config.store,
            view: view.clone(),
            mounted: Box::new(mounted),
            scans: Schedule::due_now(),
            sweeps: Schedule::due_now(),
            next_pause: Instant::now(),
        };
        let thread = spawn_thread("kernel", move || state.run())?;
        Ok(Self { view, thread: Some(thread) })
    }
}

impl Drop for KernelThread {
    fn drop(&mut self) {
        self.view.stop_thread();
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, it has already logged this.
            let _ = thread.join();
        }
    }
}

/// The state of the thread.
struct KernelLoop {
    root: CgroupRoot,
    tracker: Tracker<Box<dyn FnMut(RuntimeHint) + Send>>,
    /// The events of the eBPF programs.
    feed: Option<Box<dyn Feed>>,
    exits: Option<ExitWatcher>,
    sweeper: Option<ProcessSweeper>,
    inotify: Option<InotifyFeed>,
    store: PodStore,
    view: Arc<KernelView>,
    mounted: Box<dyn Fn() -> io::Result<Vec<Hierarchy>> + Send>,
    scans: Schedule,
    sweeps: Schedule,
    /// When a scan or a sweep looks for events again.
    next_pause: Instant,
}

/// The result of one read of the events of the eBPF programs.
struct EventBatch {
    /// The events that count for the report.
    count: u64,
    /// Whether no event is left.
    is_drained: bool,
}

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
struct Schedule {
    next: Instant,
    /// The earliest time for a requested run.
    earliest: Instant,
}

impl Schedule {
    fn due_now() -> Self {
        Self { next: Instant::now(), earliest: Instant::now() }
    }

    /// Plans the next run when the one that began at `started` has ended.
    fn after_run(started: Instant, interval: Duration) -> Self {
        let pause = MIN_SCAN_INTERVAL.max(started.elapsed() * MIN_SCAN_PAUSE_FACTOR);
        Self { next: started + interval, earliest: started + pause }
    }

    /// Whether to run now. A request moves the next run forward to the earliest time that is allowed.
    fn is_due(&mut self, is_requested: bool) -> bool {
        if is_requested {
            self.next = self.next.min(self.earliest);
        }
        self.next <= Instant::now()
    }
}

impl KernelLoop {
    /// Runs the `kernel` thread until it is stopped.
    ///
    /// Handles the events of cgroups and processes. Because events can be missed, it also scans the cgroup
    /// hierarchy, and sweeps the eBPF maps for processes that have ended. Each of these runs at intervals and
    /// on request.
    fn run(&mut self) {
        if self.feed.is_some() && can_preempt_programs() {
            avoid_preempting_programs();
        } else {
            ask_for_short_slice();
        }

        self.scan();
        while !self.view.is_stopping() {
            // Scan only after all pending events were applied. Otherwise, an old event could revert the
            // result of the scan.
            if !self.handle_events() {
                continue;
            }

            let is_scan_requested = self.view.take_scan_request();
            let has_lost_events = self.tracker.take_scan_request();
            if self.scans.is_due(is_scan_requested || has_lost_events) {
                self.scan();
            } else if self.sweeps.is_due(self.view.take_sweep_request()) {
                self.sweep();
            } else {
                self.wait();
            }
        }
    }

    /// Handles a batch of events and the deadlines, and publishes the tables. Returns whether no event is
    /// left.
    fn handle_events(&mut self) -> bool {
        let is_drained = self.drain();
        // The tracker ignores the exit of a container whose cgroup it lacks.
        if is_drained && self.tracker.is_scanned() {
            self.watch_first_processes();
        }
        self.tracker.advance(Instant::now(), &self.store.load());
        is_drained
    }

    /// Handles the events that have arrived during a scan or a sweep. Cheap enough to call after each small
    /// step.
    fn pause(&mut self) {
        if self.has_hierarchy() && self.next_pause <= Instant::now() {
            self.handle_events();
            self.next_pause = Instant::now() + MAX_EVENT_DELAY;
        }
    }

    /// Whether a scan has shown which events are those of pods. Until then, the events wait.
    fn has_hierarchy(&self) -> bool {
        self.tracker.is_v2 || self.tracker.is_scanned()
    }

    /// Passes the pending events to the tracker. Reads only a limited number of events of the eBPF programs
    /// at a time. Returns whether it has read all.
    fn drain(&mut self) -> bool {
        let pods = self.store.load();
        let now = Instant::now();
        let ebpf_batch = self.drain_ebpf(now, &pods);
        let inotify_count = self.drain_inotify(now, &pods);
        self.view.edit_report(|report| report.events_total += ebpf_batch.count + inotify_count);
        ebpf_batch.is_drained
    }

    /// Handles one batch of events of the eBPF programs.
    fn drain_ebpf(&mut self, now: Instant, pods: &Snapshot) -> EventBatch {
        // The feed is taken out while it is read, because the handler borrows all of `self`.
        let Some(mut feed) = self.feed.take() else {
            return EventBatch { count: 0, is_drained: true };
        };

        let mut count = 0;
        let mut created_cgroups = 0;
        let is_drained = feed.drain(&mut |event| {
            if matches!(event, KernelEvent::CgroupCreated { .. }) {
                created_cgroups += 1;
            }
            let counts_for_report = self.handle_ebpf_event(event, now, pods);
            if counts_for_report {
                count += 1;
            }
        });
        self.feed = Some(feed);

        self.tracker.count_read_cgroups(created_cgroups);
        EventBatch { count, is_drained }
    }

    /// Passes an event of the eBPF programs to the tracker of cgroups. Returns whether the event counts for
    /// the report.
    ///
    /// The programs see only cgroup2. If the pods are in cgroup v1, this drops all events but losses and the
    /// exits of first processes, and they usually do not count.
    fn handle_ebpf_event(&mut self, event: KernelEvent, now: Instant, pods: &Snapshot) -> bool {
        match event {
            KernelEvent::FirstProcessExited(cgroup, pid, wait_status) => {
                if let Some(exits) = &mut self.exits
                    && let Some(exit) = exits.take(pid, cgroup, wait_status)
                {
                    self.tracker.exit(exit);
                }
            }
            KernelEvent::EventsLost(..) => {
                self.report_missed_exits();
                self.tracker.apply(event, now, pods);
            }
            // The cgroup has become empty, but the first process of its container still runs in another one.
            // Drop the event, because the tracker would take it for the end of the container.
            KernelEvent::CgroupPopulated { id, is_populated: false }
                if self.exits.as_ref().is_some_and(|exits| exits.outlives(id)) => {}
            _ if self.tracker.is_v2 => self.tracker.apply(event, now, pods),
            // The pods seem to be in v1, but here is one in cgroup2. If both versions are mounted, a runtime
            // creates a pod's cgroups in v1 first. The last scan ran before this cgroup existed, so it chose
            // v1. Scan again to choose cgroup2.
            KernelEvent::CgroupCreated { path, .. } if PodPath::parse(&path, &self.root).is_some() => {
                self.view.request_scan();
                return false;
            }
            _ => return false,
        }
        true
    }

    /// Checks all watched first processes, and reports those that have ended without an event.
    fn report_missed_exits(&mut self) {
        let Some(exits) = &mut self.exits else { return };
        for pid in exits.processes() {
            if let Some(exit) = exits.check(pid) {
                self.tracker.exit(exit);
            }
        }
    }

    /// Passes all pending events of inotify to the tracker. Returns their number.
    fn drain_inotify(&mut self, now: Instant, pods: &Snapshot) -> u64 {
        let Some(inotify) = &mut self.inotify else { return 0 };
        let had_shortage = inotify.shortage.is_some();

        let mut count = 0;
        inotify.drain(&mut |event| {
            count += 1;
            self.tracker.apply(event, now, pods);
        });

        // A shortage means that a watch could not be added. That can begin at any time, because all processes
        // of root share one limit of watches, also those in pods. Request a scan, which reports the shortage.
        if inotify.shortage.is_some() && !had_shortage {
            self.view.request_scan();
        }
        count
    }

    /// Watches the first processes that the runtime has named since the last call.
    fn watch_first_processes(&mut self) {
        let Some(exits) = &mut self.exits else { return };
        for (container, pid) in self.view.take_first_processes() {
            if let Some(exit) = exits.watch(container, pid) {
                self.tracker.exit(exit);
            }
        }
        self.view.edit_report(|report| report.first_processes = exits.count());
    }

    /// Scans the hierarchy that contains the pods, and updates the tables, the watches and the report. Plans
    /// the next scan.
    fn scan(&mut self) {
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
    fn sweep(&mut self) {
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

    /// Waits for an event, a wakeup by another thread or a deadline.
    fn wait(&self) {
        let mut due = self.scans.next.min(self.sweeps.next);
        if let Some(tracker_due) = self.tracker.next_due() {
            due = due.min(tracker_due);
        }
        let time = due.saturating_duration_since(Instant::now());

        let mut fds = vec![PollFd::new(&self.view.wakeup, PollFlags::IN)];
        if let Some(feed) = &self.feed {
            fds.push(PollFd::from_borrowed_fd(feed.fd(), PollFlags::IN));
        }
        if let Some(inotify) = &self.inotify {
            fds.push(PollFd::from_borrowed_fd(inotify.fd(), PollFlags::IN));
        }

        // The loop checks everything after each wait, so it does not matter which descriptor is ready.
        let timeout = Timespec::try_from(time).ok();
        match poll(&mut fds, timeout.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            // The call fails at once if the kernel has no memory.
            Err(_) => std::thread::sleep(time.min(MIN_SCAN_INTERVAL)),
        }

        // Reset the eventfd. This fails if nobody has written to it.
        let _ = rustix::io::read(self.view.wakeup.as_fd(), &mut [0; 8]);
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

#[cfg(test)]
mod tests;
