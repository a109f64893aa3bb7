//! Tests of lists and reads.

mod ends;
mod events;
mod kernel_exits;

use std::time::SystemTime;

use pods_api_core::pod::RuntimeHint;
use pods_api_core::pod::status::testing::{RuntimeView, view};
use pods_api_core::pod::status::{Exit, Sandbox, UnixNanos};

use super::expected::{CREATION_LAG, EXIT_LAG, MAX_EXPECTED, MAX_STATUS_LAG};
use super::lists::REFRESH_SHARE;
use super::tracked_pod::FIRST_FAILURE_RETRY;
use super::*;
use crate::cri::client::Listing;
use crate::cri::events::{EventSource, RuntimeEvent};

const MS: Duration = Duration::from_millis(1);
const REFRESH: Duration = Duration::from_secs(60);

/// A tracker with a clock.
struct Fixture {
    tracker: PodTracker,
    now: Instant,
}

impl Fixture {
    fn new() -> Self {
        Self { tracker: PodTracker::default(), now: Instant::now() }
    }

    fn wait(&mut self, time: Duration) -> &mut Self {
        self.now += time;
        self.tracker.advance(self.now);
        self
    }

    /// Applies a list. Returns the pods that are gone.
    fn list(&mut self, pods: &[(&str, &RuntimeView)], requested_at: Instant) -> Vec<String> {
        let pods = pods.iter().map(|(uid, view)| (PodUid::from(*uid), listed(view))).collect();
        let removed = self.tracker.apply_list(&Listing { requested_at, pods }, REFRESH);
        removed.into_iter().map(|(uid, _)| uid.to_string()).collect()
    }

    /// Applies the result of a read. Returns the pod if it has changed.
    fn read(&mut self, uid: &str, view: &RuntimeView, requested_at: Instant) -> Option<RuntimePod> {
        let pod = view.clone().build();
        let pod = RuntimePod::new(requested_at, pod.sandboxes().to_vec(), pod.containers().to_vec());
        let change = self.tracker.apply_read(&uid.into(), (listed(view), pod), self.now);
        change.map(|(changed, pod)| {
            assert_eq!(changed.as_str(), uid);
            pod.unwrap()
        })
    }

    /// Starts the reads that are due. Returns their pods in order.
    fn start_reads(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.tracker.next_read()).map(|(uid, _)| uid.to_string()).collect()
    }

    /// Applies a hint. Returns the pod if it has changed.
    fn hint(&mut self, hint: RuntimeHint, events: Option<EventSource>) -> Option<RuntimePod> {
        self.tracker.apply_hint(hint, events, self.now, SystemTime::now())?.1
    }

    /// Reports that the cgroup of a container is empty, while containerd sends events.
    fn empty(&mut self, id: &str) {
        assert!(self.hint(RuntimeHint::Ended(id.into()), Some(EventSource::Containerd)).is_none());
    }

    /// Lists and reads one pod.
    fn track(&mut self, uid: &str, view: &RuntimeView) {
        let now = self.now;
        self.list(&[(uid, view)], now);
        assert_eq!(self.start_reads(), [uid]);
        self.read(uid, view, now);
        self.wait(MS);
    }
}

fn listed(view: &RuntimeView) -> ListedPod {
    let pod = view.clone().build();
    let sandbox = |sandbox: &Sandbox| (sandbox.id.clone(), i32::from(!sandbox.is_ready));
    ListedPod {
        sandboxes: pod.sandboxes().iter().map(sandbox).collect(),
        containers: pod
            .containers()
            .iter()
            .map(|container| (container.id.clone(), container.into()))
            .collect(),
    }
}

fn running() -> RuntimeView {
    view().ready("s").running("a", "a0")
}

fn ended(reason: &str) -> RuntimeView {
    view().ready("s").exited("a", "a0", 1).reason(reason)
}

fn exit(id: &str) -> RuntimeEvent {
    RuntimeEvent::Exited(id.into(), Exit { code: Some(1), at: UnixNanos::new(1) })
}

fn shows_reported_exit(pod: &RuntimePod) -> bool {
    pod.containers()[0].unconfirmed_exit.is_some()
}

#[test]
fn only_changed_pods_are_read() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let now = fixture.now;
    fixture.list(&[("p", &running())], now);
    assert_eq!(fixture.start_reads(), [] as [&str; 0]);
    fixture.list(&[("p", &ended("")), ("q", &running())], now + MS);
    let mut reads = fixture.start_reads();
    reads.sort();
    assert_eq!(reads, ["p", "q"]);
}

/// Lists do not show changes of images and resources.
#[test]
fn every_pod_is_read_each_minute() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let later = fixture.wait(REFRESH).now;
    fixture.list(&[("p", &running())], later);
    assert_eq!(fixture.start_reads(), ["p"]);
    let now = fixture.now;
    assert!(fixture.read("p", &running(), now).is_none(), "the pod has not changed");
}

#[test]
fn refreshes_of_unchanged_pods_are_spread_over_time() {
    const PODS: usize = 95;
    let mut fixture = Fixture::new();
    let uids: Vec<_> = (0..PODS).map(|number| format!("p{number}")).collect();
    let view = running();
    let pods: Vec<_> = uids.iter().map(|uid| (uid.as_str(), &view)).collect();
    let mut last_read: HashMap<String, Instant> = HashMap::new();
    for second in 0..600 {
        let now = fixture.now;
        fixture.list(&pods, now);
        let mut read = 0;
        while let Some((uid, _)) = fixture.tracker.next_read() {
            let uid = uid.to_string();
            fixture.read(&uid, &view, now);
            last_read.insert(uid, now);
            read += 1;
        }
        assert!(second == 0 || read <= PODS.div_ceil(REFRESH_SHARE), "{read} pods at second {second}");
        let oldest = last_read.values().min().unwrap();
        assert!(last_read.len() == PODS && now.duration_since(*oldest) <= REFRESH, "second {second}");
        fixture.wait(Duration::from_secs(1));
    }
}

#[test]
fn older_results_never_replace_newer_ones() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let (early, late) = (fixture.now, fixture.now + MS);
    assert!(fixture.read("p", &ended(""), late).is_some());
    assert!(fixture.read("p", &running(), early).is_none());
    fixture.list(&[("p", &running())], early);
    assert_eq!(fixture.start_reads(), [] as [&str; 0], "the list is older than the read");
    assert_eq!(fixture.list(&[], early), [] as [&str; 0], "an older list removes no pod");
}

#[test]
fn pod_is_read_again_for_a_late_reason() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let now = fixture.now;
    fixture.read("p", &ended("Error"), now);
    for delay in [
        LATE_REASON_DELAYS[0],
        LATE_REASON_DELAYS[1] - LATE_REASON_DELAYS[0],
        LATE_REASON_DELAYS[2] - LATE_REASON_DELAYS[1],
    ] {
        fixture.wait(delay);
        assert_eq!(fixture.start_reads(), ["p"]);
        let now = fixture.now;
        fixture.tracker.queue.finish(&"p".into());
        fixture.read("p", &ended("Error"), now);
    }
    assert_eq!(fixture.tracker.next_due(), None);
    let now = fixture.now;
    fixture.tracker.apply_event(RuntimeEvent::OutOfMemory("a0".into()), now);
    assert_eq!(fixture.start_reads(), ["p"]);
    assert!(fixture.read("p", &ended("OOMKilled"), now).is_some());
}

/// The container was killed before the pod's first read.
#[test]
fn new_pod_with_an_exited_container_is_read_again_for_a_late_reason() {
    let mut fixture = Fixture::new();
    let now = fixture.now;
    fixture.list(&[("old", &ended("Error"))], now);
    fixture.start_reads();
    fixture.read("old", &ended("Error"), now);
    assert_eq!(fixture.tracker.next_due(), None, "it exited before this server started");
    assert!(fixture.tracker.take_initial_pods().is_some());
    fixture.list(&[("old", &ended("Error")), ("new", &ended("Error"))], now + MS);
    fixture.start_reads();
    fixture.read("new", &ended("Error"), now + MS);
    fixture.wait(LATE_REASON_DELAYS[0]);
    fixture.tracker.queue.finish(&"new".into());
    assert_eq!(fixture.start_reads(), ["new"]);
}

#[test]
fn failed_read_keeps_the_pod_and_is_retried() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let mut delays = Vec::new();
    for _ in 0..9 {
        let now = fixture.now;
        fixture.tracker.fail_read(&"p".into(), now);
        let due = fixture.tracker.next_due().unwrap();
        delays.push((due.duration_since(now) + MS / 2).as_millis());
        fixture.wait(due.duration_since(now));
        assert_eq!(fixture.start_reads(), ["p"]);
    }
    assert_eq!(delays, [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
    let now = fixture.now;
    assert!(fixture.read("p", &running(), now).is_none(), "the failures have not changed the pod");
}

#[test]
fn initial_pods_are_complete_when_every_read_has_ended() {
    let mut fixture = Fixture::new();
    let now = fixture.now;
    assert!(fixture.tracker.take_initial_pods().is_none(), "nothing has been listed");
    fixture.list(&[("p", &running()), ("q", &running())], now);
    assert_eq!(fixture.start_reads().len(), 2);
    assert!(fixture.tracker.take_initial_pods().is_none());
    fixture.read("p", &running(), now);
    fixture.tracker.fail_read(&"q".into(), now);
    let mut pods = fixture.tracker.take_initial_pods().expect("both reads have ended");
    pods.sort_by(|a, b| a.0.cmp(&b.0));
    let summary: Vec<_> = pods.iter().map(|(uid, pod)| (uid.as_str(), pod.is_some())).collect();
    assert_eq!(summary, [("p", true), ("q", false)]);
    assert!(fixture.tracker.take_initial_pods().is_none(), "returned only once");
    let mut empty = Fixture::new();
    let now = empty.now;
    empty.list(&[], now);
    assert_eq!(empty.tracker.take_initial_pods().map(|pods| pods.len()), Some(0));
}

#[test]
fn initial_pods_do_not_wait_for_a_pod_that_was_removed() {
    let mut fixture = Fixture::new();
    let now = fixture.now;
    fixture.list(&[("p", &running()), ("gone", &running())], now);
    fixture.read("p", &running(), now);
    fixture.tracker.start_over();
    fixture.list(&[("p", &running())], now + MS);
    fixture.read("p", &running(), now + MS);
    assert!(fixture.tracker.take_initial_pods().is_some());
}

#[test]
fn removed_pod_is_returned_once_and_dropped() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let now = fixture.now;
    assert_eq!(fixture.list(&[], now), ["p"]);
    assert!(fixture.tracker.owners.is_empty());
    assert_eq!(fixture.list(&[], now + MS), [] as [&str; 0]);
    assert!(fixture.tracker.pods.is_empty());
}

#[test]
fn read_in_progress_does_not_bring_a_removed_pod_back() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let requested_at = fixture.now;
    fixture.tracker.read_pod_of(&"a0".into(), LookupScope::All);
    assert_eq!(fixture.start_reads(), ["p"]);
    assert_eq!(fixture.list(&[], requested_at + MS), ["p"]);
    assert_eq!(fixture.list(&[], requested_at + 2 * MS), [] as [&str; 0]);
    assert!(fixture.read("p", &running(), requested_at).is_none());
    assert_eq!(fixture.list(&[], requested_at + 3 * MS), [] as [&str; 0]);
    assert!(fixture.tracker.pods.is_empty());
}

#[test]
fn forced_report_returns_an_unchanged_pod() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    fixture.tracker.force_report(&"p".into());
    fixture.tracker.force_report(&"absent".into());
    assert_eq!(fixture.start_reads(), ["absent", "p"]);
    let now = fixture.now;
    assert!(fixture.read("p", &running(), now).is_some());
    assert!(fixture.read("p", &running(), now + MS).is_none(), "returned only once");
    assert!(fixture.read("absent", &view(), now).is_some_and(|pod| pod.is_absent()));
}

#[test]
fn every_pod_is_read_again_after_a_reconnect() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    fixture.tracker.read_pod_of(&"a0".into(), LookupScope::All);
    assert_eq!(fixture.start_reads(), ["p"], "this read is cancelled by the reconnect");
    fixture.tracker.start_over();
    assert!(fixture.tracker.take_list_request());
    let now = fixture.now;
    fixture.list(&[("p", &running())], now);
    assert_eq!(fixture.start_reads(), ["p"]);
    assert!(fixture.read("p", &running(), now).is_none(), "the pod has not changed");
    fixture.list(&[("p", &running())], now + MS);
    assert_eq!(fixture.start_reads(), [] as [&str; 0]);
}

#[test]
fn pod_is_read_again_until_its_container_has_started() {
    let mut fixture = Fixture::new();
    let created = view().ready("s").created("a", "a0");
    fixture.track("p", &created);
    let mut delays = Vec::new();
    for _ in 0..13 {
        // A read for another reason does not schedule a second retry.
        let now = fixture.now;
        fixture.read("p", &created, now);
        let due = fixture.tracker.next_due().unwrap();
        delays.push((due.duration_since(now) + MS / 2).as_millis());
        fixture.wait(due.duration_since(now));
        assert_eq!(fixture.start_reads(), ["p"]);
        fixture.tracker.queue.finish(&"p".into());
    }
    assert_eq!(delays, [9, 20, 40, 80, 160, 320, 640, 1_280, 2_560, 5_120, 10_000, 10_000, 10_000]);
    let now = fixture.now;
    fixture.read("p", &running(), now);
    assert_eq!(fixture.tracker.next_due(), None);
}

#[test]
fn each_step_of_a_pod_asks_for_one_status() {
    let mut fixture = Fixture::new();
    fixture.list(&[], fixture.now);
    let (sandbox, container) = (view().ready("s"), ListedPod { sandboxes: [].into(), ..listed(&running()) });
    let succeeded = view().ready("s").exited("a", "a0", 0);
    for (event, found, asked, state) in [
        (RuntimeEvent::Started("s".into()), Some(listed(&sandbox)), &["s"][..], &sandbox),
        (RuntimeEvent::Started("a0".into()), Some(container), &["a0"], &running()),
        (RuntimeEvent::Stopped("a0".into()), None, &["a0"], &succeeded),
        (RuntimeEvent::Updated("s".into()), None, &["s"], &succeeded),
        (RuntimeEvent::Removed("a0".into()), None, &[], &sandbox),
    ] {
        let now = fixture.wait(MS).now;
        fixture.tracker.apply_event(event, now);
        if let Some(lookup) = fixture.tracker.next_lookup() {
            fixture.tracker.apply_lookup(&lookup, Some(("p".into(), found.unwrap())), now);
        }
        let known = fixture.tracker.next_read().unwrap().1.expect("no list by the pod's label");
        assert!(known.ids.ids().eq(listed(state).ids()));
        assert_eq!(known.unread().ids().map(|id| id.to_string()).collect::<Vec<_>>(), asked);
        fixture.read("p", state, now);
        assert_eq!(fixture.tracker.next_due(), None);
    }
}

#[test]
fn list_entry_older_than_an_event_is_not_used() {
    let mut fixture = Fixture::new();
    fixture.track("p", &running());
    let requested_at = fixture.now;
    fixture.tracker.apply_event(RuntimeEvent::Removed("a0".into()), requested_at + MS);
    fixture.list(&[("p", &ended(""))], requested_at);
    assert!(matches!(fixture.tracker.next_read(), Some((_, None))));
    fixture.tracker.queue.finish(&"p".into());
    fixture.list(&[("p", &ended(""))], requested_at + 2 * MS);
    assert!(matches!(fixture.tracker.next_read(), Some((_, Some(_)))));
}

#[test]
fn removed_pod_that_was_never_read_leaves_nothing_behind() {
    let mut fixture = Fixture::new();
    let now = fixture.now;
    fixture.list(&[("p", &running())], now);
    assert_eq!(fixture.start_reads(), ["p"]);
    fixture.tracker.fail_read(&"p".into(), now);
    assert_eq!(fixture.list(&[], now + MS), ["p"]);
    assert!(fixture.tracker.owners.is_empty());
}

#[test]
fn failing_pods_do_not_delay_others() {
    let mut fixture = Fixture::new();
    let failing: Vec<_> = (0..20).map(|number| format!("f{number}")).collect();
    let now = fixture.now;
    let view = running();
    let mut pods: Vec<_> = failing.iter().map(|uid| (uid.as_str(), &view)).collect();
    fixture.list(&pods, now);
    for uid in &failing {
        fixture.start_reads();
        fixture.tracker.fail_read(&uid.as_str().into(), now);
    }
    fixture.wait(FIRST_FAILURE_RETRY);
    assert_eq!(fixture.start_reads().len(), 2);
    pods.push(("new", &view));
    fixture.list(&pods, now + MS);
    assert_eq!(fixture.start_reads(), ["new"]);
}

#[test]
fn ready_sandbox_is_read_until_it_has_a_pod_ip() {
    let mut fixture = Fixture::new();
    fixture.track("p", &view().ready("s").ips(&[]));
    let (_, known) = fixture.wait(10 * MS).tracker.next_read().expect("no list shows the pod IP");
    assert_eq!(known.unwrap().unread().sandboxes.len(), 1);
    assert!(fixture.read("p", &view().ready("s"), fixture.now).is_some());
    assert_eq!(fixture.tracker.next_due(), None);
}
