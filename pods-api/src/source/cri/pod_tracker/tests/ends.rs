//! Tests of the ends that only the kernel has reported.

use std::time::SystemTime;

use super::*;

/// A fixture whose container `a0` has ended while the runtime was away.
fn after_outage() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    fixture.tracker.record_end(&"a0".into(), None, fixture.now, SystemTime::now());
    assert_eq!(fixture.tracker.show_all_ends().len(), 1);
    assert!(fixture.tracker.show_all_ends().is_empty(), "the pod has not changed again");
    fixture.wait(REFRESH);
    fixture
}

#[test]
fn end_is_dropped_if_the_runtime_still_contradicts_it_after_a_while() {
    for (delay, shown) in [(MS, 1), (MAX_STATUS_LAG, 0)] {
        let mut fixture = Fixture::new();
        fixture.track("p", &running());
        fixture.tracker.record_end(&"a0".into(), None, fixture.now, SystemTime::now());
        let now = fixture.wait(delay).now;
        assert!(fixture.read("p", &running(), now).is_none());
        assert_eq!(fixture.tracker.show_all_ends().len(), shown, "{delay:?}");
    }
}

#[test]
fn outdated_read_does_not_drop_an_end() {
    let mut fixture = Fixture::new();
    let before = fixture.now;
    fixture.wait(MS).track("p", &running());
    fixture.tracker.record_end(&"a0".into(), None, fixture.now, SystemTime::now());
    assert!(fixture.read("p", &view().ready("s").created("a", "a0"), before).is_none());
    assert!(fixture.tracker.show_ends_in_pod_of(&"a0".into()).is_some());
}

#[test]
fn exit_of_a_process_that_prepares_a_container_is_no_end() {
    let mut fixture = Fixture::new();
    fixture.track("p", &view().ready("s").created("a", "a0"));
    fixture.tracker.record_end(&"a0".into(), None, fixture.now, SystemTime::now());
    assert!(fixture.tracker.show_all_ends().is_empty());
}

#[test]
fn shown_end_stays_for_a_while_if_the_runtime_still_shows_the_container_as_running() {
    let mut fixture = after_outage();
    assert!(fixture.read("p", &running(), fixture.now).is_none());
    assert_eq!(fixture.wait(MAX_STATUS_LAG).start_reads(), ["p"]);
    assert!(!shows_reported_exit(&fixture.read("p", &running(), fixture.now).unwrap()));
}

#[test]
fn exit_code_replaces_a_shown_end() {
    let mut fixture = after_outage();
    let (_, pod) = fixture.tracker.apply_event(exit("a0"), fixture.now).unwrap();
    assert_eq!(pod.unwrap().containers()[0].unconfirmed_exit.unwrap().code, Some(1));
    assert!(!shows_reported_exit(&fixture.read("p", &ended("Error"), fixture.now).unwrap()));
}
