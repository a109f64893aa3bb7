//! Tests of the pods in the store after lists and events.

use pods_api_proto::v1alpha1::EventType;
use serde_json::json;

use super::fake::{pod, static_pod};
use super::*;

#[test]
fn node_without_pods_has_an_empty_set() {
    let fixture = Fixture::start(FakeKubelet::start);
    fixture.eventually_has(&[]);
    assert!(fixture.store().is_connected);
}

#[test]
fn pod_has_the_same_form_as_from_the_api_server() {
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Running"));
        kubelet.start();
    });
    fixture.eventually_has(&["a"]);
    let expected = json!({"name": "pod-a", "namespace": "shop", "uid": "a",
        "creationTimestamp": "2026-01-02T03:04:05Z", "annotations": {"kubernetes.io/config.source": "api",
            "kubernetes.io/config.seen": "2026-01-02T03:04:05Z"}});
    assert_eq!(fixture.pod("a")["metadata"], expected);
}

#[test]
fn events_without_a_change_do_not_change_the_store() {
    let fixture = Fixture::start(FakeKubelet::start);
    fixture.eventually_has(&[]);
    // A list can overtake the events, so each pod has only one state.
    for event in [EventType::Added, EventType::Modified, EventType::Modified] {
        fixture.kubelet.state().report(event, &pod("a", "Running"));
    }
    fixture.eventually_has(&["a"]);
    fixture.kubelet.state().report(EventType::Added, &pod("b", "Pending"));
    fixture.eventually_has(&["a", "b"]);
    fixture.wait_for_list();
    assert_eq!(fixture.store().changes, 3, "the empty set and two pods");
}

#[test]
fn finished_pod_stays_while_it_is_listed() {
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("job", "Running"));
        kubelet.start();
    });
    fixture.eventually_has(&["job"]);
    fixture.kubelet.state().report(EventType::Modified, &pod("job", "Succeeded"));
    fixture.kubelet.state().send(EventType::Deleted, &json!({"metadata": {"uid": "job"}}));
    fixture.wait_for_list();
    assert!(fixture.store().pods.contains_key("job"));
    // The kubelet sends no event when the pod leaves the list.
    fixture.kubelet.state().pods.clear();
    fixture.eventually_has(&[]);
}

#[test]
fn lists_stop_at_rest_until_the_api_server_shows_a_change() {
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("job", "Succeeded"));
        kubelet.start();
    });
    fixture.eventually_has(&["job"]);
    fixture.api_server.set_connected(true);
    let wait_for_rest = || {
        let start = Some(Instant::now());
        fixture.eventually("a list that is left out", |fixture| {
            let report = fixture.report();
            report.current_at > report.last_list.max(start)
        });
        fixture.kubelet.state().lists
    };
    assert_eq!(wait_for_rest(), wait_for_rest());
    fixture.kubelet.state().pods.clear();
    fixture.api_server.record_change();
    fixture.eventually_has(&[]);
}

#[test]
fn events_of_stopping_containers_do_not_restore_a_pod() {
    // The kubelet sends them after a forced deletion, and after the removal of a manifest.
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Running"));
        kubelet.state().report(EventType::Added, &static_pod("s", "then"));
        kubelet.start();
    });
    fixture.eventually_has(&["a", "s"]);
    fixture.kubelet.state().pods.clear();
    fixture.eventually_has(&[]);
    let changes = fixture.store().changes;
    fixture.kubelet.state().send(EventType::Modified, &pod("a", "Failed"));
    fixture.kubelet.state().send(EventType::Added, &pod("a", "Failed"));
    fixture.kubelet.state().send(EventType::Added, &static_pod("s", "then"));
    fixture.wait_for_list();
    assert_eq!(fixture.store().changes, changes);
}

#[test]
fn list_that_started_before_an_event_does_not_revert_it() {
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Pending"));
        kubelet.start();
    });
    fixture.eventually_has(&["a"]);
    fixture.kubelet.hold_lists(true);
    let lists = fixture.kubelet.state().lists;
    fixture.eventually("a request for a list", |fixture| fixture.kubelet.state().lists > lists);
    let changes = fixture.store().changes;
    fixture.kubelet.state().report(EventType::Modified, &pod("a", "Running"));
    fixture.kubelet.state().report(EventType::Added, &pod("b", "Pending"));
    fixture.eventually_has(&["a", "b"]);
    fixture.kubelet.hold_lists(false);
    fixture.wait_for_list();
    assert_eq!(fixture.store().changes, changes + 2, "the old list changed a pod");
}

#[test]
fn hint_causes_a_list() {
    let fixture = Fixture::start(FakeKubelet::start);
    fixture.eventually_has(&[]);
    // The kubelet sends no event for a new manifest until it starts the pod.
    let new = static_pod("new", "now");
    fixture.kubelet.state().pods.insert("new".to_owned(), fake::encoded(&new));
    fixture.hints.list_soon();
    fixture.eventually_has(&["new"]);
}

#[test]
fn one_pod_is_confirmed_without_a_list() {
    let fixture = Fixture::listing_every(10 * TIMEOUT, FakeKubelet::start);
    fixture.eventually_has(&[]);
    fixture.kubelet.state().report(EventType::Added, &static_pod("s", "now"));
    fixture.eventually_has(&["s"]);
    fixture.kubelet.state().pods.clear();
    fixture.kubelet.state().send(EventType::Deleted, &json!({"metadata": {"uid": "s"}}));
    fixture.eventually_has(&[]);
    assert_eq!(fixture.kubelet.state().lists, 0);
}

#[test]
fn listed_pod_that_has_not_changed_takes_no_new_memory() {
    let fixture = Fixture::start(|kubelet| {
        kubelet.state().report(EventType::Added, &pod("a", "Running"));
        kubelet.start();
    });
    fixture.eventually_has(&["a"]);
    let first = fixture.store().pods["a"].pod.clone();
    fixture.wait_for_list();
    assert_eq!(fixture.store().pods["a"].pod.as_ptr(), first.as_ptr());
}
