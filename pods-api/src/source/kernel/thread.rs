//! The `kernel` thread: passes events and scans of the cgroup hierarchy to the tracker.
//!
//! A failure does not stop the server. Without events, the thread scans more often. Without a hierarchy, the server
//! detects the end of containers later, from the container runtime. The report shows each problem.

use std::io;
use std::os::fd::AsFd as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use pods_api_common::CgroupCount;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::cgroup_path::{CgroupRoot, PodPath};
use super::event::{CgroupMap, Feed, KernelEvent};
use super::exits::ExitWatcher;
use super::hierarchy::Hierarchy;
use super::inotify::InotifyFeed;
use super::scan::{Scan, scan};
use super::scope::sees_pods;
use super::tracker::Tracker;
use super::view::KernelView;
use crate::pod::{Pid, PodStore, RuntimeHint};

/// The shortest time between requested scans.
const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause before a requested scan, as a multiple of the duration of the last scan. With a thousand pods, a
/// scan takes half a second, and a lookup requests one if the events may have missed a cgroup.
const MIN_SCAN_PAUSE_FACTOR: u32 = 10;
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
            inotify: None,
            store: config.store,
            view: view.clone(),
            mounted: Box::new(mounted),
            scan_duration: Duration::ZERO,
            next_scan: Instant::now(),
        };
        let thread = thread::Builder::new().name("kernel".to_owned()).spawn(move || {
            // Unwind safety: the thread shares only the view, whose parts are replaced as a whole.
            if catch_unwind(AssertUnwindSafe(|| state.run())).is_err() {
                tracing::error!("the kernel thread panicked; cgroups are no longer watched");
                state.view.edit_report(|report| report.has_failed = true);
            }
        })?;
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
    inotify: Option<InotifyFeed>,
    store: PodStore,
    view: Arc<KernelView>,
    mounted: Box<dyn Fn() -> io::Result<Vec<Hierarchy>> + Send>,
    scan_duration: Duration,
    next_scan: Instant,
}

impl KernelLoop {
    fn run(&mut self) {
        while !self.view.is_stopping() {
            let mut is_drained = self.drain();
            if self.view.take_scan_request() | self.tracker.take_scan_request() {
                let pause = MIN_SCAN_INTERVAL.max(self.scan_duration * MIN_SCAN_PAUSE_FACTOR);
                let earliest = self.view.report().last_scan.map_or_else(Instant::now, |last| last + pause);
                self.next_scan = self.next_scan.min(earliest);
            }
            // Scan only after all pending events were applied. Otherwise, an old event could revert the result of the
            // scan.
            if is_drained && self.next_scan <= Instant::now() {
                self.scan();
                is_drained = self.drain();
            }
            if is_drained {
                self.watch_first_processes();
            }
            self.tracker.advance(Instant::now(), &self.store.load());
            if is_drained {
                self.wait();
            }
        }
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
                    exits
                        .iter_mut()
                        .flat_map(|exits| exits.sweep(|_| true))
                        .for_each(|exit| tracker.exit(exit));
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
        let unreported = self.view.cgroup_count(CgroupCount::Unreported);
        let found = self.scan_mounted(&mut problems);
        let is_complete =
            found.as_ref().is_some_and(|(hierarchy, scan)| hierarchy.is_v2 && scan.missing.is_none());
        self.tracker.set_unreported_before_scan(unreported.filter(|_| is_complete));
        let mut lacks_watches = false;
        if let Some((hierarchy, scan)) = &found {
            self.tracker.apply_scan(scan, hierarchy.is_v2, now, &self.store.load());
            if let Some(missing) = &scan.missing {
                problems.push(format!("some cgroups could not be read: {missing}"));
            }
            let shortage = self.watch_with_inotify(hierarchy, scan).err();
            lacks_watches = shortage.is_some();
            problems.extend(shortage);
        }
        self.tracker.sweep(is_alive);
        for exit in self.exits.iter_mut().flat_map(|exits| exits.sweep(is_alive)) {
            self.tracker.exit(exit);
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
        self.next_scan = now + interval;
        self.scan_duration = now.elapsed();
        let root = found.as_ref().and_then(|(hierarchy, _)| hierarchy.directory_of(&self.root.to_string()));
        let (mount, host_cgroups) =
            found.map(|(hierarchy, scan)| (hierarchy.mount.display().to_string(), scan.host_cgroups)).unzip();
        self.tracker.set_host_cgroups(host_cgroups.unwrap_or_default());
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
            report.lacks_watches = lacks_watches;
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

    /// Scans the mounted hierarchies. Returns the first one with pods, or the first readable one if there are no pods.
    fn scan_mounted(&self, problems: &mut Vec<String>) -> Option<(Hierarchy, Scan)> {
        let mounted = (self.mounted)().unwrap_or_else(|error| {
            problems.push(format!("/proc/self/mountinfo: {error}"));
            Vec::new()
        });
        let mut first = None;
        for hierarchy in mounted {
            match scan(&hierarchy, &self.root) {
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
        let known = self.inotify.take().filter(|inotify| inotify.hierarchy == *hierarchy);
        if hierarchy.is_v2 && self.feed.is_some() {
            return Ok(());
        }
        let inotify = known.map_or_else(|| InotifyFeed::new(hierarchy.clone(), self.root.clone()), Ok);
        let inotify =
            inotify.map_err(|error| format!("inotify: {error}; raise fs.inotify.max_user_instances"))?;
        let inotify = self.inotify.insert(inotify);
        inotify.update_watches(scan);
        inotify.shortage.map_or(Ok(()), |error| {
            Err(format!(
                "not all cgroups are watched: {error}; raise fs.inotify.max_user_watches, or allow eBPF"
            ))
        })
    }

    /// Waits for an event, a wakeup by another thread or a deadline.
    fn wait(&self) {
        let due = self.tracker.next_due().map_or(self.next_scan, |due| due.min(self.next_scan));
        let time = due.saturating_duration_since(Instant::now());
        let mut fds = vec![PollFd::new(&self.view.wakeup, PollFlags::IN)];
        fds.extend(self.feed.iter().map(|feed| PollFd::from_borrowed_fd(feed.fd(), PollFlags::IN)));
        fds.extend(self.inotify.iter().map(|inotify| PollFd::from_borrowed_fd(inotify.fd(), PollFlags::IN)));
        let timeout = Timespec::try_from(time).ok();
        // Ignore the results, because the loop checks everything after each wait.
        let _ = poll(&mut fds, timeout.as_ref());
        let _ = rustix::io::read(self.view.wakeup.as_fd(), &mut [0; 8]);
    }
}

fn is_alive(process: Pid) -> bool {
    Path::new(&format!("/proc/{process}")).exists()
}

#[cfg(test)]
mod tests;
