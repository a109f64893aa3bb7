//! Keeps what the last status has and the kubelet's newer one does not.
//!
//! After a restart, the kubelet does not know the addresses of finished pods, the volume mounts of static
//! pods, and since when a static pod has been as it is. It also notices most changes later than this server,
//! and gives them that later time.

use std::borrow::Cow;

use super::entry::{self, bare_id};
use super::{Time, phase, v1};
use crate::pod::KUBELET_CONDITIONS;

/// How much later than this server the kubelet may notice a change, in seconds. If the time of a condition
/// differs more, the condition may have changed twice while the kubelet was not connected.
const MAX_LAG: i64 = 10;

/// Returns the kubelet's `report`, corrected with four things from `previous`, the status that clients got
/// last: the pod IPs, the start time, the volume mounts, and the transition times of conditions.
///
/// A restarted kubelet has forgotten these. `sandbox_time` is when the pod's ready sandbox was created. The
/// report is copied only if something changes.
pub(super) fn restore<'a>(
    report: &'a v1::PodStatus,
    previous: Option<&v1::PodStatus>,
    sandbox_time: Option<Time>,
) -> Cow<'a, v1::PodStatus> {
    let mut report = Cow::Borrowed(report);
    let Some(previous) = previous else { return report };

    // A restarted kubelet does not know the IPs of a finished pod.
    let has_lost_ips =
        phase::is_terminal(report.phase()) && report.pod_i_ps.is_empty() && !previous.pod_i_ps.is_empty();
    if has_lost_ips {
        let report = report.to_mut();
        report.pod_ip.clone_from(&previous.pod_ip);
        report.pod_i_ps.clone_from(&previous.pod_i_ps);
    }

    // A restarted kubelet gives a pod a later start time, which is wrong if the pod has not begun again. A
    // finished pod has not. Nor has a pod whose sandbox is older than the new start time: after a reboot, the
    // pod does begin again, but gets its sandbox after that time.
    let is_finished = phase::is_terminal(report.phase());
    let is_sandbox_older = is_later(report.start_time, sandbox_time);
    let is_same_run = is_finished || is_sandbox_older;
    let has_kubelet_restarted = is_same_run
        && is_later(report.start_time, previous.start_time)
        && shares_container(&report, previous);
    if has_kubelet_restarted {
        report.to_mut().start_time = previous.start_time;
    }

    // A restarted kubelet does not know the volume mounts of a static pod. Check before `to_mut`, so that a
    // report with all its mounts is not copied.
    if entry::all(&report).any(|container| lost_mounts(container, previous).is_some()) {
        for container in entry::all_mut(report.to_mut()) {
            if let Some(mounts) = lost_mounts(container, previous) {
                container.volume_mounts.clone_from(mounts);
            }
        }
    }

    // The kubelet notices most changes of a condition later than this server. The earlier time stays.
    for index in 0..report.conditions.len() {
        if let Some(earlier) = earlier_time(&report.conditions[index], previous, has_kubelet_restarted) {
            report.to_mut().conditions[index].last_transition_time = Some(earlier);
        }
    }
    report
}

/// The time of the same condition in the previous status, if the kubelet has only noticed that change later.
fn earlier_time(
    condition: &v1::PodCondition,
    previous: &v1::PodStatus,
    has_kubelet_restarted: bool,
) -> Option<Time> {
    let is_same =
        |old: &&v1::PodCondition| old.r#type() == condition.r#type() && old.status() == condition.status();
    let old_time = previous.conditions.iter().find(is_same)?.last_transition_time?;
    let lag = condition.last_transition_time?.seconds().saturating_sub(old_time.seconds());
    let is_same_change = lag > 0 && (has_kubelet_restarted || lag <= MAX_LAG);
    if is_same_change && KUBELET_CONDITIONS.contains(&condition.r#type()) { Some(old_time) } else { None }
}

/// The volume mounts of a container in the previous status, if the new status has none.
fn lost_mounts<'a>(
    container: &v1::ContainerStatus,
    previous: &'a v1::PodStatus,
) -> Option<&'a Vec<v1::VolumeMountStatus>> {
    let id = container.container_id();
    let old = entry::all(previous).find(|old| !id.is_empty() && old.container_id() == id)?;
    (container.volume_mounts.is_empty() && !old.volume_mounts.is_empty()).then_some(&old.volume_mounts)
}

/// Whether both times are known, and `new` is later. An unknown time can be empty, or the start of 1970.
pub(super) fn is_later(new: Option<Time>, old: Option<Time>) -> bool {
    new.zip(old).is_some_and(|(new, old)| new.seconds() > old.seconds() && old.seconds() > 0)
}

/// Whether a static pod was deleted and created again between two statuses.
pub(super) fn begins_again(base: &v1::PodStatus, previous: &v1::PodStatus) -> bool {
    is_later(base.start_time, previous.start_time) && !shares_container(base, previous)
}

/// Whether the two statuses have a container in common.
fn shares_container(base: &v1::PodStatus, previous: &v1::PodStatus) -> bool {
    let known: Vec<_> = entry::all(previous).map(|entry| bare_id(entry.container_id())).collect();
    entry::all(base)
        .map(|entry| bare_id(entry.container_id()))
        .any(|id| !id.is_empty() && known.contains(&id))
}
