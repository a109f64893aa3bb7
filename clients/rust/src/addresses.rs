//! Decides which pod IPs a pod has in one state.

use std::net::IpAddr;

use crate::Pod;

/// The addresses that the status shows, also released ones and those of the node.
pub(crate) fn shown(pod: &Pod) -> impl Iterator<Item = IpAddr> {
    let texts = pod.status.iter().flat_map(|status| &status.pod_i_ps);
    texts.filter_map(|text| Some(text.ip().parse::<IpAddr>().ok()?.to_canonical()))
}

/// The addresses that the pod has to itself.
pub(crate) fn held(pod: &Pod) -> impl Iterator<Item = IpAddr> {
    let holds_any = !is_on_host(pod) && !is_finished(pod) && !lacks_sandbox(pod);
    shown(pod).filter(move |_| holds_any)
}

pub(crate) fn is_on_host(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_network())
}

pub(crate) fn is_finished(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| matches!(status.phase(), "Succeeded" | "Failed"))
}

pub(crate) fn lacks_sandbox(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|it| it.r#type() == "PodReadyToStartContainers" && it.status() == "False")
}
