//! The `kernel` thread: passes the events of cgroups and processes to the tracker.
//!
//! It also runs the [`scans`]. They take long on a dense node, so they pause to pass on the events that have
//! arrived meanwhile.

mod scans;

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use pods_api_core::cgroup::path::{CgroupRoot, PodPath};
use pods_api_core::pod::{PodStore, RuntimeHint, Snapshot};
use pods_api_process::scheduling::{ask_for_short_slice, avoid_preempting_programs, can_preempt_programs};
use pods_api_process::supervisor::spawn_thread;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use self::scans::{MIN_SCAN_INTERVAL, Schedule};
use super::event::{CgroupMap, Feed, KernelEvent};
use super::exits::ExitWatcher;
use super::hierarchy::Hierarchy;
use super::inotify::InotifyFeed;
use super::sweep::ProcessSweeper;
use super::tracker::Tracker;
use super::view::KernelView;

/// How long a scan or a sweep runs before it pauses for events.
const MAX_EVENT_DELAY: Duration = Duration::from_micros(500);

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

#[cfg(test)]
mod tests;
