//! Tests of the exits that the kernel reports with their code.

use super::*;

impl Fixture {
    /// A fixture in which the kernel watches the container `a0`.
    fn watching() -> Self {
        let mut fixture = Self { tracker: PodTracker::new(true), now: Instant::now() };
        fixture.track("p", &running());
        fixture.name_first_process("a0");
        fixture
    }

    fn name_first_process(&mut self, id: &str) {
        assert_eq!(self.tracker.next_first_process(), Some(id.into()));
        self.tracker.apply_first_process(&id.into(), true, self.now);
    }

    /// Applies an exit. Returns the code that is shown, if the pod has changed.
    fn kernel_exit(&mut self, id: &str, code: i32) -> Option<i32> {
        let pod = self.hint(RuntimeHint::Exited(id.into(), code), Some(EventSource::Containerd));
        pod?.containers()[0].unconfirmed_exit?.code
    }

    /// How many exits were confirmed, had another code, and still ran.
    fn answers(&self) -> [u64; 3] {
        let report = self.tracker.kernel_exits();
        [report.confirmed, report.other_code, report.still_running]
    }
}

#[test]
fn exit_is_shown_at_once_and_stays_until_the_runtime_confirms_it() {
    let mut fixture = Fixture::watching();
    assert_eq!(fixture.kernel_exit("a0", 1), Some(1));
    assert!(fixture.read("p", &running(), fixture.now).is_none());
    assert!(fixture.tracker.apply_event(exit("a0"), fixture.now).is_none(), "the same code");
    assert_eq!(fixture.answers(), [0, 0, 0]);
    for _ in 0..2 {
        fixture.read("p", &ended("Error"), fixture.now);
        assert_eq!(fixture.answers(), [1, 0, 0]);
    }
    assert_eq!(fixture.tracker.next_first_process(), None, "the runtime is asked once");
}

#[test]
fn runtime_corrects_the_code_of_one_container_only() {
    let mut fixture = Fixture::watching();
    assert_eq!(fixture.kernel_exit("a0", 2), Some(2));
    let (_, pod) = fixture.tracker.apply_event(exit("a0"), fixture.now).unwrap();
    assert_eq!(pod.unwrap().containers()[0].unconfirmed_exit.unwrap().code, Some(1));
    assert!(fixture.tracker.show_all_ends().is_empty(), "the kernel's code does not come back");
    fixture.read("p", &ended("Error").running("a", "a1"), fixture.now);
    assert_eq!(fixture.answers(), [0, 1, 0]);
    fixture.name_first_process("a1");
    assert_eq!(fixture.kernel_exit("a1", 2), Some(2));
}

#[test]
fn exit_stays_if_the_runtime_does_not_notice_it() {
    let mut fixture = Fixture::watching();
    fixture.kernel_exit("a0", 1);
    assert!(fixture.read("p", &running(), fixture.now).is_none());
    let now = fixture.wait(MAX_STATUS_LAG).now;
    assert!(fixture.read("p", &running(), now).is_none());
    assert_eq!(fixture.answers(), [0, 0, 1]);
}

#[test]
fn late_exit_changes_nothing_and_is_compared() {
    let mut fixture = Fixture::watching();
    fixture.tracker.apply_event(exit("a0"), fixture.now);
    assert_eq!(fixture.kernel_exit("a0", 2), None);
    let mut fixture = Fixture::watching();
    fixture.read("p", &ended("Error"), fixture.now);
    assert_eq!((fixture.kernel_exit("a0", 1), fixture.answers()), (None, [1, 0, 0]));
}

#[test]
fn code_replaces_an_end_without_one() {
    let mut fixture = Fixture::watching();
    fixture.empty("a0");
    assert_eq!(fixture.tracker.show_all_ends().len(), 1);
    assert_eq!(fixture.kernel_exit("a0", 3), Some(3));
    fixture.empty("a0");
    assert!(fixture.tracker.show_all_ends().is_empty());
}

#[test]
fn exit_does_not_show_the_end_of_another_container_that_has_no_code() {
    let mut fixture = Fixture::watching();
    fixture.read("p", &running().running("b", "b0"), fixture.now);
    fixture.empty("b0");
    let pod = fixture.hint(RuntimeHint::Exited("a0".into(), 1), Some(EventSource::Containerd));
    assert_eq!(pod.unwrap().named("b").next().unwrap().unconfirmed_exit, None);
}

#[test]
fn unanswered_request_is_repeated_with_the_next_read() {
    let mut fixture = Fixture { tracker: PodTracker::new(true), now: Instant::now() };
    fixture.track("p", &running());
    assert!(fixture.tracker.next_first_process().is_some());
    fixture.tracker.fail_first_process(&"a0".into());
    fixture.read("p", &running(), fixture.now);
    assert!(fixture.tracker.next_first_process().is_some());
    fixture.tracker.start_over();
    fixture.read("p", &running(), fixture.now);
    fixture.name_first_process("a0");
}
