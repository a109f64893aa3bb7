//! Appends changes like the store, and reads them like clients.

mod both_apis;
mod lists;
mod node;
mod server;

use pods_api_core::pod::idle::IDLE_SWEEPS;
use pods_api_core::pod::testing::{PodSketch, new_record};
use pods_api_core::pod::{ByteMeter, Record};
use pods_api_core::service::OpenLists;
use pods_api_core::sizing::cache_budget::CacheBudget;
use pods_api_wire::Mask;

use super::super::pod_json::Dialect;
use super::steps::MAX_REPLACED_BYTES;
use super::*;

/// Plays the store: numbers changes and appends them.
struct Store {
    timeline: PodTimeline,
    recorder: Recorder,
    revision: u64,
    meter: ByteMeter,
    /// Set if the test has slow lists.
    lists: Option<OpenLists>,
}

impl Store {
    fn new() -> Self {
        let (timeline, recorder) = PodTimeline::new(Revision(100));
        Self { timeline, recorder, revision: 100, meter: ByteMeter::default(), lists: None }
    }

    fn record(&mut self, pod: &PodSketch) -> Arc<Record> {
        self.revision += 1;
        Arc::new(new_record(&pod.source_pod(), &[], Revision(self.revision), &self.meter))
    }

    fn publish(&mut self, change: PodChange) {
        let changes = [Arc::new(change)];
        self.lists.publish(&Snapshot::default(), &changes);
        self.recorder.publish(&Snapshot::default(), &changes);
    }

    fn add(&mut self, pod: &PodSketch) -> Arc<Record> {
        let record = self.record(pod);
        self.publish(PodChange::added(record.clone(), 0));
        record
    }

    fn modify(&mut self, old: &Arc<Record>, pod: &PodSketch) -> Arc<Record> {
        let record = self.record(pod);
        self.publish(PodChange::modified(old.clone(), record.clone(), 0));
        record
    }

    fn delete(&mut self, old: &Arc<Record>) {
        self.revision += 1;
        self.publish(PodChange::deleted(old.clone(), Revision(self.revision), 0));
    }

    /// All events after a revision, as `ADDED u-1 @101`.
    fn events_after(&self, revision: u64, is_selected: impl Fn(&Record) -> bool) -> Vec<String> {
        let timeline = self.timeline.load();
        let mut events = Vec::new();
        let mut last = Revision(revision);
        while let Some(step) = timeline.after(last).unwrap() {
            last = step.revision;
            events.extend(step.event(&is_selected, &Mask::All).map(|(kind, pod)| {
                assert_eq!(pod.revision, step.revision);
                format!("{} {} @{last}", kind.as_str(), pod.record.uid())
            }));
        }
        events
    }

    fn uids(&self) -> Vec<String> {
        let timeline = self.timeline.load();
        timeline.newest().pods.values().map(|pod| pod.record.uid().to_string()).collect()
    }
}

fn pod(uid: &str, name: &str) -> PodSketch {
    PodSketch::new(uid).name(name)
}

#[test]
fn each_change_is_one_event_with_its_revision() {
    let mut store = Store::new();
    let web = store.add(&pod("u-1", "web"));
    store.add(&pod("u-2", "db"));
    let web = store.modify(&web, &pod("u-1", "web").generation(2));
    store.delete(&web);
    let all = ["ADDED u-1 @101", "ADDED u-2 @102", "MODIFIED u-1 @103", "DELETED u-1 @104"];
    assert_eq!(store.events_after(100, |_| true), all);
    assert_eq!(store.events_after(103, |_| true), all[3..]);
    assert_eq!(store.events_after(104, |_| true), Vec::<String>::new());
}

#[test]
fn pods_are_sorted_by_name_and_found_at_each_revision() {
    let mut store = Store::new();
    store.add(&pod("u-1", "b"));
    store.add(&pod("u-2", "a").namespace("zoo"));
    let first = store.add(&pod("u-3", "a"));
    store.delete(&first);
    assert_eq!(store.uids(), ["u-1", "u-2"]);
    let timeline = store.timeline.load();
    let step = timeline.at(Revision(103)).unwrap();
    let uids: Vec<_> = step.iter().map(|pod| pod.record.uid().as_str()).collect();
    assert_eq!(uids, ["u-3", "u-1", "u-2"]);
}

#[test]
fn new_pod_of_a_name_replaces_the_old_one_as_long_as_it_exists() {
    let mut store = Store::new();
    let old = store.add(&pod("old", "etcd"));
    // The store leaves out one revision.
    store.revision += 1;
    let new = store.add(&pod("new", "etcd"));
    let old = store.modify(&old, &pod("old", "etcd").generation(2));
    let new = store.modify(&new, &pod("new", "etcd").generation(2));
    assert_eq!(store.uids(), ["new"]);
    store.revision += 1;
    store.delete(&new);
    let old = store.modify(&old, &pod("old", "etcd").generation(3));
    store.delete(&old);
    assert_eq!(
        store.events_after(101, |_| true),
        [
            "DELETED old @102",
            "ADDED new @103",
            "MODIFIED new @105",
            "DELETED new @106",
            "ADDED old @107",
            "MODIFIED old @108",
            "DELETED old @109"
        ]
    );
}

#[test]
fn selector_turns_changes_into_additions_and_deletions() {
    let mut store = Store::new();
    let web = store.add(&pod("u-1", "web"));
    let web = store.modify(&web, &pod("u-1", "web").label("app", "web"));
    let web = store.modify(&web, &pod("u-1", "web").label("app", "web").generation(2));
    let web = store.modify(&web, &pod("u-1", "web"));
    store.delete(&web);
    assert_eq!(
        store.events_after(100, |record| record.labels().get("app").is_some()),
        ["ADDED u-1 @102", "MODIFIED u-1 @103", "DELETED u-1 @104"]
    );
}

#[test]
fn only_revisions_in_the_history_are_found() {
    let mut store = Store::new();
    let mut web = store.add(&pod("u-1", "web").padding(MAX_REPLACED_BYTES / 4));
    for generation in 0..10 {
        web = store.modify(&web, &pod("u-1", "web").padding(MAX_REPLACED_BYTES / 4).generation(generation));
    }
    let timeline = store.timeline.load();
    let newest = store.revision;
    assert_eq!(timeline.count_after(Revision(0)), 3, "the limit is reached with the third replaced pod");
    assert!(timeline.at(Revision(newest - 2)).is_ok());
    for revision in [0, 99, newest - 3, newest + 1, u64::MAX] {
        assert_eq!(timeline.after(Revision(revision)).unwrap_err(), NotInHistory(Revision(revision)));
    }
}

#[test]
fn json_is_made_once() {
    let mut store = Store::new();
    store.add(&pod("u-1", "web"));
    let timeline = store.timeline.load();
    let pod = timeline.newest().pods.values().next().unwrap();
    let text = |mask: &Mask| pod.json(mask, Dialect::ApiServer).object().clone();
    assert_eq!(text(&Mask::All).as_ptr(), text(&Mask::All).as_ptr());
    assert_ne!(text(&Mask::All), text(&Mask::parse("metadata").unwrap()));
}

#[test]
fn idle_json_is_evicted_also_from_replaced_pods() {
    let budget = CacheBudget::for_this_test();
    let mut store = Store::new();
    let web = store.add(&pod("u-1", "web"));
    store.modify(&web, &pod("u-1", "web").generation(2));
    let steps = store.timeline.load();
    let answers: Vec<_> = steps.states().map(|pod| pod.json(&Mask::All, Dialect::ApiServer)).collect();
    assert_eq!(answers.len(), 3);
    drop(answers);
    assert!(budget.used_bytes() > 0);
    assert!((1..IDLE_SWEEPS).all(|_| !store.timeline.sweep()) && store.timeline.sweep());
    assert_eq!(budget.used_bytes(), 0);
}

#[test]
fn pods_that_are_added_together_share_a_map_and_appear_one_by_one() {
    let mut store = Store::new();
    let changes = ["c", "a", "b"].map(|name| Arc::new(PodChange::added(store.record(&pod(name, name)), 0)));
    store.recorder.publish(&Snapshot::default(), &changes);
    assert_eq!(store.events_after(101, |_| true), ["ADDED a @102", "ADDED b @103"]);
    let steps = store.timeline.load();
    let step = steps.at(Revision(102)).unwrap();
    assert!(step.pods.ptr_eq(&steps.newest().pods));
    assert!(step.iter().map(|pod| pod.record.name().as_str()).eq(["a", "c"]));
}
