//! The fields that Kubernetes writes even when they are empty.
//!
//! The API server and the kubelet encode Go values, so a field that is not a pointer is always present. A derived
//! status has the same form. Otherwise the kubelet's status would differ from an equal derived one in its encoding,
//! and watchers would get a second event for the same change.

use super::{Time, entry, v1};

/// Adds the empty fields that Kubernetes writes. An unknown time is an empty message, except for `startTime`, which is
/// a pointer in Go. `base` is the kubelet's status, which shows the fields that its version has.
pub(super) fn complete(status: &mut v1::PodStatus, base: Option<&v1::PodStatus>) {
    for text in [
        &mut status.phase,
        &mut status.message,
        &mut status.reason,
        &mut status.host_ip,
        &mut status.pod_ip,
        &mut status.qos_class,
        &mut status.nominated_node_name,
        &mut status.resize,
    ] {
        text.get_or_insert_default();
    }
    // Kubernetes has this field from 1.33 on.
    if base.is_none_or(|base| base.observed_generation.is_some()) {
        status.observed_generation.get_or_insert_default();
        for condition in &mut status.conditions {
            condition.observed_generation.get_or_insert_default();
        }
    }
    status.start_time.iter_mut().for_each(complete_time);
    status.conditions.iter_mut().for_each(complete_condition);
    entry::all_mut(status).for_each(complete_container);
}

fn complete_condition(condition: &mut v1::PodCondition) {
    condition.last_probe_time.get_or_insert_default();
    complete_time(condition.last_transition_time.get_or_insert_default());
    condition.reason.get_or_insert_default();
    condition.message.get_or_insert_default();
}

fn complete_container(container: &mut v1::ContainerStatus) {
    container.ready.get_or_insert_default();
    container.restart_count.get_or_insert_default();
    for text in [&mut container.image, &mut container.image_id, &mut container.container_id] {
        text.get_or_insert_default();
    }
    for mount in &mut container.volume_mounts {
        mount.read_only.get_or_insert_default();
    }
    complete_state(container.state.get_or_insert_default());
    complete_state(container.last_state.get_or_insert_default());
}

fn complete_state(state: &mut v1::ContainerState) {
    if let Some(waiting) = &mut state.waiting {
        waiting.reason.get_or_insert_default();
        waiting.message.get_or_insert_default();
    }
    if let Some(running) = &mut state.running {
        complete_time(running.started_at.get_or_insert_default());
    }
    if let Some(terminated) = &mut state.terminated {
        terminated.exit_code.get_or_insert_default();
        terminated.signal.get_or_insert_default();
        for text in [&mut terminated.reason, &mut terminated.message, &mut terminated.container_id] {
            text.get_or_insert_default();
        }
        complete_time(terminated.started_at.get_or_insert_default());
        complete_time(terminated.finished_at.get_or_insert_default());
    }
}

fn complete_time(time: &mut Time) {
    if time.seconds.is_some() {
        time.nanos.get_or_insert_default();
    }
}
