//! The thread `containers`: joins cgroups, pods and `/proc` into the events of `podsapi.v1.Containers`.
//!
//! It sleeps and keeps nothing while nobody watches. It is not a part of the `kernel` thread, because reading
//! `/proc` would delay exits.

mod namespace_checks;
mod tracker;

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use pods_api_core::cgroup::first_process::FirstProcess;
use pods_api_core::pod::{PodStore, PodUid, Snapshot};
use pods_api_core::watch::ContainerHub;
use pods_api_process::supervisor::spawn_thread;

use self::tracker::{ContainerSource, ContainerTracker};
use super::cgroups::PodCgroup;
use super::locator::Locator;
use super::view::KernelView;

/// The running thread. Dropping this stops it.
pub struct ContainerThread {
    hub: Arc<ContainerHub>,
}

impl ContainerThread {
    pub fn spawn(
        hub: Arc<ContainerHub>,
        locator: Arc<Locator>,
        view: Arc<KernelView>,
        store: PodStore,
    ) -> io::Result<Self> {
        view.add_waker(&hub.clone().into());
        let shared = hub.clone();
        let thread = spawn_thread("containers", move || run(&shared, &locator, &view, &store))?;
        hub.set_thread(thread.thread().clone());
        Ok(Self { hub })
    }
}

impl Drop for ContainerThread {
    fn drop(&mut self) {
        self.hub.close();
    }
}

/// Publishes the changes of containers after each wakeup, until the hub is closed.
fn run(hub: &ContainerHub, locator: &Locator, view: &KernelView, store: &PodStore) {
    let mut tracker = ContainerTracker::default();
    while !hub.is_closed() {
        update(&mut tracker, hub, locator, view, store);
        match tracker.next_due() {
            Some(due) => thread::park_timeout(due.saturating_duration_since(Instant::now())),
            None => thread::park(),
        }
    }
}

/// Publishes the changes of containers to the clients that watch them. Resets the tracker instead while
/// nobody watches, and before the first scan of the cgroups.
fn update(
    tracker: &mut ContainerTracker,
    hub: &ContainerHub,
    locator: &Locator,
    view: &KernelView,
    store: &PodStore,
) {
    // The pods that have changed since the last call, or `None` if nobody watches.
    let work = hub.take_work();
    let tables = view.tables();
    let is_scanned = tables.host_cgroups.is_some();
    if is_scanned && let Some(changed_pods) = work {
        let pods = store.load_full();
        let changes = tracker.update(&tables, &pods, &changed_pods, locator, Instant::now());
        hub.publish(changes);
    } else {
        *tracker = ContainerTracker::default();
    }
}

impl ContainerSource for Locator {
    fn pod_of(&self, cgroup: &PodCgroup, pods: &Snapshot) -> Option<PodUid> {
        self.locate_cgroup(cgroup, pods).map(|location| location.pod)
    }

    fn find_process(&self, cgroups: &[&PodCgroup]) -> Option<FirstProcess> {
        FirstProcess::find(&self.directories_with_processes(cgroups))
    }

    fn read_again(&self, process: &FirstProcess) -> Option<FirstProcess> {
        process.read_again()
    }

    fn has_stayed(&self, process: &FirstProcess) -> bool {
        process.has_stayed()
    }

    fn is_privileged(&self, process: &FirstProcess) -> bool {
        process.is_privileged()
    }
}
