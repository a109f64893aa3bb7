//! Properties of the status for any input from the runtime and the kubelet.

use proptest::prelude::*;
use prost::Message as _;

use super::super::testing::*;
use super::super::{RunState, RuntimePod, StatusInputs, derive, entry, v1};

const NAMES: [&str; 4] = ["i", "s", "a", "b"];

/// A container in the runtime: index of its name, attempt, state, exit code, and whether an event reported
/// its exit.
type RandomContainer = (usize, u32, u8, i32, bool);

fn random_pod(policy: usize, is_deleted: bool, is_probed: bool) -> PodBuilder {
    let pod = pod().init("i").sidecar("s").regular("a").regular("b").ephemeral("e");
    let pod = if is_probed { pod.readiness_probe() } else { pod };
    let pod = if is_deleted { pod.deleted() } else { pod };
    pod.policy(["Always", "OnFailure", "Never"][policy])
}

fn random_view(sandboxes: &[bool], containers: &[RandomContainer]) -> RuntimeView {
    let view = sandboxes.iter().enumerate().fold(view(), |view, (index, is_ready)| {
        let id = format!("sandbox{index}");
        if *is_ready { view.ready(&id) } else { view.stopped(&id) }
    });
    containers.iter().enumerate().fold(view, |view, (index, (name, attempt, state, code, has_event))| {
        let (name, id) = (NAMES[*name], format!("c{index}"));
        let view = match state {
            0 => view.created(name, &id),
            1 => view.running(name, &id),
            2 => view.exited(name, &id, *code),
            _ => view.unknown(name, &id),
        };
        let view = view.restarts(*attempt as i32);
        if *has_event { view.event_exit(*code) } else { view }
    })
}

fn random_runtime() -> impl Strategy<Value = (Vec<bool>, Vec<RandomContainer>)> {
    let container = (0..NAMES.len(), 0_u32..4, 0_u8..4, 0_i32..3, any::<bool>());
    (prop::collection::vec(any::<bool>(), 0..3), prop::collection::vec(container, 0..8))
}

fn restart_counts(status: &v1::PodStatus) -> Vec<(String, i32)> {
    let entries = status.init_container_statuses.iter().chain(&status.container_statuses);
    entries.map(|entry| (entry.name().to_owned(), entry.restart_count())).collect()
}

fn check_well_formed(status: &v1::PodStatus) {
    // There is always a phase.
    assert!(["Pending", "Running", "Succeeded", "Failed"].contains(&status.phase()), "{:?}", status.phase);
    let mut kinds: Vec<_> = status.conditions.iter().map(|condition| condition.r#type()).collect();
    kinds.sort_unstable();
    kinds.dedup();
    assert_eq!(kinds.len(), status.conditions.len(), "one condition per type");
    let entries = status.init_container_statuses.iter().chain(&status.container_statuses);
    for entry in entries.chain(&status.ephemeral_container_statuses) {
        let state = entry.state.as_ref().unwrap();
        let states = [state.waiting.is_some(), state.running.is_some(), state.terminated.is_some()];
        assert_eq!(states.iter().filter(|is_set| **is_set).count(), 1, "exactly one state: {entry:?}");
        let is_init = entry.name() == "i";
        assert!(is_init || !entry.ready() || state.running.is_some(), "ready only while running: {entry:?}");
    }
    let bytes = status.encode_to_vec();
    assert_eq!(v1::PodStatus::decode(&*bytes).unwrap(), *status);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// In a sequence of random views of a pod, each status is well formed, restart counts never decrease, a
    /// final phase stays until another container comes, and Running becomes Pending only if the pod starts
    /// over in a new sandbox.
    #[test]
    fn status_of_a_changing_pod_is_consistent(
        policy in 0_usize..3,
        is_probed in any::<bool>(),
        steps in prop::collection::vec((random_runtime(), any::<bool>()), 1..6),
    ) {
        let mut previous: Option<v1::PodStatus> = None;
        let mut is_deleted = false;
        for ((sandboxes, containers), deletes) in steps {
            is_deleted |= deletes;
            let mut scene = scene(random_pod(policy, is_deleted, is_probed), random_view(&sandboxes, &containers));
            scene.previous = previous.take();
            let status = scene.derive();
            check_well_formed(&status);
            if let Some(before) = &scene.previous {
                // Restart counts never decrease.
                for ((name, before), (_, after)) in restart_counts(before).iter().zip(restart_counts(&status)) {
                    prop_assert!(after >= *before, "{name} went from {before} to {after}");
                }
                // A final phase stays, and so does Running.
                let has_other_container = NAMES.iter().filter_map(|name| scene.runtime.named(name).next()).any(|it| {
                    it.state == RunState::Running || !entry::is_about(entry::find(Some(before), &it.name).unwrap(), it)
                });
                if matches!(before.phase(), "Succeeded" | "Failed") && !has_other_container {
                    prop_assert_eq!(before.phase(), status.phase());
                }
                let starts_over = scene.runtime.active_sandbox().is_some_and(|active| active.attempt > 0);
                if before.phase() == "Running" && status.phase() == "Pending" {
                    prop_assert!(starts_over);
                }
                if before.conditions.iter().all(|old| {
                    status.conditions.iter().any(|new| new.r#type == old.r#type && new.status == old.status)
                }) {
                    // Without a changed condition, all keep their times.
                    for condition in &status.conditions {
                        let old = before.conditions.iter().find(|old| old.r#type == condition.r#type).unwrap();
                        prop_assert_eq!(old.last_transition_time, condition.last_transition_time);
                    }
                }
            }
            previous = Some(status);
        }
    }

    /// With any status from the kubelet, the result is well formed and has every running container.
    #[test]
    fn status_with_any_base_has_all_running_containers(
        policy in 0_usize..3,
        before in random_runtime(),
        now in random_runtime(),
        is_base_newer in any::<bool>(),
        is_base_shown in any::<bool>(),
    ) {
        let base = scene(random_pod(policy, false, true), random_view(&before.0, &before.1)).derive();
        let mut scene = scene(random_pod(policy, false, true), random_view(&now.0, &now.1));
        scene.previous = is_base_shown.then(|| base.clone());
        scene.base = Some(base);
        scene.is_base_newer = is_base_newer;
        let status = scene.derive();
        check_well_formed(&status);
        for name in NAMES {
            let Some(newest) = scene.runtime.named(name).next() else { continue };
            if newest.state == RunState::Running && newest.unconfirmed_exit.is_none() && !is_base_newer {
                let mut entries = status.init_container_statuses.iter().chain(&status.container_statuses);
                let entry = entries.find(|entry| entry.name() == name).unwrap();
                // The kubelet may already have reported the exit of this container.
                let ends = [entry::terminated(entry), entry::last_terminated(entry)];
                let has_ended = ends.into_iter().flatten().any(|end| {
                    entry::bare_id(end.container_id()) == newest.id.as_str()
                });
                prop_assert!(has_ended || entry::bare_id(entry.container_id()) == newest.id.as_str());
            }
        }
    }

    /// The order in the runtime's lists does not matter.
    #[test]
    fn order_of_sandboxes_and_containers_does_not_matter(
        random in random_runtime(),
        seed in any::<prop::sample::Index>(),
    ) {
        let forward = scene(random_pod(0, false, false), random_view(&random.0, &random.1));
        let reordered = {
            let mut containers = forward.runtime.containers().to_vec();
            let mut sandboxes = forward.runtime.sandboxes().to_vec();
            let at = seed.index(containers.len() + 1);
            containers.rotate_left(at);
            sandboxes.reverse();
            RuntimePod::new(forward.runtime.requested_at(), sandboxes, containers)
        };
        let status = derive(&StatusInputs { runtime: &reordered, ..forward.inputs() });
        prop_assert_eq!(status, forward.derive());
    }
}
