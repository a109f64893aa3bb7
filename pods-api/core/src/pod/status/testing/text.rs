//! Describes a status in short texts.

use crate::pod::status::{Time, entry, v1};

/// Describes a container's status, for example `a running a1 r1 ready started last=7/Error(a0)`.
pub(crate) fn describe(status: &v1::ContainerStatus) -> String {
    let mut text = status.name().to_owned();
    if let Some(waiting) = entry::waiting(status) {
        text += &format!(" waiting({})", waiting.reason());
    }
    if entry::is_running(status) {
        text += " running";
    }
    if let Some(terminated) = entry::terminated(status) {
        text += &format!(" {}/{}", terminated.exit_code(), terminated.reason());
    }
    let id = entry::bare_id(status.container_id());
    if !id.is_empty() {
        text += &format!(" {id}");
    }
    text += &format!(" r{}", status.restart_count());
    if status.ready() {
        text += " ready";
    }
    if status.started() {
        text += " started";
    }
    if let Some(last) = entry::last_terminated(status) {
        text +=
            &format!(" last={}/{}({})", last.exit_code(), last.reason(), entry::bare_id(last.container_id()));
    }
    text
}

/// Describes the statuses of the init, regular and ephemeral containers, separated by `|`. Omits empty
/// groups.
pub fn containers(status: &v1::PodStatus) -> String {
    let groups =
        [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    let group =
        |entries: &Vec<v1::ContainerStatus>| entries.iter().map(describe).collect::<Vec<_>>().join(", ");
    groups.into_iter().filter(|entries| !entries.is_empty()).map(group).collect::<Vec<_>>().join(" | ")
}

/// Formats a condition as `status reason message`.
pub(crate) fn condition(status: &v1::PodStatus, kind: &str) -> String {
    let mut found = status.conditions.iter().filter(|condition| condition.r#type() == kind);
    let condition = found.next().unwrap_or_else(|| panic!("no condition {kind}"));
    assert!(found.next().is_none(), "condition {kind} occurs twice");
    [condition.status(), condition.reason(), condition.message()].join(" ").trim_end().to_owned()
}

/// When a condition last changed.
pub(crate) fn transition(status: &v1::PodStatus, kind: &str) -> Option<i64> {
    let condition = status.conditions.iter().find(|condition| condition.r#type() == kind)?;
    condition.last_transition_time.map(|time: Time| time.seconds())
}

pub(crate) fn ips(status: &v1::PodStatus) -> Vec<&str> {
    let ips: Vec<_> = status.pod_i_ps.iter().map(|pod| pod.ip()).collect();
    assert_eq!(status.pod_ip(), ips.first().copied().unwrap_or_default(), "podIP is the first of podIPs");
    ips
}
