use std::fs;

use pods_api_core::pod::{SourceId, Update};

use super::super::tests::{apply, describe};
use super::*;
use crate::testing::StoredPods;

/// A directory of manifests. Each test passes the time.
struct Fixture {
    directory: tempfile::TempDir,
    files: Files,
    start: Instant,
    store: StoredPods,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = ManifestConfig::new(directory.path(), "n".into());
        let files = Files::new(Arc::new(config));
        Self { directory, files, start: Instant::now(), store: StoredPods::default() }
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.directory.path().join(file), text).unwrap();
    }

    fn remove(&self, file: &str) {
        fs::remove_file(self.directory.path().join(file)).unwrap();
    }

    fn at(&self, seconds: f64) -> Instant {
        self.start + Duration::from_secs_f64(seconds)
    }

    fn rescan(&mut self, seconds: f64) -> Option<Vec<String>> {
        let names = directory::candidates(self.directory.path(), &[]).unwrap();
        let now = self.at(seconds);
        for name in self.files.rescan(&names, now, |_| false) {
            self.files.forget(&name);
        }
        self.changed(seconds)
    }

    fn refresh(&mut self, file: &str, seconds: f64) -> Option<Vec<String>> {
        self.read(file, seconds);
        self.changed(seconds)
    }

    /// Reads a file, or forgets it if it is missing.
    fn read(&mut self, file: &str, seconds: f64) {
        let now = self.at(seconds);
        if !self.files.refresh(OsStr::new(file), now) {
            self.files.forget(OsStr::new(file));
        }
    }

    /// Publishes changes. Returns all published pods as `NAME IMAGE`, sorted by name. `None` if nothing has
    /// changed.
    fn changed(&mut self, seconds: f64) -> Option<Vec<String>> {
        let update = self.files.take_changed(self.at(seconds))?;
        Some(apply(&mut self.store, update).iter().map(describe).collect())
    }

    fn report(&self) -> ManifestReport {
        let mut report = ManifestReport::default();
        self.files.report(&mut report);
        report
    }
}

fn manifest(name: &str, image: &str) -> String {
    format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{containers: [{{name: c, image: 'i:{image}'}}]}}}}")
        .replace("{apiVersion", "# YAML\n{apiVersion")
}

fn set(pods: &[&str]) -> Option<Vec<String>> {
    Some(pods.iter().map(|&pod| pod.to_owned()).collect())
}

#[test]
fn first_update_is_published_even_if_it_is_empty() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.rescan(0.0), set(&[]));
    assert_eq!(fixture.rescan(1.0), None);
}

#[test]
fn pods_are_published_in_the_order_of_their_paths() {
    let mut fixture = Fixture::new();
    for name in ["b", "a", "C"] {
        fixture.write(name, &manifest(&name.to_lowercase(), "1"));
    }
    fixture.files.rescan(&["C", "a", "b"].map(OsString::from), fixture.start, |_| false);
    let Some(Update::Set { pods, .. }) = fixture.files.take_changed(fixture.start) else {
        panic!("the first set")
    };
    assert!(pods.iter().map(describe).eq(["c-n 1", "a-n 1", "b-n 1"]));
}

#[test]
fn later_updates_have_only_changes() {
    let mut fixture = Fixture::new();
    for name in ["a", "b", "c"] {
        fixture.write(name, &manifest(name, "1"));
    }
    assert_eq!(fixture.rescan(0.0), set(&["a-n 1", "b-n 1", "c-n 1"]));
    fixture.write("b", &manifest("b", "2"));
    fixture.remove("c");
    fixture.read("b", 0.0);
    fixture.read("c", 0.0);
    let update = fixture.files.take_changed(fixture.start);
    let Some(Update::Changes { source: SourceId::Manifest, pods, gone }) = update else {
        panic!("{update:?}")
    };
    assert!(pods.iter().map(describe).eq(["b-n 2"]));
    // The UID depends on the content, so the old pod of `b` was removed, too.
    assert_eq!(gone.len(), 2);
    assert!(!gone.contains(&pods[0].uid));
}

#[test]
fn pod_with_its_own_uid_can_move_to_another_file() {
    // A UID in the manifest does not depend on the path.
    let mut fixture = Fixture::new();
    let text = manifest("a", "1").replace("metadata: {", "metadata: {uid: own, ");
    fixture.write("a", &text);
    assert_eq!(fixture.rescan(0.0), set(&["a-n 1"]));
    fixture.write("b", &text);
    fixture.remove("a");
    assert_eq!(fixture.rescan(1.0), set(&["a-n 1"]));
    assert_eq!(fixture.store.pods.len(), 1);
}

#[test]
fn report_names_what_the_kubelet_ignores_in_a_valid_file() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1").replace("metadata:", "comand: [sh], metadata:"));
    assert_eq!(fixture.rescan(0.0), set(&["a-n 1"]));
    let report = fixture.report();
    assert!(report.problems[0].contains(": comand: is not a field in Kubernetes 1."), "{report:?}");
    fixture.write("a", &manifest("a", "1"));
    fixture.rescan(1.0);
    assert_eq!((fixture.report().problems, report.failing), (vec![], 0));
}

#[test]
fn invalid_file_does_not_affect_the_others() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.write("b", &manifest("b", "1").replace("name: b", "name: b, labels: {version: 5}"));
    fixture.write("c", "");
    assert_eq!(fixture.rescan(0.0), set(&["a-n 1"]));
    let report = fixture.report();
    assert_eq!((report.files, report.pods.len(), report.failing), (3, 1, 2));
    let message = &report.problems[0];
    assert!(
        message.contains("/b:2: metadata.labels") && message.ends_with("; the file creates no pod"),
        "{message}"
    );
    assert_eq!(fixture.files.failures_total, 2);
    // The same failure is counted only once.
    fixture.rescan(20.0);
    assert_eq!(fixture.files.failures_total, 2);
}

#[test]
fn manifest_that_becomes_invalid_keeps_its_pod_for_a_while() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.rescan(0.0);
    fixture.write("a", "kind: Pod");
    assert_eq!(fixture.refresh("a", 15.0), None);
    assert_eq!(fixture.rescan(20.0), None, "only five seconds after the failure");
    // A second failure does not extend the time.
    fixture.write("a", "kind: Po");
    assert_eq!(fixture.refresh("a", 30.0), None);
    assert_eq!(fixture.changed(36.0), None, "only a full scan removes the pod");
    assert_eq!(fixture.rescan(40.0), set(&[]));
    fixture.write("a", &manifest("a", "2"));
    assert_eq!(fixture.refresh("a", 41.0), set(&["a-n 2"]));
    assert_eq!(fixture.report().failing, 0);
}

#[test]
fn manifest_that_becomes_valid_again_in_time_keeps_its_pod() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.rescan(0.0);
    for round in 0..3 {
        let second = f64::from(round) * 30.0;
        fixture.write("a", "");
        assert_eq!(fixture.refresh("a", second + 1.0), None);
        fixture.write("a", &manifest("a", "1"));
        assert_eq!(fixture.refresh("a", second + 2.0), None);
        assert_eq!(fixture.rescan(second + 25.0), None);
    }
}

#[test]
fn single_file_keeps_its_pod_without_limit() {
    let mut fixture = Fixture::new();
    fixture.write("a", "");
    fixture.files.config = Arc::new(ManifestConfig::new(fixture.directory.path().join("a"), "n".into()));
    fixture.files.set_path_kind(PathKind::File);
    assert_eq!(fixture.rescan(0.0), None, "nothing is published before the file is valid");
    fixture.write("a", &manifest("a", "1"));
    assert_eq!(fixture.rescan(1.0), set(&["a-n 1"]));
    fixture.write("a", "");
    assert_eq!(fixture.rescan(2.0), None);
    assert_eq!(fixture.rescan(1000.0), None);
    fixture.files.clear();
    assert_eq!(fixture.changed(1001.0), set(&[]));
}

#[test]
fn last_of_two_files_with_the_same_pod_is_used() {
    let mut fixture = Fixture::new();
    fixture.write("a.yaml", &manifest("a", "1"));
    fixture.write("a.yaml.bak", &manifest("a", "0"));
    assert_eq!(fixture.rescan(0.0), set(&["a-n 0"]));
    let report = fixture.report();
    assert_eq!((report.duplicates, fixture.files.duplicates_total), (1, 1));
    let problem = &report.problems[0];
    assert!(
        problem.contains("/a.yaml: ignored, because ") && problem.contains("/a.yaml.bak defines"),
        "{problem}"
    );
    assert_eq!(fixture.rescan(20.0), None);
    assert_eq!(fixture.files.duplicates_total, 1);
    fixture.remove("a.yaml.bak");
    assert_eq!(fixture.refresh("a.yaml.bak", 21.0), set(&["a-n 1"]));
    assert_eq!(fixture.report().duplicates, 0);
}

#[test]
fn last_of_two_files_with_the_same_uid_is_used() {
    let mut fixture = Fixture::new();
    for name in ["a", "b"] {
        fixture.write(name, &manifest(name, "1").replace("metadata: {", "metadata: {uid: same, "));
    }
    assert_eq!(fixture.rescan(0.0), set(&["b-n 1"]));
    assert_eq!(fixture.files.duplicates_total, 1);
}

#[test]
fn backup_copy_of_an_editor_does_not_replace_the_pod() {
    // The editor creates a copy, writes the file, and removes the copy.
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.rescan(0.0);
    fixture.write("a~", &manifest("a", "1"));
    assert_eq!(fixture.refresh("a~", 1.0), None);
    fixture.write("a", &manifest("a", "2"));
    assert_eq!(fixture.refresh("a", 1.05), set(&["a-n 2"]));
    fixture.remove("a~");
    assert_eq!(fixture.refresh("a~", 1.1), None);
    assert_eq!(fixture.files.duplicates_total, 0);
    // A copy that stays wins, because its path is the last one.
    fixture.write("a~", &manifest("a", "3"));
    assert_eq!(fixture.refresh("a~", 2.0), None);
    assert_eq!(fixture.files.next_wait_end(), Some(fixture.at(2.2)));
    assert_eq!(fixture.changed(2.2), set(&["a-n 3"]));
    assert_eq!(fixture.files.duplicates_total, 1);
}

#[test]
fn renamed_manifest_replaces_the_pod_when_the_old_name_is_forgotten() {
    // The new path gives the pod another UID.
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.rescan(0.0);
    fs::rename(fixture.directory.path().join("a"), fixture.directory.path().join("b")).unwrap();
    assert_eq!(fixture.refresh("b", 1.0), None);
    assert_eq!(fixture.refresh("a", 1.1), set(&["a-n 1"]));
}

#[test]
fn time_when_a_pod_was_first_seen_depends_on_its_uid() {
    let mut fixture = Fixture::new();
    let text = manifest("a", "1").replace("metadata: {", "metadata: {uid: own, ");
    fixture.write("a", &text);
    fixture.rescan(0.0);
    let seen = |fixture: &Fixture| Arc::clone(&fixture.files.seen[&PodUid::from("own")]);
    let first = seen(&fixture);
    assert!(first.parse::<jiff::Timestamp>().is_ok(), "{first}");
    fixture.write("a", &text.replace("i:1", "i:2"));
    assert_eq!(fixture.refresh("a", 1.0), set(&["a-n 2"]));
    assert_eq!(seen(&fixture), first);
    // A pod that is removed and added again gets a new time.
    fixture.remove("a");
    assert_eq!(fixture.refresh("a", 2.0), set(&[]));
    fixture.write("a", &text);
    fixture.refresh("a", 3.0);
    assert_ne!(seen(&fixture), first);
}

#[test]
fn unchanged_pod_is_not_published_again() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.rescan(0.0);
    // The file is written again with the same content, and then with another comment.
    fixture.write("a", &manifest("a", "1"));
    assert_eq!(fixture.refresh("a", 1.0), None);
    fixture.write("a", &format!("# more\n{}", manifest("a", "1")));
    assert_eq!(fixture.refresh("a", 2.0), None);
}

#[test]
fn directory_that_replaces_a_manifest_has_no_pod() {
    let mut fixture = Fixture::new();
    fixture.write("a", &manifest("a", "1"));
    fixture.rescan(0.0);
    fixture.remove("a");
    fs::create_dir(fixture.directory.path().join("a")).unwrap();
    assert_eq!(fixture.refresh("a", 1.0), set(&[]));
}
