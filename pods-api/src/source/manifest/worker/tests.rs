//! Tests of the worker that control when it reads events and files.

use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;

use super::super::config::DEFAULT_RETENTION;
use super::super::tests::{apply, manifest};
use super::super::watch;
use super::*;
use crate::source::testing::StoredPods;

/// A worker with a temporary directory.
struct Fixture {
    directory: tempfile::TempDir,
    worker: ManifestWorker<Box<dyn FnMut(Update)>>,
    /// The number of pods after each update.
    sizes: Arc<Mutex<Vec<usize>>>,
    start: Instant,
}

impl Fixture {
    /// Creates a worker that has read a directory with the manifest `a`.
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("a"), manifest("a", "1")).unwrap();
        let sizes = Arc::<Mutex<Vec<usize>>>::default();
        let mut store = StoredPods::default();
        let sink: Box<dyn FnMut(Update)> = {
            let sizes = Arc::clone(&sizes);
            Box::new(move |update| sizes.lock().unwrap().push(apply(&mut store, update).len()))
        };
        let config = ManifestConfig::new(directory.path(), "n".into());
        let mut worker = ManifestWorker::new(config, Arc::default(), watch::inotify, sink);
        let start = Instant::now();
        worker.open(start);
        worker.publish(start);
        let fixture = Self { directory, worker, sizes, start };
        assert_eq!(fixture.sizes(), [1]);
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn handle_events(&mut self, milliseconds: u64) {
        self.worker.handle_events(self.start + Duration::from_millis(milliseconds));
    }

    fn handle_deadlines(&mut self, milliseconds: u64) {
        let now = self.start + Duration::from_millis(milliseconds);
        self.worker.handle_deadlines(now);
        self.worker.publish(now);
    }

    fn sizes(&self) -> Vec<usize> {
        self.sizes.lock().unwrap().clone()
    }
}

#[test]
fn edit_is_published_after_three_milliseconds() {
    let mut fixture = Fixture::new();
    fs::write(fixture.path("a"), manifest("a", "2")).unwrap();
    fixture.handle_events(0);
    fixture.handle_deadlines(2);
    assert_eq!(fixture.sizes(), [1]);
    fixture.handle_deadlines(3);
    assert_eq!(fixture.sizes(), [1, 1]);
}

#[test]
fn file_that_is_moved_into_place_is_published_at_once() {
    let mut fixture = Fixture::new();
    fs::write(fixture.path(".new"), manifest("a", "2")).unwrap();
    fixture.rename(".new", "a");
    fixture.handle_events(0);
    fixture.handle_deadlines(0);
    assert_eq!(fixture.sizes(), [1, 1]);
}

#[test]
fn file_renamed_while_files_are_read_keeps_its_pod() {
    let mut fixture = Fixture::new();
    fixture.rename("a", "b");
    fixture.handle_events(0);
    // The machine is busy, so the worker reads `a` and `b` late. By then the file has a third name.
    fixture.rename("b", "c");
    fixture.handle_deadlines(500);
    assert_eq!(fixture.sizes(), [1], "nothing has changed");
    for time in [501, 700, 900] {
        fixture.handle_events(time);
        fixture.handle_deadlines(time);
    }
    // The pod of `c` has another UID. It replaces the old pod in a single update.
    assert_eq!(fixture.sizes(), [1, 1]);
    fs::remove_file(fixture.path("c")).unwrap();
    fixture.handle_events(1000);
    fixture.handle_deadlines(1100);
    assert_eq!(fixture.sizes(), [1, 1, 0]);
}

#[test]
fn file_renamed_before_a_scan_keeps_its_pod() {
    let mut fixture = Fixture::new();
    fixture.rename("a", "b");
    // The scan finds `a` missing before the worker reads the events, and an invalid file under the new name.
    let text = fs::read(fixture.path("b")).unwrap();
    fs::write(fixture.path("b"), "").unwrap();
    fixture.worker.scan(fixture.start);
    fixture.worker.publish(fixture.start);
    fs::write(fixture.path("b"), text).unwrap();
    for time in [1, 200, 400] {
        fixture.handle_events(time);
        fixture.handle_deadlines(time);
    }
    assert_eq!(fixture.sizes(), [1, 1]);
}

#[test]
fn removed_file_is_forgotten_even_if_another_one_changes_all_the_time() {
    let mut fixture = Fixture::new();
    fs::remove_file(fixture.path("a")).unwrap();
    let seconds = DEFAULT_RETENTION.as_secs() + 1;
    for time in (0..seconds * 1000).step_by(100) {
        fs::write(fixture.path("log"), time.to_string()).unwrap();
        fixture.handle_events(time);
        fixture.handle_deadlines(time);
    }
    assert_eq!(fixture.sizes(), [1, 0]);
}
