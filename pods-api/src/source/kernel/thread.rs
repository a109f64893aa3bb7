//! The `kernel` thread: passes events and scans of the cgroup hierarchy to the tracker.
//!
//! Without events, the thread scans more often. Without a hierarchy, the server
//! detects the end of containers later, from the container runtime. The report shows each problem.
//!
//! Scans and sweeps take long on a dense node, so they pause to pass on the events that have arrived meanwhile.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use pods_api_common::CgroupCount;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::cgroup_path::{CgroupRoot, PodPath};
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
use crate::pod::{PodStore, RuntimeHint};
use crate::util::scheduling::{ask_for_short_slice, avoid_preempting_programs, can_preempt_programs};
use crate::util::supervisor::spawn_thread;

/// The shortest time between requested scans, and between requested sweeps.
const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause before a requested scan, as a multiple of the duration of the last scan. With a thousand pods, a
/// scan takes half a second, and a lookup requests one if the events may have missed a cgroup.
const MIN_SCAN_PAUSE_FACTOR: u32 = 10;
/// How long a scan or a sweep runs before it pauses for events.
const MAX_EVENT_DELAY: Duration = Duration::from_micros(500);
/// The time between scans while there are events. These scans find cgroups that inotify does not report: those that
/// containers create below their own, and those below a new `kubepods` deep in the hierarchy.
const SCAN_INTERVAL: Duration = Duration::from_secs(300);
/// The time between scans if there are not enough inotify watches for all cgroups.
const SCAN_INTERVAL_WITH_SHORTAGE: Duration = Duration::from_secs(30);
/// The time between scans if there are no events.
const SCAN_INTERVAL_WITHOUT_EVENTS: Duration = Duration::from_secs(5);
const OTHER_PID_NAMESPACE: &str = "this server is not in the node's PID namespace, so it finds no process, and exits \
    come only from the runtime; set hostPID: true";

/// The configuration of the `kernel` thread.
pub(crate) struct KernelConfig {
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
pub(crate) struct KernelThread {
    /// The tables and the report of the thread.
    pub(crate) view: Arc<KernelView>,
    thread: Option<JoinHandle<()>>,
}

impl KernelThread {
    /// Starts the `kernel` thread.
    ///
    /// # Errors
    /// The thread cannot be created. If no cgroups can be watched, this is not an error, and the report
    /// shows the problem.
    pub(crate) fn spawn(config: KernelConfig) -> io::Result<Self> {
        Self::spawn_over(config, Hierarchy::mounted)
    }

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

    fn after_run(started: Instant, interval: Duration) -> Self {
        let pause = MIN_SCAN_INTERVAL.max(started.elapsed() * MIN_SCAN_PAUSE_FACTOR);
        Self { next: started + interval, earliest: started + pause }
    }

    fn is_due(&mut self, is_requested: bool) -> bool {
        if is_requested {
            self.next = self.next.min(self.earliest);
        }
        self.next <= Instant::now()
    }
}

impl KernelLoop {
    fn run(&mut self) {
        if self.feed.is_some() && can_preempt_programs() {
            avoid_preempting_programs();
        } else {
            ask_for_short_slice();
        }
        self.scan();
        while !self.view.is_stopping() {
            // Scan only after all pending events were applied. Otherwise, an old event could revert the result of the
            // scan.
            if !self.handle_events() {
                continue;
            }
            if self.scans.is_due(self.view.take_scan_request() | self.tracker.take_scan_request()) {
                self.scan();
            } else if self.sweeps.is_due(self.view.take_sweep_request()) {
                self.sweep();
            } else {
                self.wait();
            }
        }
    }

    /// Handles a batch of events and the deadlines, and publishes the tables. Returns whether no event is left.
    fn handle_events(&mut self) -> bool {
        let is_drained = self.drain();
        // The tracker ignores the exit of a container whose cgroup it lacks.
        if is_drained && self.tracker.is_scanned() {
            self.watch_first_processes();
        }
        self.tracker.advance(Instant::now(), &self.store.load());
        is_drained
    }

    /// Handles the events that have arrived during a scan or a sweep. Cheap enough to call after each small step.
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

    /// Passes the pending events to the tracker. Reads only a limited number of events of the eBPF programs at a time.
    /// Returns whether it has read all.
    fn drain(&mut self) -> bool {
        let (pods, now) = (self.store.load(), Instant::now());
        let (mut count, mut is_all) = (0, true);
        let Self { root, tracker, feed, exits, inotify, view, .. } = self;
        if let Some(feed) = feed {
            let mut apply = |event| match event {
                KernelEvent::FirstProcessExited(cgroup, pid, wait_status) => {
                    count += 1;
                    let exit = exits.as_mut().and_then(|exits| exits.take(pid, cgroup, wait_status));
                    exit.into_iter().for_each(|exit| tracker.exit(exit));
                }
                KernelEvent::EventsLost(..) => {
                    count += 1;
                    if let Some(exits) = exits {
                        let lost = exits.processes().into_iter().filter_map(|pid| exits.check(pid));
                        lost.for_each(|exit| tracker.exit(exit));
                    }
                    tracker.apply(event, now, &pods);
                }
                // The container has left its cgroup, and has not ended.
                KernelEvent::CgroupPopulated { id, is_populated: false }
                    if exits.as_ref().is_some_and(|exits| exits.outlives(id)) =>
                {
                    count += 1;
                }
                _ if tracker.is_v2 => {
                    count += 1;
                    tracker.apply(event, now, &pods);
                }
                // If both versions are mounted, a runtime creates a pod's cgroups in v1 first. The last scan ran before
                // this cgroup existed, so it chose v1. Scan again to choose cgroup2.
                KernelEvent::CgroupCreated { path, .. } if PodPath::parse(&path, root).is_some() => {
                    view.request_scan();
                }
                _ => {}
            };
            let mut created = 0;
            is_all = feed.drain(&mut |event| {
                created += u64::from(matches!(event, KernelEvent::CgroupCreated { .. }));
                apply(event);
            });
            tracker.count_read_cgroups(created);
        }
        if let Some(inotify) = inotify {
            let had_shortage = inotify.shortage.is_some();
            inotify.drain(&mut |event| {
                count += 1;
                tracker.apply(event, now, &pods);
            });
            // All processes of root share one limit of watches, also those in pods. The scan reports the shortage.
            if inotify.shortage.is_some() && !had_shortage {
                view.request_scan();
            }
        }
        view.edit_report(|report| report.events_total += count);
        is_all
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

    /// Scans the hierarchy that contains the pods, and updates its watches.
    fn scan(&mut self) {
        let now = Instant::now();
        let mut problems = Vec::new();
        // Read this first, because the scan can miss a cgroup that is created while it runs.
        let newest =
            self.view.cgroup_count(CgroupCount::Newest).unwrap_or(0).max(self.tracker.newest_known());
        let was_v2 = self.tracker.is_v2;
        let found = self.scan_mounted(&mut problems);
        let is_complete = found
            .as_ref()
            .is_some_and(|(hierarchy, scan)| hierarchy.is_v2 == was_v2 && scan.missing.is_none());
        if let Some((hierarchy, scan)) = &found {
            self.apply_scan(hierarchy, scan);
            if let Some(missing) = &scan.missing {
                problems.push(format!("some cgroups could not be read: {missing}"));
            }
            problems.extend(self.watch_with_inotify(hierarchy, scan).err());
        }
        let lacks_processes =
            found.as_ref().is_some_and(|(hierarchy, scan)| !sees_pods(hierarchy, &self.root, scan));
        problems.extend(lacks_processes.then(|| OTHER_PID_NAMESPACE.to_owned()));
        let (events, interval) = match (&self.inotify, &self.feed) {
            (Some(inotify), _) if inotify.shortage.is_some() => {
                (Some("inotify"), SCAN_INTERVAL_WITH_SHORTAGE)
            }
            (Some(_), _) => (Some("inotify"), SCAN_INTERVAL),
            (None, Some(_)) => (Some("eBPF"), SCAN_INTERVAL),
            (None, _) => (None, SCAN_INTERVAL_WITHOUT_EVENTS),
        };
        self.scans = Schedule::after_run(now, interval);
        let root = found.as_ref().and_then(|(hierarchy, _)| hierarchy.directory_of(&self.root.to_string()));
        let (mount, host_cgroups) =
            found.map(|(hierarchy, scan)| (hierarchy.mount.display().to_string(), scan.host_cgroups)).unzip();
        self.tracker.finish_scan(host_cgroups.unwrap_or_default(), if is_complete { newest } else { 0 });
        let problem = (!problems.is_empty()).then(|| problems.join("; "));
        let before = self.view.report();
        if (&before.hierarchy, &before.problem, before.events) != (&mount, &problem, events) {
            tracing::info!(hierarchy = mount, events, problem, "watching cgroups");
        }
        let is_new_root = before.root != root;
        self.view.edit_report(|report| {
            report.hierarchy = mount;
            report.root = root;
            report.problem = problem;
            report.lacks_processes = lacks_processes;
            report.events = events;
            report.last_scan = Some(now);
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

    fn apply_scan(&mut self, hierarchy: &Hierarchy, scan: &Scan) {
        // Its events are those of the former hierarchy.
        self.inotify.take_if(|inotify| inotify.hierarchy != *hierarchy);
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
        for pid in self.exits.as_ref().map(ExitWatcher::processes).unwrap_or_default() {
            if let Some(exit) = self.exits.as_mut().and_then(|exits| exits.check(pid)) {
                self.tracker.exit(exit);
            }
            self.pause();
        }
        if let Some(mut sweeper) = self.sweeper.take() {
            sweeper.sweep(&exists, &mut || self.pause());
            self.sweeper = Some(sweeper);
        }
        self.sweeps = Schedule::after_run(started, SCAN_INTERVAL);
    }

    /// Scans the mounted hierarchies. Returns the first one with pods, or the first readable one if there are no pods.
    fn scan_mounted(&mut self, problems: &mut Vec<String>) -> Option<(Hierarchy, Scan)> {
        let mounted = (self.mounted)().unwrap_or_else(|error| {
            problems.push(format!("/proc/self/mountinfo: {error}"));
            Vec::new()
        });
        let mut first = None;
        for hierarchy in mounted {
            match scan_with_pauses(&hierarchy, &self.root.clone(), &mut || self.pause()) {
                Ok(scan) if !scan.cgroups.is_empty() => return Some((hierarchy, scan)),
                Ok(scan) => first = first.or(Some((hierarchy, scan))),
                Err(error) => problems.push(format!("{}: {error}", hierarchy.mount.display())),
            }
        }
        if first.is_none() {
            problems.push("no cgroup hierarchy can be read; mount the node's /sys/fs/cgroup".to_owned());
        }
        first
    }

    /// Watches a hierarchy with inotify, unless the eBPF programs report its events.
    fn watch_with_inotify(&mut self, hierarchy: &Hierarchy, scan: &Scan) -> Result<(), String> {
        let known = self.inotify.take();
        if hierarchy.is_v2 && self.feed.is_some() {
            return Ok(());
        }
        let inotify = known.map_or_else(|| InotifyFeed::new(hierarchy.clone(), self.root.clone()), Ok);
        let inotify =
            inotify.map_err(|error| format!("polling every {SCAN_INTERVAL_WITHOUT_EVENTS:?}, because inotify fails: {error}; raise fs.inotify.max_user_instances, or allow eBPF"))?;
        let inotify = self.inotify.insert(inotify);
        inotify.update_watches(scan);
        inotify.shortage.map_or(Ok(()), |error| {
            Err(format!(
                "polling every {SCAN_INTERVAL_WITH_SHORTAGE:?}, because not all cgroups are watched: {error}; raise fs.inotify.max_user_watches, or allow eBPF"
            ))
        })
    }

    /// Waits for an event, a wakeup by another thread or a deadline.
    fn wait(&self) {
        let due =
            self.tracker.next_due().into_iter().fold(self.scans.next.min(self.sweeps.next), Instant::min);
        let time = due.saturating_duration_since(Instant::now());
        let mut fds = vec![PollFd::new(&self.view.wakeup, PollFlags::IN)];
        fds.extend(self.feed.iter().map(|feed| PollFd::from_borrowed_fd(feed.fd(), PollFlags::IN)));
        fds.extend(self.inotify.iter().map(|inotify| PollFd::from_borrowed_fd(inotify.fd(), PollFlags::IN)));
        let timeout = Timespec::try_from(time).ok();
        // The loop checks everything after each wait. The call fails at once if the kernel has no memory.
        if poll(&mut fds, timeout.as_ref()).is_err_and(|error| error != rustix::io::Errno::INTR) {
            std::thread::sleep(time.min(MIN_SCAN_INTERVAL));
        }
        let _ = rustix::io::read(self.view.wakeup.as_fd(), &mut [0; 8]);
    }
}

/// Whether a cgroup exists now. `None` if that cannot be read.
fn is_in(hierarchy: &Hierarchy, cgroup: &FoundCgroup) -> Option<bool> {
    match hierarchy.directory_of(&cgroup.path).map(Directory::at) {
        Some(Ok(directory)) => Some(directory.id == cgroup.id),
        Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => None,
        _ => Some(false),
    }
}

#[cfg(test)]
mod tests;
