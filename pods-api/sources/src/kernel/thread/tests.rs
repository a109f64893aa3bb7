use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use pods_api_core::pod::{ArcCell, ByteMeter, CgroupId, StoreConfig, StoreThread};
use pods_api_process::testing::eventually;
use rustix::event::{EventfdFlags, eventfd};

use super::*;
use crate::kernel::scan::Directory;

/// A `kernel` thread that uses a directory tree instead of a mounted hierarchy.
struct Fixture {
    directory: tempfile::TempDir,
    /// The distinct hints, in their order. While a pod is unknown, the thread repeats its hints on a timer.
    hints: Arc<Mutex<Vec<RuntimeHint>>>,
    _store: StoreThread,
    thread: KernelThread,
}

impl Fixture {
    /// Starts the thread with a cgroup2 hierarchy.
    fn new(feed: Option<Box<dyn Feed>>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let hierarchy =
            Hierarchy { mount: directory.path().to_owned(), mounted_path: String::new(), is_v2: true };
        Self::over(directory, feed, move || Ok(vec![hierarchy.clone()]))
    }

    /// Starts the thread and waits until it has scanned the hierarchy.
    fn scanned(feed: Option<Box<dyn Feed>>) -> Self {
        let fixture = Self::new(feed);
        eventually("the first scan", || fixture.is_scanned());
        fixture
    }

    fn over(
        directory: tempfile::TempDir,
        feed: Option<Box<dyn Feed>>,
        mounted: impl Fn() -> io::Result<Vec<Hierarchy>> + Send + 'static,
    ) -> Self {
        let published = Arc::new(ArcCell::default());
        let (store, store_thread) =
            PodStore::spawn(&StoreConfig::default(), published, ByteMeter::default(), ()).unwrap();
        let hints = Arc::<Mutex<Vec<RuntimeHint>>>::default();
        let config = KernelConfig {
            root: CgroupRoot::default(),
            keep: Duration::from_secs(60),
            feed,
            map: None,
            exits: None,
            sweeper: None,
            view: KernelView::new(None).unwrap(),
            hint: {
                let hints = hints.clone();
                Box::new(move |hint| {
                    let mut hints = hints.lock().unwrap();
                    if !hints.contains(&hint) {
                        hints.push(hint);
                    }
                })
            },
            store,
        };
        let thread = KernelThread::spawn_over(config, mounted).unwrap();
        Self { directory, hints, _store: store_thread, thread }
    }

    fn make(&self, path: &str) {
        std::fs::create_dir_all(self.directory.path().join(path)).unwrap();
    }

    fn is_scanned(&self) -> bool {
        self.thread.view.report().last_scan.is_some()
    }

    fn summary(&self) -> String {
        self.thread.view.summary(Instant::now())
    }
}

/// Events that a test sends.
struct Script {
    /// An eventfd that is readable when there are events.
    wakeup: OwnedFd,
    events: Mutex<Vec<KernelEvent>>,
    /// The maximum number of events that one call reads.
    batch: usize,
}

struct ScriptFeed(Arc<Script>);

impl Feed for ScriptFeed {
    fn fd(&self) -> BorrowedFd<'_> {
        self.0.wakeup.as_fd()
    }

    fn drain(&mut self, apply: &mut dyn FnMut(KernelEvent)) -> bool {
        let _ = rustix::io::read(&self.0.wakeup, &mut [0; 8]);
        let mut events = self.0.events.lock().unwrap();
        let count = self.0.batch.min(events.len());
        events.drain(..count).for_each(apply);
        events.is_empty()
    }
}

fn script() -> (Arc<Script>, Option<Box<dyn Feed>>) {
    script_in_batches(usize::MAX)
}

fn script_in_batches(batch: usize) -> (Arc<Script>, Option<Box<dyn Feed>>) {
    let wakeup = eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC).unwrap();
    let script = Arc::new(Script { wakeup, events: Mutex::default(), batch });
    (script.clone(), Some(Box::new(ScriptFeed(script))))
}

fn send(script: &Script, event: KernelEvent) {
    script.events.lock().unwrap().push(event);
    rustix::io::write(&script.wakeup, &1_u64.to_ne_bytes()).unwrap();
}

const C1: &str = "kubepods/pod0123456789abcdef0123456789abcdef/c1";

#[test]
fn inotify_reports_containers_without_ebpf() {
    let fixture = Fixture::scanned(None);
    fixture.make(C1);
    eventually("the container is found", || fixture.thread.view.tables().cgroups.container_count() == 1);
    assert_eq!(
        *fixture.hints.lock().unwrap(),
        [RuntimeHint::Appeared("0123456789abcdef0123456789abcdef".into(), "c1".into())]
    );
    assert!(
        fixture.summary().contains("2 cgroups of pods and containers below")
            && fixture.summary().contains("inotify")
    );
    std::fs::remove_dir(fixture.directory.path().join(C1)).unwrap();
    let is_released = || {
        let tables = fixture.thread.view.tables();
        tables.cgroups.by_container_prefix("c1").all(|cgroup| cgroup.released.is_some())
    };
    eventually("the container is removed", is_released);
}

#[test]
fn feed_replaces_inotify_and_lost_events_cause_a_scan() {
    let (script, feed) = script();
    let fixture = Fixture::scanned(feed);
    assert_eq!(fixture.thread.view.report().events, Some("eBPF"));
    send(&script, KernelEvent::CgroupCreated { id: CgroupId(1), path: format!("/{C1}") });
    eventually("the event is applied", || fixture.thread.view.tables().cgroups.container_count() == 1);
    // No event reports this cgroup.
    fixture.make("kubepods/pod0123456789abcdef0123456789abcdef/c2");
    send(&script, KernelEvent::EventsLost(3));
    let of = |prefix: &str| {
        let tables = fixture.thread.view.tables();
        tables.cgroups.by_container_prefix(prefix).next().map(|cgroup| cgroup.released.is_some())
    };
    eventually("a scan finds the cgroup", || of("c2") == Some(false));
    assert_eq!(of("c1"), Some(true), "the scan does not find it");
    assert!(fixture.hints.lock().unwrap().contains(&RuntimeHint::Everything));
    assert!(fixture.summary().contains("3 events lost"), "{}", fixture.summary());
}

#[test]
fn scan_waits_until_all_pending_events_are_read() {
    let (script, feed) = script_in_batches(2);
    let fixture = Fixture::scanned(feed);
    let scans = || fixture.thread.view.report().scans_total;
    let is_past = |at: Instant| at.elapsed() >= MIN_SCAN_INTERVAL;
    eventually("the next scan is allowed", || fixture.thread.view.report().last_scan.is_some_and(is_past));
    let before = scans();
    // The lost events are the removals of the cgroups that the next events report.
    let created = |id| KernelEvent::CgroupCreated { id: CgroupId(id), path: format!("/kubepods/podx/c{id}") };
    let mut events = vec![KernelEvent::EventsLost(9)];
    events.extend((1..=9).map(created));
    *script.events.lock().unwrap() = events;
    fixture.thread.view.wake_thread();
    eventually("a scan", || scans() > before);
    eventually("the cgroups are marked as removed", || {
        let tables = fixture.thread.view.tables();
        tables.cgroups.len() == 9 && tables.cgroups.iter().all(|(_, cgroup)| cgroup.released.is_some())
    });
    assert_eq!(scans(), before + 1);
}

#[test]
fn scan_keeps_the_cgroups_that_it_leaves_out() {
    let (script, feed) = script();
    let fixture = Fixture::scanned(feed);
    for number in 0..300 {
        fixture.make(&format!("{C1}/{number}"));
        let id = Directory::at(fixture.directory.path().join(format!("{C1}/{number}"))).unwrap().id;
        send(&script, KernelEvent::CgroupCreated { id, path: format!("/{C1}/{number}") });
    }
    send(&script, KernelEvent::EventsLost(1));
    eventually("a scan", || fixture.thread.view.report().scans_total == 2);
    // The thread counts a scan before it publishes the tables. This scan adds the container's cgroup last.
    let container = Directory::at(fixture.directory.path().join(C1)).unwrap().id;
    eventually("the tables of the scan", || {
        fixture.thread.view.tables().cgroups.iter().any(|(id, _)| id == container)
    });
    assert!(fixture.summary().starts_with("302 cgroups"), "{}", fixture.summary());
}

#[test]
fn events_do_not_wait_for_a_scan() {
    let directory = tempfile::tempdir().unwrap();
    let hierarchy =
        Hierarchy { mount: directory.path().to_owned(), mounted_path: String::new(), is_v2: true };
    let (script, feed) = script();
    let (during_scan, is_later) = (script.clone(), AtomicBool::new(false));
    let fixture = Fixture::over(directory, feed, move || {
        if is_later.swap(true, Ordering::Relaxed) {
            std::fs::create_dir_all(hierarchy.mount.join(C1)).unwrap();
            send(&during_scan, KernelEvent::CgroupCreated { id: CgroupId(1), path: format!("/{C1}-gone") });
        }
        Ok(vec![hierarchy.clone()])
    });
    send(&script, KernelEvent::EventsLost(1));
    eventually("a scan", || fixture.thread.view.report().scans_total == 2);
    let hints = fixture.hints.lock().unwrap();
    let appeared = hints.iter().filter_map(|hint| match hint {
        RuntimeHint::Appeared(_, container) => Some(container.as_str()),
        _ => None,
    });
    assert_eq!(appeared.collect::<Vec<_>>(), ["c1-gone", "c1"]);
}

#[test]
fn all_batches_are_read_after_one_wakeup() {
    let (script, feed) = script_in_batches(1);
    let fixture = Fixture::scanned(feed);
    let count = 5_000;
    script.events.lock().unwrap().extend((0..count).map(|id| KernelEvent::CgroupReleased(CgroupId(id))));
    fixture.thread.view.wake_thread();
    eventually("all events are read", || fixture.thread.view.report().events_total == count);
}

#[test]
fn hierarchy_with_pods_is_watched_if_both_versions_are_mounted() {
    let directory = tempfile::tempdir().unwrap();
    let of = |name: &str, is_v2| {
        let mount = directory.path().join(name);
        std::fs::create_dir(&mount).unwrap();
        Hierarchy { mount, mounted_path: String::new(), is_v2 }
    };
    let mounted = vec![of("unified", true), of("memory", false)];
    let (script, feed) = script();
    std::fs::create_dir_all(directory.path().join("memory").join(C1)).unwrap();
    let fixture = Fixture::over(directory, feed, move || Ok(mounted.clone()));
    eventually("the container is found", || fixture.thread.view.tables().cgroups.container_count() == 1);
    eventually("the report of the scan", || fixture.is_scanned());
    let report = fixture.thread.view.report();
    assert!(report.hierarchy.unwrap().ends_with("memory") && report.events == Some("inotify"));
    // The events of the feed are from the other hierarchy, whose IDs are independent.
    send(&script, KernelEvent::CgroupCreated { id: CgroupId(1), path: "/kubepods/podx/c9".into() });
    send(&script, KernelEvent::EventsLost(1));
    eventually("the events are read", || fixture.thread.view.report().lost_total == 1);
    assert_eq!(fixture.thread.view.tables().cgroups.container_count(), 1);
}

#[test]
fn scan_during_the_creation_of_the_first_pod_is_corrected() {
    let directory = tempfile::tempdir().unwrap();
    let of = |name: &str, is_v2| Hierarchy {
        mount: directory.path().join(name),
        mounted_path: String::new(),
        is_v2,
    };
    let mounted = [of("unified", true), of("memory", false)];
    let unified = mounted[0].mount.join(C1);
    std::fs::create_dir(&mounted[0].mount).unwrap();
    std::fs::create_dir_all(mounted[1].mount.join(C1)).unwrap();
    let (script, feed) = script();
    let fixture = Fixture::over(directory, feed, move || Ok(mounted.to_vec()));
    eventually("the scan finds v1", || fixture.thread.view.report().events == Some("inotify"));
    std::fs::create_dir_all(unified).unwrap();
    send(&script, KernelEvent::CgroupCreated { id: CgroupId(1), path: format!("/{C1}") });
    eventually("the next scan finds cgroup2", || {
        fixture.thread.view.report().events == Some("eBPF") && fixture.thread.view.tables().is_v2
    });
}

#[test]
fn missing_hierarchy_is_reported() {
    let fixture = Fixture::over(tempfile::tempdir().unwrap(), None, || Ok(Vec::new()));
    eventually("the first scan", || fixture.is_scanned());
    assert!(fixture.summary().contains("mount the node's /sys/fs/cgroup"), "{}", fixture.summary());
}
