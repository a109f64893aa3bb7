//! Saves the changes of a store, and loads them as the next server would.

use std::fs;

use pods_api_process::testing::eventually;
use tempfile::TempDir;

use super::*;
use crate::pod::testing::PodSketch;
use crate::pod::{ByteMeter, PodStore, SourceId, SourcePod, StoreConfig, StoreThread, Update};
use crate::state::{SavedPods, SaverWaker};

const NODE: &str = "node-1";
const PODS: usize = 20;

/// A store with [`PODS`] pods, which have been saved once.
struct SavedStore {
    directory: TempDir,
    saver: Saver,
    store: PodStore,
    _thread: StoreThread,
}

fn pod(number: usize, generation: u64) -> SourcePod {
    PodSketch::new(&format!("{number:02}")).generation(generation).source_pod()
}

impl SavedStore {
    fn new() -> Self {
        let (directory, (waker, unsaved)) = (tempfile::tempdir().unwrap(), SaverWaker::new());
        let (store, _thread) =
            PodStore::spawn(&StoreConfig::default(), Arc::default(), ByteMeter::default(), waker).unwrap();
        let saver = Saver::new(directory.path().to_owned(), NODE.into(), store.snapshots(), unsaved);
        let mut saved = Self { directory, saver, store, _thread };
        saved.save(0, 0);
        saved
    }

    /// Serves the pods from number `first` on. Only that one has this generation.
    fn change(&self, first: usize, generation: u64) {
        let pods =
            (first..first + PODS).map(|number| pod(number, if number == first { generation } else { 0 }));
        let publications = || self.store.stats().publish_histogram().buckets.iter().sum::<u64>();
        let before = publications();
        self.store.updates().send(Update::Set { source: SourceId::Manifest, pods: pods.collect() }).unwrap();
        eventually("the publication", || publications() > before);
    }

    #[track_caller]
    fn save(&mut self, first: usize, generation: u64) {
        self.change(first, generation);
        self.saver.save(Instant::now());
        assert_eq!(self.load(), self.served());
    }

    fn served(&self) -> Vec<Vec<u8>> {
        self.store.load().iter().map(|record| record.pod_bytes().to_vec()).collect()
    }

    fn load(&self) -> Vec<Vec<u8>> {
        let saved =
            SavedPods::load(self.directory.path(), &NODE.into(), &Default::default()).unwrap().unwrap();
        saved.pods.iter().map(|pod| pod.pod.to_vec()).collect()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap_or_default()
    }

    /// Whether the file or its journal has the bytes of a pod.
    fn has_on_disk(&self, pod: &[u8]) -> bool {
        let bytes = [self.read("pods"), self.read("pods.journal")].concat();
        bytes.windows(pod.len()).any(|window| window == pod)
    }

    /// Replaces the file with one that has one pod, and leaves the journal.
    fn replace_file(&self) -> Vec<Vec<u8>> {
        let pod = pod(0, 99).pod;
        file::save(self.directory.path(), &NODE.into(), std::iter::once(&*pod)).unwrap();
        vec![pod.to_vec()]
    }
}

#[test]
fn save_writes_only_the_changed_pod_until_the_journal_is_as_large_as_the_file() {
    let (mut store, mut folds) = (SavedStore::new(), 0);
    for generation in 1..=PODS as u64 {
        let (file, before) = (store.read("pods"), store.read("pods.journal"));
        store.save(0, generation);
        let journal = store.read("pods.journal");
        if journal.is_empty() {
            folds += 1;
        } else {
            assert_eq!(store.read("pods"), file);
            assert!(journal.starts_with(&before) && journal.len() <= file.len());
            assert!(journal.len() - before.len() < store.served()[0].len() + 64);
        }
    }
    assert_eq!(folds, 1);
}

#[test]
fn journal_that_is_cut_or_damaged_at_any_byte_has_the_saves_before_that() {
    let mut store = SavedStore::new();
    let mut saves = vec![(0, store.served())];
    // Each save adds, changes and removes a pod.
    for first in 1..=3 {
        store.save(first, 1);
        saves.push((store.read("pods.journal").len(), store.served()));
    }
    assert!(saves.is_sorted_by(|earlier, later| earlier.0 < later.0));
    let journal = store.read("pods.journal");
    for position in 0..journal.len() {
        let (_, expected) = saves.iter().rfind(|(end, _)| *end <= position).unwrap();
        let mut damaged = journal.clone();
        damaged[position] ^= 0x80;
        for content in [&journal[..position], &damaged] {
            // Some file systems wait for the disk when a file is overwritten.
            let _ = fs::remove_file(store.path("pods.journal"));
            fs::write(store.path("pods.journal"), content).unwrap();
            assert_eq!(store.load(), *expected, "at byte {position}");
        }
    }
}

#[test]
fn journal_of_an_older_file_is_ignored() {
    let mut store = SavedStore::new();
    store.save(1, 1);
    let journal = store.read("pods.journal");
    store.change(2, 1);
    store.saver.unsaved.add_all();
    store.saver.save(Instant::now());
    fs::write(store.path("pods.journal"), journal).unwrap();
    assert_eq!(store.load(), store.served(), "after a kill between the two steps of a fold");

    store.save(3, 1);
    assert_eq!(store.replace_file(), store.load(), "after another process has replaced the file");
}

#[test]
fn next_save_repairs_what_another_process_has_done() {
    let faults: [fn(&SavedStore); 4] = [
        |store| fs::remove_file(store.path("pods")).unwrap(),
        |store| fs::remove_file(store.path("pods.journal")).unwrap(),
        |store| fs::write(store.path("pods.journal"), "").unwrap(),
        |store| drop(store.replace_file()),
    ];
    for fault in faults {
        let mut store = SavedStore::new();
        store.save(1, 1);
        fault(&store);
        store.save(2, 1);
    }
}

#[test]
fn changes_of_a_failed_save_are_in_the_next_one() {
    let mut store = SavedStore::new();
    fs::remove_file(store.path("pods")).unwrap();
    fs::create_dir(store.path("pods")).unwrap();
    store.change(1, 1);
    assert_eq!(store.saver.save(Instant::now()), RETRY_DELAY);
    fs::remove_dir(store.path("pods")).unwrap();
    assert_eq!(store.saver.save(Instant::now()), DELAY);
    assert_eq!(store.load(), store.served());
}

#[test]
fn deleted_pod_leaves_the_files_after_an_hour_with_and_without_later_changes() {
    for has_later_change in [false, true] {
        let mut store = SavedStore::new();
        let deleted = store.served().remove(0);
        let deleted_at = Instant::now();
        store.change(1, 0);
        store.saver.save(deleted_at);

        if has_later_change {
            store.change(1, 1);
        }
        store.saver.save(deleted_at + MAX_JOURNAL_AGE - DELAY);
        assert!(store.has_on_disk(&deleted), "a deletion does not rewrite all pods");
        store.saver.save(deleted_at + MAX_JOURNAL_AGE);
        assert!(!store.has_on_disk(&deleted));
        assert_eq!(store.load(), store.served());
        assert_eq!(store.saver.fold_at, None, "an idle server writes nothing more");
    }
}

#[test]
fn idle_thread_wakes_when_the_journal_is_too_old() {
    let mut store = SavedStore::new();
    let (_stop, stopped) = channel::bounded(0);
    let (_trigger, requests) = channel::bounded(1);
    let mut inbox = SaverInbox { stopped, requests, publications: channel::never() };
    let now = Instant::now();
    store.saver.fold_at = Some(now);

    let waiting = std::thread::spawn(move || store.saver.wait(&mut inbox, now));
    eventually("the end of the wait", || waiting.is_finished());
    assert!(matches!(waiting.join().unwrap(), SaveReason::Due));
}

#[tokio::test]
async fn handover_appends_the_last_changes_and_a_stop_leaves_no_deleted_pod() {
    let store = SavedStore::new();
    let (snapshots, unsaved) = (store.store.snapshots(), store.saver.unsaved.clone());
    unsaved.add_all();
    let saver = StateSaver::spawn(store.path(""), NODE.into(), snapshots, unsaved, || true, || None).unwrap();
    saver.trigger.save().await;
    let file = store.read("pods");
    let deleted = store.served().remove(0);

    store.change(1, 1);
    saver.trigger.save().await;
    assert_eq!(store.load(), store.served());
    assert_eq!(store.read("pods"), file);

    store.change(2, 1);
    drop(saver);
    assert_eq!(store.load(), store.served());
    assert!(!store.has_on_disk(&deleted));
}
