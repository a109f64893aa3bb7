//! A fake container runtime, and a real one.

pub(crate) mod fake;
pub(crate) mod node;

use pods_api_proto::k8s::io::api::core::v1;
use prost::Message as _;

/// A pod's status as a short text: `PHASE a:running(a0) r0 ready`.
pub(crate) fn describe(pod: &[u8]) -> String {
    let status = v1::Pod::decode(pod).unwrap().status.unwrap_or_default();
    let entry = |entry: &v1::ContainerStatus| {
        let state = entry.state.clone().unwrap_or_default();
        let id = entry.container_id().rsplit('/').next().unwrap_or_default().to_owned();
        let state = match (state.waiting, state.running, state.terminated) {
            (Some(waiting), ..) => format!("waiting({})", waiting.reason()),
            (_, Some(_), _) => format!("running({id})"),
            (.., Some(end)) => format!("{}/{}({id})", end.exit_code(), end.reason()),
            _ => "none".to_owned(),
        };
        let last = entry.last_state.as_ref().and_then(|last| last.terminated.as_ref());
        let last = last.map_or(String::new(), |last| format!(" last={}/{}", last.exit_code(), last.reason()));
        let ready = if entry.ready() { " ready" } else { "" };
        format!(" {}:{state} r{}{ready}{last}", entry.name(), entry.restart_count())
    };
    let entries: String =
        status.init_container_statuses.iter().chain(&status.container_statuses).map(entry).collect();
    format!("{}{entries}", status.phase())
}
