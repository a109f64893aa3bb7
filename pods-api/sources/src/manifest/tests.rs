//! Tests of the running source with real files and inotify.

mod path;

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use pods_api_core::pod::SourcePod;
use pods_api_proto::k8s::io::api::core::v1::Pod;
use prost::Message as _;

use super::*;
use crate::testing::StoredPods;

/// The time limit for conditions that a test waits for. Long enough for a busy machine to read 2,000
/// manifests.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A source with a temporary directory.
struct Fixture {
    root: tempfile::TempDir,
    /// All published pods, after each update.
    sets: Arc<Mutex<Vec<Vec<SourcePod>>>>,
    source: Option<ManifestSource>,
}

impl Fixture {
    /// Creates the directory `m` for manifests. Does not start the source.
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("m")).unwrap();
        Self { root, sets: Arc::default(), source: None }
    }

    fn start(&mut self, path: &str) {
        // No scan takes place during the test, so events must report all changes.
        self.start_with(path, Duration::from_secs(3600));
    }

    fn start_with(&mut self, path: &str, rescan: Duration) {
        let mut config = ManifestConfig::new(format!("{}/{path}", self.root.path().display()), "n".into());
        config.rescan = rescan;
        let sets = Arc::clone(&self.sets);
        let mut store = StoredPods::default();
        let sink = move |update| sets.lock().unwrap().push(apply(&mut store, update));
        self.source = Some(ManifestSource::spawn(config, sink).unwrap());
        self.eventually("a first scan", |fixture| fixture.report().last_scan.is_some());
    }

    fn report(&self) -> Arc<ManifestReport> {
        self.source.as_ref().unwrap().status.load_full()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("m").join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Returns the pods after each update, as `NAME IMAGE`.
    fn history(&self) -> Vec<Vec<String>> {
        self.sets.lock().unwrap().iter().map(|set| set.iter().map(describe).collect()).collect()
    }

    fn last(&self) -> Vec<String> {
        self.history().pop().unwrap_or_default()
    }

    /// Waits until `holds` returns `true`. Panics at the deadline, with a message that contains `what`.
    #[track_caller]
    fn eventually(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !holds(self) {
            assert!(Instant::now() < deadline, "waited in vain for {what}; sets: {:?}", self.history());
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits until the published pods are these, as `NAME IMAGE`.
    #[track_caller]
    fn eventually_has(&self, expected: &[&str]) {
        self.eventually(&format!("{expected:?}"), |fixture| {
            !fixture.history().is_empty() && fixture.last() == expected
        });
    }

    /// Waits for a report with this problem of the path. The thread writes it after it publishes the pods.
    #[track_caller]
    fn eventually_problem(&self, problem: Option<&str>) {
        self.eventually(&format!("the problem {problem:?}"), |fixture| {
            fixture.report().path_problem.as_deref() == problem
        });
    }

    /// Checks that the pod `a` was never missing after it was published, and that `images` accepts each of
    /// its images.
    #[track_caller]
    fn assert_never_missing(&self, images: impl Fn(&str) -> bool) {
        let history = self.history();
        let sets = history.iter().skip_while(|set| set.is_empty());
        for set in sets {
            let [pod] = &set[..] else { panic!("{history:?}") };
            let (name, image) = pod.split_once(' ').unwrap();
            assert!(name == "a-n" && images(image), "{history:?}");
        }
    }
}

/// Applies an update to the store. Returns all pods, sorted by name.
pub(super) fn apply(store: &mut StoredPods, update: Update) -> Vec<SourcePod> {
    store.apply(update);
    let mut pods: Vec<_> = store.pods.values().cloned().collect();
    pods.sort_by(|a, b| a.name.as_str().cmp(b.name.as_str()));
    pods
}

/// Returns the name and the image of a pod, as `NAME IMAGE`.
pub(super) fn describe(pod: &SourcePod) -> String {
    let decoded = Pod::decode(pod.pod.clone()).unwrap();
    let spec = decoded.spec.unwrap();
    let image = spec.containers[0].image();
    format!("{} {}", pod.name, image.strip_prefix("i:").unwrap_or(image))
}

pub(super) fn manifest(name: &str, image: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: {name}\nspec:\n  containers:\n  - name: c\n    image: i:{image}\n"
    )
}

#[test]
fn new_changed_and_removed_manifests_are_published() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    // A slash at the end of the path makes no difference.
    fixture.start("m/");
    fixture.eventually_has(&["a-n 1"]);
    fixture.write("b", &manifest("b", "1"));
    fixture.eventually_has(&["a-n 1", "b-n 1"]);
    fixture.write("a", &manifest("a", "2"));
    fixture.eventually_has(&["a-n 2", "b-n 1"]);
    fs::remove_file(fixture.path("b")).unwrap();
    fixture.eventually_has(&["a-n 2"]);
    // A file whose name begins with a dot is ignored until it is renamed.
    fixture.write(".c", &manifest("c", "1"));
    fs::rename(fixture.path(".c"), fixture.path("c")).unwrap();
    fixture.eventually_has(&["a-n 2", "c-n 1"]);
    // A link is complete immediately.
    fs::write(fixture.root.path().join("d"), manifest("d", "1")).unwrap();
    fs::hard_link(fixture.root.path().join("d"), fixture.path("d")).unwrap();
    symlink(fixture.root.path().join("d"), fixture.path("e")).unwrap();
    fs::remove_file(fixture.path("d")).unwrap();
    fixture.eventually_has(&["a-n 2", "c-n 1", "d-n 1"]);
}

#[test]
fn rename_chmod_and_touch_are_one_change() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.start("m");
    fixture.write(".a", &manifest("a", "2"));
    fs::rename(fixture.path(".a"), fixture.path("a")).unwrap();
    fs::set_permissions(fixture.path("a"), fs::Permissions::from_mode(0o600)).unwrap();
    fs::File::open(fixture.path("a")).unwrap().set_modified(std::time::SystemTime::now()).unwrap();
    fixture.eventually_has(&["a-n 2"]);
    assert_eq!(fixture.history(), [["a-n 1"], ["a-n 2"]]);
}

#[test]
fn scan_finds_a_change_without_an_event() {
    // The target of a symlink is not watched.
    let mut fixture = Fixture::new();
    let target = fixture.root.path().join("target");
    symlink(&target, fixture.path("a")).unwrap();
    fixture.start_with("m", Duration::from_millis(20));
    fixture.eventually_has(&[]);
    fs::write(&target, manifest("a", "1")).unwrap();
    fixture.eventually_has(&["a-n 1"]);
    fs::write(&target, manifest("a", "2")).unwrap();
    fixture.eventually_has(&["a-n 2"]);
    fs::remove_file(&target).unwrap();
    fixture.eventually_has(&[]);
}

#[test]
fn scans_find_changes_without_inotify() {
    // Nodes with many containers can run out of inotify instances.
    let fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    let mut config = ManifestConfig::new(fixture.path(""), "n".into());
    config.rescan = Duration::from_millis(20);
    let status = Arc::new(ArcCell::<ManifestReport>::default());
    let (sender, sets) = std::sync::mpsc::channel();
    let mut store = StoredPods::default();
    let sink = move |update| sender.send(apply(&mut store, update)).unwrap();
    let worker =
        worker::ManifestWorker::new(config, Arc::clone(&status), || Err(rustix::io::Errno::MFILE), sink);
    let stop = rustix::event::eventfd(0, EventfdFlags::CLOEXEC).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| worker.run(&stop));
        assert_eq!(sets.recv_timeout(TIMEOUT).unwrap().iter().map(describe).collect::<Vec<_>>(), ["a-n 1"]);
        fixture.write("a", &manifest("a", "2"));
        let second = sets.recv_timeout(TIMEOUT);
        rustix::io::write(&stop, &1_u64.to_ne_bytes()).unwrap();
        assert_eq!(second.unwrap().iter().map(describe).collect::<Vec<_>>(), ["a-n 2"]);
    });
    let report = status.load_full();
    assert!(report.path_problem.is_none() && report.polling.as_ref().unwrap().contains("max_user_instances"));
}

#[test]
fn extensions_can_be_chosen() {
    // With this option, backup copies are ignored.
    let fixture = Fixture::new();
    for name in ["a.yaml", "a.yaml.bak", "b.json", "c"] {
        fixture.write(name, &manifest(&name.replace('.', "-"), "1"));
    }
    let mut config = ManifestConfig::new(fixture.path(""), "n".into());
    config.extensions = vec!["yaml".to_owned(), "json".to_owned()];
    let (sender, sets) = std::sync::mpsc::channel();
    let _source = ManifestSource::spawn(config, move |update| sender.send(update).unwrap()).unwrap();
    let pods = apply(&mut StoredPods::default(), sets.recv_timeout(TIMEOUT).unwrap());
    assert_eq!(pods.iter().map(|pod| pod.name.as_str()).collect::<Vec<_>>(), ["a-yaml-n", "b-json-n"]);
}

#[test]
fn overflow_of_the_event_queue_causes_a_scan() {
    // The sink blocks, so the thread does not read events.
    let fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.write("b", &manifest("b", "1"));
    let limit = fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap();
    let limit: usize = limit.trim().parse().unwrap();
    let mut config = ManifestConfig::new(fixture.path(""), "n".into());
    config.rescan = Duration::from_secs(3600);
    // The channel has no capacity, so each send waits until the test receives.
    let (sender, sets) = std::sync::mpsc::sync_channel(0);
    let (entered, calls) = std::sync::mpsc::channel();
    let source = ManifestSource::spawn(config, move |update| {
        let _ = entered.send(());
        let _ = sender.send(update);
    })
    .unwrap();
    // The watch is open when the thread calls the sink, where it waits.
    let deadline = Instant::now() + TIMEOUT;
    calls.recv_timeout(TIMEOUT).unwrap();
    // The kernel merges equal events in a row, so change two files alternately.
    let files = ["a", "b"].map(|name| fs::File::open(fixture.path(name)).unwrap());
    for turn in 0..limit + 10 {
        files[turn % 2].set_permissions(fs::Permissions::from_mode(0o644)).unwrap();
    }
    fixture.write("a", &manifest("a", "2"));
    let mut store = StoredPods::default();
    loop {
        let pods = apply(&mut store, sets.recv_timeout(deadline - Instant::now()).unwrap());
        if pods.iter().map(describe).eq(["a-n 2", "b-n 1"]) {
            break;
        }
    }
    while source.status.load().overflows_total != 1 {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(1));
    }
    drop(sets);
}

#[test]
fn two_thousand_manifests_are_published_together() {
    let mut fixture = Fixture::new();
    for number in 0..2_000 {
        fixture.write(&format!("p{number}.yaml"), &manifest(&format!("p{number}"), "1"));
    }
    fixture.start_with("m", Duration::from_millis(50));
    fixture.eventually("all pods", |fixture| fixture.report().pods.len() == 2_000);
    assert_eq!(fixture.sets.lock().unwrap().len(), 1, "the first update has all pods");
    // Further scans publish nothing.
    let scans = fixture.report().rescans_total;
    fixture.eventually("more scans", |fixture| fixture.report().rescans_total > scans + 3);
    assert_eq!(fixture.sets.lock().unwrap().len(), 1);
}

#[test]
fn dropping_the_source_ends_its_thread() {
    let mut fixture = Fixture::new();
    fixture.start("m");
    let sets = Arc::downgrade(&fixture.sets);
    fixture.source = None;
    assert_eq!(sets.strong_count(), 1, "the thread, which holds the sink, is gone");
}
