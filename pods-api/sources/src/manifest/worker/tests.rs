//! Tests of the worker that control when it reads events and files.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Mutex;

use pods_api_core::defaults::DEFAULT_RETENTION;

use super::super::tests::{apply, describe, manifest};
use super::super::watch;
use super::*;
use crate::testing::StoredPods;

/// A worker with a temporary directory.
struct Fixture {
    root: tempfile::TempDir,
    worker: ManifestWorker<Box<dyn FnMut(Update)>>,
    /// The pods after each update, as `NAME IMAGE`.
    history: Arc<Mutex<Vec<Vec<String>>>>,
    start: Instant,
    /// The milliseconds that [`Fixture::pass`] has let pass.
    passed: u64,
}

impl Fixture {
    /// Creates a worker that has read the directory `m` with the manifest `a`.
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("m");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("a"), manifest("a", "1")).unwrap();
        let history = Arc::<Mutex<Vec<Vec<String>>>>::default();
        let mut store = StoredPods::default();
        let sink: Box<dyn FnMut(Update)> = {
            let history = Arc::clone(&history);
            Box::new(move |update| {
                let pods = apply(&mut store, update);
                history.lock().unwrap().push(pods.iter().map(describe).collect());
            })
        };
        let config = ManifestConfig::new(directory, "n".into());
        let mut worker = ManifestWorker::new(config, Arc::default(), watch::inotify, sink);
        let start = Instant::now();
        worker.open(start);
        worker.publish(start);
        let fixture = Self { root, worker, history, start, passed: 0 };
        assert_eq!(fixture.sizes(), [1]);
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("m").join(name)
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

    /// Lets the worker read the events so far, and then run for this long.
    fn pass(&mut self, milliseconds: u64) {
        self.handle_events(self.passed);
        for _ in 0..milliseconds {
            self.passed += 1;
            self.handle_deadlines(self.passed);
        }
    }

    fn history(&self) -> Vec<Vec<String>> {
        self.history.lock().unwrap().clone()
    }

    /// The number of pods after each update.
    fn sizes(&self) -> Vec<usize> {
        self.history().iter().map(Vec::len).collect()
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

/// What an editor does to a file.
enum EditStep {
    /// Writes the new manifest.
    Save(&'static str),
    Write(&'static str, &'static str),
    Copy(&'static str, &'static str),
    Rename(&'static str, &'static str),
    Remove(&'static str),
}

#[test]
fn pod_is_never_missing_during_two_hundred_edits() {
    use EditStep::{Copy, Remove, Rename, Save, Write};
    // Vim (in two ways), nano, `sed -i` and a shell replace a file differently.
    let editors: [&[EditStep]; 5] = [
        &[Rename("a", "a~"), Save("a"), Remove("a~")],
        &[Copy("a", "a~"), Write(".a.swp", "swap"), Save("a"), Remove(".a.swp"), Remove("a~")],
        &[Save("a")],
        &[Save("sedAbCd"), Rename("sedAbCd", "a")],
        &[Write("4913", ""), Remove("4913"), Save(".a.tmp"), Rename(".a.tmp", "a")],
    ];
    let mut fixture = Fixture::new();
    for edit in 1..=200 {
        // Without a pause, the worker reads the events of many edits together.
        let pause = [0, 1, 5, 20][(edit - 1) / 50];
        for step in editors[edit % 5] {
            match *step {
                Save(name) => fs::write(fixture.path(name), manifest("a", &edit.to_string())).unwrap(),
                Write(name, text) => fs::write(fixture.path(name), text).unwrap(),
                Copy(from, to) => drop(fs::copy(fixture.path(from), fixture.path(to)).unwrap()),
                Rename(from, to) => fixture.rename(from, to),
                Remove(name) => fs::remove_file(fixture.path(name)).unwrap(),
            }
            fixture.pass(pause);
        }
        if edit % 7 == 0 || edit == 200 {
            fixture.pass(1000);
            assert_eq!(fixture.history().pop().unwrap(), [format!("a-n {edit}")]);
        }
    }
    let history = fixture.history();
    for pods in &history {
        let [pod] = &pods[..] else { panic!("{history:?}") };
        assert!(pod.strip_prefix("a-n ").is_some_and(|image| image.parse::<u32>().is_ok()), "{history:?}");
    }
    assert_eq!(fixture.worker.report.failing, 0, "the temporary files are forgotten");
}

#[test]
fn file_written_byte_by_byte_is_read_when_it_is_complete() {
    // Many prefixes of this text are valid pods with another image.
    let mut fixture = Fixture::new();
    let mut file = fs::File::create(fixture.path("a")).unwrap();
    for byte in manifest("a", "registry.example/new").bytes() {
        file.write_all(&[byte]).unwrap();
        fixture.pass(50);
    }
    assert_eq!(fixture.history(), [["a-n 1"]]);
    drop(file);
    fixture.pass(3);
    assert_eq!(fixture.history(), [["a-n 1"], ["a-n registry.example/new"]]);
    assert_eq!(fixture.worker.report.failures_total, 0);
}

#[test]
fn file_written_in_pieces_is_never_published_incomplete() {
    // The writer closes the file after each piece.
    let mut fixture = Fixture::new();
    fs::write(fixture.path("a"), "").unwrap();
    for byte in manifest("a", "registry.example/new").bytes() {
        fixture.pass(50);
        let mut file = fs::File::options().append(true).open(fixture.path("a")).unwrap();
        file.write_all(&[byte]).unwrap();
    }
    fixture.pass(300);
    assert_eq!(fixture.history(), [["a-n 1"], ["a-n registry.example/new"]]);
}

#[test]
fn directory_that_is_replaced_in_two_steps_keeps_its_pod() {
    let mut fixture = Fixture::new();
    let [directory, new, aside] = ["m", "new", "aside"].map(|name| fixture.root.path().join(name));
    fs::create_dir(&new).unwrap();
    fs::write(new.join("a"), manifest("a", "2")).unwrap();
    fs::rename(&directory, aside).unwrap();
    fixture.pass(99);
    fs::rename(new, &directory).unwrap();
    fixture.pass(1000);
    assert_eq!(fixture.history(), [["a-n 1"], ["a-n 2"]]);
}
