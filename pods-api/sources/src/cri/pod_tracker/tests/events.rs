//! Tests of events, and of the changes that are expected after them.

use super::*;

#[test]
fn exit_event_changes_the_pod_at_once_and_outweighs_older_statuses() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let now = fixture.now;
    let (_, pod) = fixture.tracker.apply_event(exit("a0"), now).expect("the event changes the pod");
    assert!(shows_reported_exit(&pod.unwrap()));
    assert!(fixture.tracker.apply_event(exit("a0"), now).is_none(), "the second event changes nothing");
    assert_eq!(fixture.start_reads(), [] as [&str; 0], "the runtime does not show the exit yet");
    // One read was requested before the event, and one after it.
    assert!(fixture.read("p", &running(), now - MS / 2).is_none());
    assert!(fixture.read("p", &running(), now + MS).is_none());
    assert!(shows_reported_exit(fixture.tracker.pods[&PodUid::from("p")].pod.as_ref().unwrap()));
    // The pod is read again until it shows the exit.
    for _ in 0..3 {
        fixture.wait(expected::MAX_READ_INTERVAL);
        assert_eq!(fixture.start_reads(), ["p"]);
        let now = fixture.now;
        assert!(fixture.read("p", &running(), now).is_none());
    }
    fixture.wait(MS);
    let now = fixture.now;
    let confirmed = fixture.read("p", &ended("Error"), now).expect("the reason is new");
    assert!(!shows_reported_exit(&confirmed));
    assert_eq!(fixture.tracker.expected.len(), 0);
}

#[test]
fn pod_is_read_when_the_runtime_may_show_the_exit() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let now = fixture.now;
    // First the kernel reports the exit, then the runtime does, and then it reports that it has cleaned up.
    fixture.empty("a0");
    fixture.tracker.apply_event(exit("a0"), now + MS);
    fixture.wait(20 * MS);
    assert_eq!(fixture.start_reads(), [] as [&str; 0]);
    let now = fixture.now;
    fixture.tracker.apply_event(RuntimeEvent::Stopped("a0".into()), now);
    assert_eq!(fixture.start_reads(), [] as [&str; 0]);
    assert_eq!(fixture.wait(expected::CONFIRMATION_LAG).start_reads(), ["p"]);
    let now = fixture.now;
    fixture.read("p", &ended("Error"), now);
    assert_eq!(fixture.tracker.expected.len(), 0);

    // An event or a hint alone causes a read in time, and a second hint does not delay it.
    for report in
        [(|it| drop(it.tracker.apply_event(exit("a0"), it.now))) as fn(&mut Fixture), |it| it.empty("a0")]
    {
        let mut fixture = Fixture::new();
        fixture.track("p", &running());
        report(&mut fixture);
        fixture.wait(EXIT_LAG - MS);
        fixture.empty("a0");
        fixture.wait(MS);
        assert_eq!(fixture.start_reads(), ["p"]);
    }
    // Without an event stream, a hint causes a read at once.
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    fixture.hint(RuntimeHint::Ended("a0".into()), Some(EventSource::None));
    assert_eq!(fixture.start_reads(), ["p"]);
}

#[test]
fn exit_of_an_unknown_container_is_kept_until_it_is_read() {
    let mut fixture = Fixture::new();
    let now = fixture.now;
    assert!(fixture.tracker.apply_event(exit("a0"), now).is_none());
    assert_eq!(fixture.tracker.next_lookup(), Some(("a0".into(), LookupScope::All)));
    fixture.list(&[("p", &running())], now + MS);
    let pod = fixture.read("p", &running(), now + MS).unwrap();
    assert!(shows_reported_exit(&pod));
}

#[test]
fn creation_causes_one_lookup_among_the_containers() {
    let mut fixture = Fixture::new();
    fixture.tracker.apply_event(RuntimeEvent::Created("s".into()), fixture.now);
    assert_eq!(fixture.wait(CREATION_LAG).tracker.next_lookup(), Some(("s".into(), LookupScope::Containers)));
    assert_eq!(fixture.tracker.next_due(), None);
}

#[test]
fn unknown_container_is_looked_up_with_growing_delays_until_the_event_expires() {
    let mut fixture = Fixture::new();
    let now = fixture.now;
    fixture.tracker.apply_event(RuntimeEvent::Started("unknown".into()), now);
    let mut lookups = 0;
    for _ in 0..2 * MAX_STATUS_LAG.as_millis() {
        while let Some(id) = fixture.tracker.next_lookup() {
            fixture.tracker.apply_lookup(&id, None, fixture.now);
            lookups += 1;
        }
        fixture.wait(MS);
    }
    assert!((10..30).contains(&lookups), "{lookups} lookups");
    assert_eq!(fixture.tracker.expected.len(), 0);
    assert!(!fixture.tracker.take_list_request(), "an event of one container causes no full list");
}

#[test]
fn pod_of_an_unknown_container_is_looked_up_and_read() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let now = fixture.now;
    fixture.tracker.apply_event(RuntimeEvent::Started("b0".into()), now);
    let lookup = fixture.tracker.next_lookup().unwrap();
    fixture.tracker.read_pod_of(&"b0".into(), LookupScope::All);
    assert_eq!(fixture.tracker.next_lookup(), None, "an ID has one lookup at a time");
    let started = view().ready("t").running("b", "b0");
    fixture.tracker.apply_lookup(&lookup, Some(("q".into(), listed(&started))), now);
    assert_eq!(fixture.start_reads(), ["q"]);
    assert!(fixture.read("q", &started, now).is_some());
    assert_eq!(fixture.tracker.expected.len(), 0);
    assert_eq!(fixture.tracker.next_lookup(), None, "the pod is known now");
    fixture.tracker.fail_lookup(&lookup);
    assert!(fixture.tracker.take_list_request());
}

#[test]
fn too_many_unknown_containers_cause_a_list() {
    let mut fixture = Fixture::new();
    for number in 0..=MAX_EXPECTED {
        fixture.tracker.read_pod_of(&format!("c{number}").as_str().into(), LookupScope::All);
    }
    assert!(fixture.tracker.take_list_request());
    assert_eq!(fixture.tracker.lookups.len(), MAX_EXPECTED);
}

#[test]
fn change_is_expected_until_the_pod_shows_it() {
    let is_visible = |event: fn(ContainerId) -> RuntimeEvent, id: &str, view: &RuntimeView| {
        let mut fixture = Fixture::new();
        let now = fixture.now;
        fixture.tracker.apply_event(event(id.into()), now);
        fixture.list(&[("p", view)], now + MS);
        fixture.read("p", view, now + MS);
        fixture.tracker.expected.len() == 0
    };
    let created = view().ready("s").created("a", "a0");
    let stopped = view().stopped("s").running("a", "a0");
    for (event, id, view, expected) in [
        (RuntimeEvent::Created as fn(ContainerId) -> RuntimeEvent, "a0", &created, true),
        (RuntimeEvent::Created, "a1", &created, false),
        (RuntimeEvent::Started, "a0", &created, false),
        (RuntimeEvent::Started, "a0", &running(), true),
        (RuntimeEvent::Started, "a0", &ended(""), true),
        (RuntimeEvent::Started, "s", &created, true),
        (RuntimeEvent::Stopped, "a0", &running(), false),
        (RuntimeEvent::Stopped, "a0", &ended(""), true),
        (RuntimeEvent::Stopped, "s", &running(), false),
        (RuntimeEvent::Stopped, "s", &stopped, true),
    ] {
        assert_eq!(is_visible(event, id, view), expected, "{:?}", event(id.into()));
    }
}

#[test]
fn late_start_event_does_not_replace_the_expected_end() {
    for is_end_first in [false, true] {
        let mut fixture = Fixture::new();
        fixture.track("p", &running());
        let now = fixture.now;
        if is_end_first {
            fixture.empty("a0");
        }
        fixture.tracker.apply_event(RuntimeEvent::Started("a0".into()), now);
        if !is_end_first {
            fixture.empty("a0");
        }
        assert_eq!(fixture.start_reads(), ["p"]);
        fixture.read("p", &running(), now);
        fixture.wait(EXIT_LAG - MS);
        assert_eq!(fixture.start_reads(), [] as [&str; 0]);
        fixture.wait(MS);
        assert_eq!(fixture.start_reads(), ["p"]);
    }
}

#[test]
fn exit_stays_and_reads_end_if_the_runtime_never_shows_it() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    fixture.tracker.apply_event(exit("a0"), fixture.now);
    let start = fixture.now;
    while fixture.now.duration_since(start) < MAX_STATUS_LAG + Duration::from_millis(300) {
        fixture.wait(MS);
        for uid in fixture.start_reads() {
            let now = fixture.now;
            fixture.read(&uid, &running(), now);
        }
    }
    assert!(shows_reported_exit(fixture.tracker.pods[&PodUid::from("p")].pod.as_ref().unwrap()));
    assert_eq!(fixture.tracker.next_due(), None);
}
