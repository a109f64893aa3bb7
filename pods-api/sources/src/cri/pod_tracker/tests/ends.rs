//! Tests of the ends that only the kernel has reported.

use super::*;

/// A fixture whose container `a0` has ended while the runtime was away.
fn after_outage() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    fixture.empty("a0");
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
        fixture.empty("a0");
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
    fixture.empty("a0");
    assert!(fixture.read("p", &view().ready("s").created("a", "a0"), before).is_none());
    assert!(fixture.tracker.show_ends(&"p".into()).is_some());
}

#[test]
fn exit_of_a_process_that_prepares_a_container_is_no_end() {
    let mut fixture = Fixture::new();
    fixture.track("p", &view().ready("s").created("a", "a0"));
    fixture.empty("a0");
    assert!(fixture.tracker.show_all_ends().is_empty());
}

#[test]
fn shown_end_stays_if_the_runtime_still_shows_the_container_as_running() {
    let mut fixture = after_outage();
    assert!(fixture.read("p", &running(), fixture.now).is_none());
    fixture.wait(MAX_STATUS_LAG);
    assert!(fixture.read("p", &running(), fixture.now).is_none());
}

#[test]
fn kernel_knows_no_end_of_a_container_in_a_virtual_machine() {
    let mut fixture = Fixture { tracker: PodTracker::new(true), now: Instant::now() };
    fixture.track("p", &running().sandbox(|it| it.is_on_host = false));
    assert_eq!(fixture.tracker.next_first_process(), None);
    assert!(fixture.hint(RuntimeHint::Ended("a0".into()), None).is_none());
}

#[test]
fn exit_code_replaces_a_shown_end() {
    let mut fixture = after_outage();
    let (_, pod) = fixture.tracker.apply_event(exit("a0"), fixture.now).unwrap();
    assert_eq!(pod.unwrap().containers()[0].unconfirmed_exit.unwrap().code, Some(1));
    assert!(!shows_reported_exit(&fixture.read("p", &ended("Error"), fixture.now).unwrap()));
}
