use std::fs;

use crate::sizing::memory::{ListLimit, MemoryLimit, RESERVED_BYTES};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::pod::Selector;

const NAME: &str = "namespaces";
const JOURNAL: &str = "namespaces.journal";

/// The objects of a running server, and their files.
struct Fixture {
    directory: TempDir,
    writer: ObjectWriter,
    current: SavedObjects,
}

impl Fixture {
    /// Saves this many namespaces.
    fn new(count: usize) -> Self {
        let current = SavedObjects { node: "n1".to_owned(), ..SavedObjects::default() };
        let mut fixture =
            Self { directory: tempfile::tempdir().unwrap(), writer: ObjectWriter::new(NAME), current };
        for number in 0..count {
            fixture.label(number, "first");
        }
        fixture.save();
        fixture
    }

    fn label(&mut self, number: usize, team: &str) {
        self.current.version.0 += 1;
        let version = self.current.version.to_string();
        let metadata =
            json!({"name": format!("team-{number}"), "resourceVersion": version, "labels": {"team": team}});
        let text = json!({"metadata": metadata, "status": {"phase": "Active"}}).to_string();
        let object = decode(text.as_bytes(), &ObjectsByName::new()).unwrap();
        self.current.set(object.name.clone(), Some(object));
    }

    fn save(&mut self) -> u64 {
        self.writer.save(self.directory.path(), self.current.clone()).unwrap()
    }

    fn load(&self) -> SavedObjects {
        SavedObjects::load(self.directory.path(), NAME, ListLimit::default().budget()).unwrap()
    }

    /// Reads the file without its journal.
    fn file(&self) -> ObjectsFile {
        serde_json::from_slice(&fs::read(self.directory.path().join(NAME)).unwrap()).unwrap()
    }
}

#[test]
fn objects_in_the_first_format_are_read_and_written() {
    let object = json!({"name": "a", "version": 3, "labels": {"team": "red"}, "metadata": "{}", "rest": "}"});
    let text = json!({"node": "n1", "version": 10, "objects": [object]}).to_string();
    let mut fixture = Fixture::new(0);
    let path = fixture.directory.path().join(NAME);
    fs::write(&path, &text).unwrap();

    fixture.current = fixture.load();
    assert!(fixture.current.objects["a"].has_labels(&Selector::parse("team=red").unwrap()));
    fixture.writer = ObjectWriter::new(NAME);
    fixture.save();
    assert_eq!(fs::read_to_string(path).unwrap(), text);
}

#[test]
fn random_changes_are_read_back_and_cost_in_proportion_to_their_size() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut fixture = Fixture::new(300);
    let mut written_bytes = 0;
    let mut changes = 0;
    for round in 0..100 {
        for _ in 0..random.usize(1..40) {
            let number = random.usize(..400);
            fixture.label(number, &round.to_string());
            if random.usize(..4) == 0 {
                fixture.current.set(format!("team-{number}").into(), None);
            }
            changes += 1;
        }
        written_bytes += fixture.save();
        assert_eq!(fixture.load(), fixture.current, "round {round}");
    }
    assert!(fixture.file().version > 300, "the journal does not grow for ever");
    assert!(written_bytes < changes * 300, "{written_bytes} B for {changes} changes");
}

#[test]
fn journal_that_breaks_off_gives_the_state_of_an_earlier_save() {
    let mut fixture = Fixture::new(10);
    let mut states = vec![fixture.current.clone()];
    for team in ["red", "blue"] {
        fixture.label(1, team);
        fixture.label(2, team);
        fixture.save();
        states.push(fixture.current.clone());
    }
    let path = fixture.directory.path().join(JOURNAL);
    let journal = fs::read(&path).unwrap();

    let mut loaded = Vec::new();
    for length in 0..=journal.len() {
        fs::write(&path, &journal[..length]).unwrap();
        loaded.push(fixture.load());
    }
    loaded.dedup();
    assert_eq!(loaded, states);
}

#[test]
fn first_format_of_the_journal_is_read() {
    // 0.12.0 has listed three namespaces, seen a new label of `shop` and the deletion of `other`, and crashed.
    let directory = tempfile::tempdir().unwrap();
    for name in [NAME, JOURNAL] {
        let saved = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/saved/0.12.0").join(name);
        fs::copy(saved, directory.path().join(name)).unwrap();
    }
    let saved = SavedObjects::load(directory.path(), NAME, ListLimit::default().budget()).unwrap();
    assert!(saved.objects.keys().map(|name| &**name).eq(["kube-system", "shop"]));
    assert_eq!(saved.objects["shop"].to_message().labels["tenant"], "blue");
}

#[test]
fn objects_beyond_the_limit_are_not_read_and_stay_on_the_disk() {
    let fixture = Fixture::new(100);
    let memory = MemoryLimit { bytes: RESERVED_BYTES + fixture.current.bytes as u64, setting: "the limit" };
    assert_eq!(
        SavedObjects::load(fixture.directory.path(), NAME, ListLimit::following(move || memory).budget()),
        None
    );
    assert_eq!(fixture.load(), fixture.current);
}

#[test]
fn objects_leave_the_disk_when_the_cache_has_dropped_them() {
    let mut fixture = Fixture::new(10);
    fixture.current = SavedObjects { node: "n1".to_owned(), ..SavedObjects::default() };
    fixture.save();
    assert!(fixture.file().objects.is_empty() && !fixture.directory.path().join(JOURNAL).exists());
}
