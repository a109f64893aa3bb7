//! Converts CRI messages to the types of the status rules.
//!
//! An invalid value counts as absent. It never makes the container unreadable.

use std::collections::BTreeMap;
use std::net::IpAddr;

use pods_api_core::pod::status::{Container, ContainerMount, RunState, Sandbox, SandboxNetwork, UnixNanos};
use pods_api_core::pod::{IdentityRank, KubeletIdentity, PodUid, SandboxId};
use pods_api_proto::runtime::v1 as cri;
use pods_api_wire::annotations::CONFIG_SOURCE;

use super::UID_LABEL;
use super::first_process::HOST_HANDLERS;

const POD_NAME_LABEL: &str = "io.kubernetes.pod.name";
const POD_NAMESPACE_LABEL: &str = "io.kubernetes.pod.namespace";
const CONTAINER_NAME_LABEL: &str = "io.kubernetes.container.name";
const RESTART_COUNT_ANNOTATION: &str = "io.kubernetes.container.restartCount";

/// The identity that the kubelet gave to a static pod. `None` for pods from the API server.
///
/// The identity takes the labels and annotations out of `sandbox`.
fn kubelet_identity(sandbox: &mut cri::PodSandboxStatus) -> Option<Box<KubeletIdentity>> {
    let source = sandbox.annotations.get(CONFIG_SOURCE)?;
    if source == "api" {
        return None;
    }
    Some(Box::new(KubeletIdentity {
        uid: pod_uid(&sandbox.labels)?,
        namespace: sandbox.labels.get(POD_NAMESPACE_LABEL)?.as_str().into(),
        name: sandbox.labels.get(POD_NAME_LABEL)?.as_str().into(),
        labels: std::mem::take(&mut sandbox.labels),
        annotations: std::mem::take(&mut sandbox.annotations),
        rank: IdentityRank {
            has_ready_sandbox: sandbox.state == cri::PodSandboxState::SandboxReady as i32,
            created_at: sandbox.created_at,
        },
    }))
}

/// The pod that a sandbox or container belongs to. `None` if another client of the runtime created it.
pub(super) fn pod_uid(labels: &BTreeMap<String, String>) -> Option<PodUid> {
    labels.get(UID_LABEL).filter(|uid| !uid.is_empty()).map(|uid| uid.as_str().into())
}

/// Converts the status of a sandbox. A sandbox in the node's network gets no IP addresses of its own.
pub(super) fn sandbox(mut status: cri::PodSandboxStatus) -> Sandbox {
    let kubelet_identity = kubelet_identity(&mut status);
    let network = status.linux.and_then(sandbox_network);
    let is_on_node_network = network == Some(SandboxNetwork::Node);
    let ips = match &status.network {
        Some(network_status) if !is_on_node_network => addresses(network_status),
        _ => Vec::new(),
    };
    Sandbox {
        id: status.id.into(),
        attempt: status.metadata.map_or(0, |metadata| metadata.attempt),
        created_at: UnixNanos::new(status.created_at),
        is_ready: status.state == cri::PodSandboxState::SandboxReady as i32,
        is_on_host: HOST_HANDLERS.contains(&status.runtime_handler.as_str()),
        network,
        has_network_status: status.network.is_some(),
        ips,
        kubelet_identity,
    }
}

/// Whose network namespace a sandbox uses. `None` unless the runtime names that of the pod or of the node.
fn sandbox_network(linux: cri::LinuxPodSandboxStatus) -> Option<SandboxNetwork> {
    let options = linux.namespaces?.options?;
    match cri::NamespaceMode::try_from(options.network) {
        Ok(cri::NamespaceMode::Pod) => Some(SandboxNetwork::Pod),
        Ok(cri::NamespaceMode::Node) => Some(SandboxNetwork::Node),
        _ => None,
    }
}

/// The addresses in the runtime's order. If one of them is invalid, all are dropped, as in the kubelet.
fn addresses(network: &cri::PodSandboxNetworkStatus) -> Vec<IpAddr> {
    if network.ip.is_empty() {
        return Vec::new();
    }
    let all = std::iter::once(&network.ip).chain(network.additional_ips.iter().map(|other| &other.ip));
    all.map(|ip| ip.parse()).collect::<Result<_, _>>().unwrap_or_default()
}

/// Converts the status of a container in `sandbox`. `message` is its termination message.
pub(super) fn container(status: cri::ContainerStatus, sandbox: SandboxId, message: String) -> Container {
    let metadata = status.metadata.unwrap_or_default();
    let name = status.labels.get(CONTAINER_NAME_LABEL).unwrap_or(&metadata.name).as_str().into();
    // `into_iter` would keep the allocation of the much larger mounts of CRI.
    let mounts = status.mounts.iter().map(|mount| ContainerMount {
        path: mount.container_path.as_str().into(),
        is_recursive_read_only: mount.recursive_read_only,
    });
    Container {
        id: status.id.into(),
        sandbox,
        name,
        attempt: metadata.attempt,
        restart_count: restart_count(&status.annotations, metadata.attempt),
        state: run_state(status.state),
        created_at: UnixNanos::new(status.created_at),
        started_at: UnixNanos::new(status.started_at),
        finished_at: UnixNanos::new(status.finished_at),
        exit_code: status.exit_code,
        reason: status.reason.into(),
        message: message.into(),
        image: status.image.map(|image| image.image).unwrap_or_default().into(),
        image_ref: status.image_ref.into(),
        spec_image: None,
        resources: status.resources.and_then(|resources| resources.linux),
        user: status.user.and_then(|user| user.linux),
        mounts: mounts.collect(),
        stop_signal: stop_signal_name(status.stop_signal).map(Into::into),
        unconfirmed_exit: None,
        had_oom_kill: false,
    }
}

/// The restart count in the kubelet's annotation. Without a valid one, the attempt takes its place.
fn restart_count(annotations: &BTreeMap<String, String>, attempt: u32) -> i32 {
    let annotated = annotations.get(RESTART_COUNT_ANNOTATION).and_then(|count| count.parse::<i32>().ok());
    match annotated {
        Some(count) if count >= 0 => count,
        _ => attempt.try_into().unwrap_or(i32::MAX),
    }
}

fn run_state(state: i32) -> RunState {
    match cri::ContainerState::try_from(state) {
        Ok(cri::ContainerState::ContainerCreated) => RunState::Created,
        Ok(cri::ContainerState::ContainerRunning) => RunState::Running,
        Ok(cri::ContainerState::ContainerExited) => RunState::Exited,
        Ok(cri::ContainerState::ContainerUnknown) | Err(_) => RunState::Unknown,
    }
}

/// The name of a stop signal, such as `SIGTERM`. `None` for the runtime's default and for an unknown signal.
fn stop_signal_name(signal: i32) -> Option<&'static str> {
    match cri::Signal::try_from(signal) {
        Ok(cri::Signal::RuntimeDefault) | Err(_) => None,
        Ok(signal) => Some(signal.as_str_name().trim_start_matches("SIGNAL_")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(ip: &str, others: &[&str]) -> cri::PodSandboxNetworkStatus {
        let additional_ips = others.iter().map(|ip| cri::PodIp { ip: (*ip).to_owned() }).collect();
        cri::PodSandboxNetworkStatus { ip: ip.to_owned(), additional_ips }
    }

    #[test]
    fn one_invalid_address_drops_them_all() {
        assert_eq!(addresses(&network("10.0.0.1", &["fd00::1"])).len(), 2);
        assert_eq!(addresses(&network("10.0.0.1", &["nonsense"])), [] as [IpAddr; 0]);
        assert_eq!(addresses(&network("", &[])), [] as [IpAddr; 0]);
    }

    #[test]
    fn host_network_sandbox_has_no_addresses() {
        let status = |mode: cri::NamespaceMode| cri::PodSandboxStatus {
            network: Some(network("192.0.2.1", &[])),
            linux: Some(cri::LinuxPodSandboxStatus {
                namespaces: Some(cri::Namespace {
                    options: Some(cri::NamespaceOption { network: mode as i32, ..Default::default() }),
                }),
            }),
            ..Default::default()
        };
        assert_eq!(sandbox(status(cri::NamespaceMode::Node)).ips.len(), 0);
        assert_eq!(sandbox(status(cri::NamespaceMode::Pod)).ips.len(), 1);
        let bare = sandbox(cri::PodSandboxStatus::default());
        assert_eq!((bare.network, bare.has_network_status), (None, false));
    }

    #[test]
    fn invalid_values_count_as_absent() {
        let status = |restarts: &str, state: i32| cri::ContainerStatus {
            metadata: Some(cri::ContainerMetadata { name: "from metadata".to_owned(), attempt: 3 }),
            annotations: [(RESTART_COUNT_ANNOTATION.to_owned(), restarts.to_owned())].into(),
            state,
            created_at: 0,
            started_at: -1,
            ..Default::default()
        };
        let invalid = container(status("many", 17), "s".into(), String::new());
        assert_eq!((&*invalid.name, invalid.restart_count), ("from metadata", 3));
        assert_eq!((invalid.state, invalid.stop_signal), (RunState::Unknown, None));
        assert_eq!((invalid.created_at, invalid.started_at), (None, None));
        assert_eq!(container(status("-1", 1), "s".into(), String::new()).restart_count, 3);
        assert_eq!(container(status("7", 1), "s".into(), String::new()).restart_count, 7);
    }

    #[test]
    fn stop_signal_has_its_usual_name() {
        let status = cri::ContainerStatus { stop_signal: cri::Signal::Sigusr1 as i32, ..Default::default() };
        assert_eq!(container(status, "s".into(), String::new()).stop_signal.as_deref(), Some("SIGUSR1"));
    }

    #[test]
    fn uid_comes_from_the_label_alone() {
        // The kubelet sets the label on everything that it creates.
        assert_eq!(pod_uid(&BTreeMap::new()), None);
        assert_eq!(pod_uid(&[(UID_LABEL.to_owned(), String::new())].into()), None);
        assert_eq!(pod_uid(&[(UID_LABEL.to_owned(), "u".to_owned())].into()), Some("u".into()));
    }
}
