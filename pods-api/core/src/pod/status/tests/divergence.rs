//! The comparison of a derived status with the kubelet's.

use super::super::divergence::divergence;
use super::super::testing::*;

/// The names of the fields that differ. `None` if the statuses cannot be compared.
fn fields(scene: &Scene) -> Option<Vec<&'static str>> {
    let compared = divergence(&scene.inputs())?;
    Some(compared.iter().filter(|(_, differs)| *differs).map(|(name, _)| *name).collect())
}

#[test]
fn different_fields_are_returned() {
    let runtime = || view().ready("s").exited("a", "a0", 1).running("a", "a1").running("b", "b0");
    let derived = scene(pod().regular("a").regular("b"), runtime()).derive();
    let mut scene = scene(pod().regular("a").regular("b"), runtime());
    assert_eq!(fields(&scene), None, "the kubelet has not reported a status");
    scene.base = Some(derived);
    assert_eq!(fields(&scene), Some(vec![]));
    let base = scene.base.as_mut().unwrap();
    base.phase = Some("Pending".to_owned());
    base.container_statuses[0].restart_count = Some(7);
    base.container_statuses[1].image_id = None;
    assert_eq!(fields(&scene), Some(vec!["phase", "restartCount", "imageID"]));
}

#[test]
fn fields_that_only_the_kubelet_knows_are_not_compared() {
    let probed = || pod().regular("a").readiness_probe();
    let runtime = || view().ready("s").running("a", "a0");
    let mut base = scene(probed(), runtime()).derive();
    base.container_statuses[0].ready = Some(true);
    for condition in &mut base.conditions {
        condition.status = Some("True".to_owned());
    }
    let mut probed = scene(probed(), runtime());
    probed.base = Some(base);
    assert_eq!(fields(&probed), Some(vec![]));
    // Only the kubelet knows waiting reasons, too.
    let crashed = view().ready("s").exited("a", "a0", 1);
    let mut base = scene(pod().regular("a"), crashed.clone()).derive();
    let entry = &mut base.container_statuses[0];
    entry.last_state =
        entry.state.replace(super::super::convert::waiting_state("CrashLoopBackOff", "back-off"));
    let mut waiting = scene(pod().regular("a"), crashed);
    waiting.base = Some(base);
    assert_eq!(fields(&waiting), Some(vec![]));
}

#[test]
fn statuses_of_different_times_are_not_compared() {
    let runs = |id: &'static str| status("Failed").running("a", id);
    let scene_with = |base| scene(pod().regular("a"), view().ready("s").exited("a", "a0", 1)).base(base);
    assert_eq!(fields(&scene_with(runs("a0"))), None, "the runtime shows the exit, the kubelet does not");
    assert_eq!(fields(&scene_with(runs("a1"))), None, "the kubelet shows a newer container");
    // The kubelet reports a state before this server has read it from the runtime.
    let exited = || status("Failed").terminated("a", "a0", 1, "Error");
    assert_eq!(fields(&scene(pod().regular("a"), view().ready("s").running("a", "a0")).base(exited())), None);
    let exits = view().ready("s").running("a", "a0").event_exit(1);
    assert_eq!(
        fields(&scene(pod().regular("a"), exits).base(runs("a0"))),
        None,
        "only an event shows the exit"
    );
    assert!(
        fields(&scene_with(status("Failed").terminated("a", "a0", 1, "Error")))
            .is_some_and(|it| !it.is_empty())
    );
}
