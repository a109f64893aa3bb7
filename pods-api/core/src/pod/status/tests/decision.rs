//! The decision on encoded pods: which runtime counts, and what else the store learns.

use std::time::Duration;

use bytes::Bytes;
use pods_api_wire::number::POD_STATUS;
use pods_api_wire::varint::put_length_field;
use prost::Message as _;

use super::super::testing::*;
use super::super::{PodEvidence, RuntimeFacts, StatusDecision, convert, decide, v1};
use crate::pod::{BaseOrigin, Now, ReportedStatus};

/// A field of the kubelet's status that the schema lacks.
const UNKNOWN: &[u8] = b"\xfa\x3e\x01x";

fn containerd() -> RuntimeFacts {
    RuntimeFacts { name: "containerd".into(), ..Default::default() }
}

fn booted(at: i64) -> Option<std::time::Instant> {
    instant_of(at, Now::read())
}

fn encoded(status: &v1::PodStatus) -> Bytes {
    let mut pod = Vec::new();
    put_length_field(&mut pod, POD_STATUS, &[&status.encode_to_vec(), UNKNOWN].concat());
    pod.into()
}

fn reported(scene: &Scene) -> Option<ReportedStatus> {
    let received = scene.runtime.requested_at() + Duration::from_secs(scene.is_base_newer.into());
    scene.base.as_ref().map(|base| ReportedStatus { pod: encoded(base), received })
}

fn decide_with(
    scene: &Scene,
    facts: &RuntimeFacts,
    change: impl FnOnce(&mut PodEvidence<'_>),
) -> StatusDecision {
    let (pod, base, shown) =
        (scene.pod.encode_to_vec(), reported(scene), scene.previous.as_ref().map(encoded));
    let mut evidence = PodEvidence {
        pod: &pod,
        base: base.as_ref(),
        origin: BaseOrigin::ApiServer,
        shown: shown.as_deref(),
        is_shown_saved: false,
        runtime: Some((&scene.runtime, facts)),
        is_runtime_confirmed: true,
        is_dispute_over: false,
        expects_report: false,
        is_running_reported: true,
        probing: None,
        node_addresses: &[],
        now: Now::read(),
    };
    change(&mut evidence);
    decide(&evidence)
}

fn decision(scene: &Scene) -> StatusDecision {
    decide_with(scene, &containerd(), |_| {})
}

fn text(decision: StatusDecision) -> String {
    let status = v1::PodStatus::decode(decision.status.unwrap()).unwrap();
    format!("{} {}", status.phase(), containers(&status))
}

fn begun(phase: &str) -> StatusBuilder {
    status(phase).pod_ips(&["10.0.0.1"]).change(|it| it.start_time = Some(convert::time_from_seconds(7)))
}

fn ready() -> StatusBuilder {
    begun("Running").running("a", "a0").ready()
}

fn one(view: RuntimeView) -> Scene {
    scene(pod().regular("a"), view)
}

fn running() -> RuntimeView {
    view().ready("s").running("a", "a0")
}

#[test]
fn unknown_fields_of_the_kubelets_status_survive() {
    let kept = decision(&one(running()).base(ready())).status.unwrap();
    assert_eq!(kept, [&ready().build().encode_to_vec(), UNKNOWN].concat(), "the kubelet's own bytes");
    let changed = decision(&one(view().ready("s").exited("a", "a0", 1)).base(ready()));
    assert!(changed.status.as_ref().unwrap().ends_with(UNKNOWN));
    assert_eq!(text(changed), "Running a 1/Error a0 r0");
}

#[test]
fn rules_are_compared_only_with_a_status_that_is_newer_than_the_read() {
    let phase = |scene| decision(&scene).comparison.map(|fields| fields[0]);
    let pending = || begun("Pending").running("a", "a0").ready();
    assert_eq!([phase(one(running())), phase(one(running()).base(pending()))], [None, None]);
    assert_eq!(phase(one(running()).newer_base(pending())), Some(("phase", true)));
    assert_eq!(phase(one(running()).newer_base(ready())), Some(("phase", false)));
}

#[test]
fn start_is_missed_if_the_kubelet_reports_a_running_container_after_a_read_without_it() {
    for (scene, is_missed) in [
        (one(view()).newer_base(ready()), true),
        (one(view().ready("s")).newer_base(ready()), true),
        (one(view()).base(ready()), false),
        (one(running()).newer_base(ready()), false),
        (one(view()).newer_base(status("Pending")), false),
    ] {
        let live = link(Default::default()).wrap(Some(scene.runtime.clone()));
        assert_eq!(live.has_missed_start(&reported(&scene).unwrap()), is_missed, "{scene:?}");
        assert_eq!(decision(&scene).needs_read, is_missed, "{scene:?}");
    }
}

#[test]
fn invalid_pod_keeps_the_reported_status() {
    let invalid = decide_with(&one(view()).base(ready()), &containerd(), |it| it.pod = b"\x0a\xff");
    assert!(invalid.error.is_some());
    assert_eq!(text(invalid), "Running a running a0 r0 ready started");

    let base = ReportedStatus { pod: Bytes::from_static(b"\x1a\x02\x0a\xff"), received: Now::read().instant };
    let invalid = decide_with(&one(running()), &containerd(), |it| it.base = Some(Box::leak(Box::new(base))));
    assert!(invalid.error.is_some());
}

#[test]
fn readiness_stays_when_the_source_of_the_kubelets_status_drops_the_pod() {
    let probed = |view| scene(pod().regular("a").readiness_probe().startup_probe(), view);
    for (scene, expected) in [
        (probed(running()).newer_base(ready()), "Running a running a0 r0 ready started"),
        (probed(running()), "Running a running a0 r0"),
        (probed(view().ready("s").running("a", "a1")).base(ready()), "Running a running a1 r0"),
        (probed(view().ready("s").exited("a", "a0", 0)).base(ready()), "Running a 0/Completed a0 r0"),
    ] {
        assert_eq!(
            text(decide_with(&scene, &containerd(), |it| it.origin = BaseOrigin::LastKnown)),
            expected
        );
    }
}

#[test]
fn empty_runtime_counts_if_it_had_the_pods_or_the_node_has_booted_since() {
    for (facts, counts) in [
        (containerd(), false),
        (RuntimeFacts { had_pods: true, ..containerd() }, true),
        (RuntimeFacts { had_pods: true, name: "cri-o".into(), booted: booted(2_000) }, false),
        (RuntimeFacts { booted: booted(2_000), ..containerd() }, true),
        (RuntimeFacts { booted: booted(900), ..containerd() }, false),
    ] {
        let shown =
            text(decide_with(&one(view()).base(ready()), &facts, |it| it.is_runtime_confirmed = false));
        assert_eq!(shown.contains("137/ContainerStatusUnknown"), counts, "{facts:?}: {shown}");
    }
}

#[test]
fn each_container_advances_on_its_own_without_a_runtime() {
    let both = scene(pod().regular("a").regular("b"), view())
        .previous(begun("Running").terminated("a", "a0", 1, "Error").running("b", "b0"))
        .base(ready().terminated("b", "b0", 2, "Error"));
    let shown = text(decide_with(&both, &containerd(), |it| it.runtime = None));
    assert_eq!(shown, "Running a 1/Error a0 r0, b 2/Error b0 r0");
}

#[test]
fn kubelet_wins_a_dispute_unless_it_still_has_an_end_to_report() {
    let ended = |phase| begun(phase).terminated("a", "a0", 1, "Error");
    let exited = || view().ready("s").exited("a", "a0", 1);
    let job = scene(pod().regular("a").policy("Never"), exited());
    for (scene, is_disputed, expected) in [
        (one(exited()).base(ended("Running")).previous(ended("Failed")), true, "Running a 1/Error a0 r0"),
        (
            one(exited()).base(ended("Running")).previous(ended("Running").restarts(3)),
            true,
            "Running a 1/Error a0 r0",
        ),
        (job.base(ended("Running")).previous(ended("Failed")), false, "Failed a 1/Error a0 r0"),
        (one(running()).base(ready()).previous(ended("Running")), false, "Running a 1/Error a0 r0"),
    ] {
        assert_eq!(decision(&scene).dispute.is_some(), is_disputed, "{scene:?}");
        let settled = decide_with(&scene, &containerd(), |it| it.is_dispute_over = true);
        assert_eq!((settled.dispute, &*text(settled)), (None, expected));
    }
}

#[test]
fn end_of_a_sandbox_waits_longer_for_its_report() {
    let failed = |sandbox| {
        begun("Failed").terminated("a", "a0", 1, "Error").condition("PodReadyToStartContainers", sandbox, 7)
    };
    let runtime = view().stopped("s").exited("a", "a0", 1);
    let job =
        scene(pod().regular("a").policy("Never"), runtime).base(failed("True")).previous(failed("False"));
    let wait = |origin| decide_with(&job, &containerd(), |it| it.origin = origin).dispute.unwrap().as_secs();
    assert_eq!([BaseOrigin::ApiServer, BaseOrigin::Kubelet].map(wait), [120, 10]);
}

#[test]
fn view_from_before_a_report_does_not_end_its_sandbox_and_is_read_again() {
    const SANDBOX: &str = "PodReadyToStartContainers";
    let starting = || begun("Pending").waiting("a", "", "ContainerCreating").condition(SANDBOX, "True", 7);
    let outcome = |scene: Scene| {
        let decision = decision(&scene.previous(starting()));
        let status = v1::PodStatus::decode(decision.status.unwrap()).unwrap();
        (condition(&status, SANDBOX), decision.needs_read)
    };
    // The pod is deleted before the first read, or the runtime has listed its sandbox while creating it.
    for scene in [scene(pod().regular("a").deleted(), view()), one(view().stopped("s"))] {
        assert_eq!(outcome(scene.clone().newer_base(starting())), ("True".to_owned(), true));
        assert_eq!(outcome(scene.base(starting())), ("False".to_owned(), false));
    }
}

#[test]
fn settled_report_wins_whatever_the_kubelet_demands_of_a_sandbox() {
    for (ips, value) in [(&[][..], "True"), (&["10.0.0.1"], "False")] {
        let base = ready().pod_ips(ips).condition("PodReadyToStartContainers", value, 7);
        let served = decision(&one(running().ips(ips)).base(base.clone())).status.unwrap();
        assert_eq!(v1::PodStatus::decode(served).unwrap(), base.build());
    }
}

#[test]
fn late_report_of_the_api_server_takes_back_no_removed_container_of_this_boot() {
    let creating = begun("Pending").waiting("a", "", "ContainerCreating");
    let failed = begun("Failed").terminated("a", "a0", 7, "Error").with(|entry| {
        let exit = entry.state.as_mut().and_then(|state| state.terminated.as_mut());
        exit.unwrap().started_at = Some(convert::time_from_seconds(1_000));
    });
    let removed = scene(pod().regular("a").policy("Never"), view()).base(creating).previous(failed);
    for (booted_at, expected) in [(900, "Failed"), (2_000, "Pending")] {
        let facts = RuntimeFacts { booted: booted(booted_at), ..containerd() };
        let shown = text(decide_with(&removed, &facts, |it| it.is_dispute_over = true));
        assert!(shown.starts_with(expected), "boot at {booted_at}: {shown}");
    }
}

#[test]
fn only_a_saved_static_pod_begins_again_with_a_later_start() {
    for (is_saved, is_static, start, expected) in [
        (true, true, 9, "Pending"),
        (false, true, 9, "Failed"),
        (true, false, 9, "Failed"),
        (true, true, 7, "Failed"),
    ] {
        let job = pod().regular("a").policy("Never");
        let creating = begun("Pending").waiting("a", "", "ContainerCreating");
        let scene = scene(if is_static { job.static_pod() } else { job }, view())
            .previous(begun("Failed").terminated("a", "a0", 1, "Error"))
            .base(creating.change(|it| it.start_time = Some(convert::time_from_seconds(start))));
        let shown =
            text(decide_with(&scene, &containerd(), |it| (it.runtime, it.is_shown_saved) = (None, is_saved)));
        assert!(shown.starts_with(expected), "saved {is_saved}, static {is_static}, start {start}: {shown}");
    }
}

#[test]
fn unconfirmed_runtime_counts_before_the_first_container_and_after_a_boot() {
    let facts = RuntimeFacts { booted: booted(2_000), ..containerd() };
    let creating = begun("Pending").waiting("a", "", "ContainerCreating");
    let created = begun("Pending").waiting("a", "a0", "ContainerCreating");
    for scene in [one(running()).base(creating), one(view()).base(created).previous(ready())] {
        let decide = |change: fn(&mut PodEvidence<'_>)| text(decide_with(&scene, &facts, change));
        let unconfirmed = decide(|it| it.is_runtime_confirmed = false);
        assert_eq!(unconfirmed, decide(|_| {}));
        assert_ne!(unconfirmed, decide(|it| it.runtime = None));
    }
}

#[test]
fn pod_without_a_runtime_and_a_report_keeps_no_earlier_status() {
    assert_eq!(
        decide_with(&one(view()).previous(ready()), &containerd(), |it| it.runtime = None).status,
        None
    );
}

#[test]
fn unknown_fields_are_those_of_the_status_that_is_served() {
    let ended = || begun("Running").terminated("a", "a0", 1, "Error");
    let scene = one(view().ready("s").exited("a", "a0", 1)).base(ready()).previous(ended());
    let settled = v1::PodStatus::decode(decision(&scene).status.unwrap()).unwrap();
    let shown = &*v1::Pod { status: Some(settled), ..Default::default() }.encode_to_vec().leak();
    for has_runtime in [true, false] {
        let decided = decide_with(&scene, &containerd(), |it| {
            (it.shown, it.runtime) = (Some(shown), it.runtime.filter(|_| has_runtime));
        });
        assert_eq!(decided.status.unwrap().ends_with(UNKNOWN), has_runtime);
    }
}

#[test]
fn status_of_the_kubelet_is_not_copied() {
    let mut report = None;
    let decided = decide_with(&one(running()).base(ready()), &containerd(), |it| {
        report = it.base.map(|base| base.pod.clone());
    });
    assert!(report.unwrap().as_ptr_range().contains(&decided.status.unwrap().as_ptr()));
}

// Invalid bytes show what is decoded.
#[test]
fn only_a_changed_status_is_decoded_without_a_runtime() {
    let advanced = one(view()).previous(begun("Pending")).base(ready());
    let decided = decide_with(&advanced, &containerd(), |it| (it.runtime, it.pod) = (None, b"\x0a\xff"));
    assert_eq!(decided.error, None);
    let unchanged = decide_with(&one(view()), &containerd(), |it| {
        it.pod = b"\x1a\x02\x0a\xff";
        (it.runtime, it.shown) = (None, Some(it.pod));
    });
    assert_eq!(unchanged.error, None);
}
