//! Asks the runtime for the first process of a container.
//!
//! The CRI has no field for it. But containerd, CRI-O and cri-dockerd have it in their verbose status. That
//! also contains the container's whole configuration, so the server asks once for each container, and keeps
//! nothing else of it.

use pods_api_core::pod::{ContainerId, Pid};
use pods_api_proto::runtime::v1 as cri;
use serde::Deserialize;

use super::{CriClient, CriError, call};

/// The runtime handlers that are known to run a container's processes on the host's kernel. The empty one is
/// the runtime's default. With gVisor or Kata, a process on the host stands for the container, and has its
/// own exit code.
///
/// So the server takes the code from the kernel only with one of these handlers. When such a process of
/// another handler exits, it asks the runtime for the container's exit code.
pub(super) const HOST_HANDLERS: [&str; 6] = ["", "runc", "crun", "youki", "nvidia", "nvidia-cdi"];
/// How the names of containerd's shims for such handlers begin.
const HOST_SHIM: &str = "io.containerd.runc.";
/// The runtime that names the handler of a sandbox only in its verbose status, and the place there.
pub(super) const CRI_O: &str = "cri-o";
const CRI_O_HANDLER: &str = "/runtimeSpec/annotations/io.kubernetes.cri-o.RuntimeHandler";

/// The entry `info` of a verbose status.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VerboseInfo {
    pid: i32,
    /// Only containerd has it.
    runtime_type: Option<String>,
}

impl CriClient {
    /// Returns the first process of a container. `None` if the runtime does not name one, or if the container
    /// may not run on the host's kernel.
    pub(in crate::cri) async fn first_process(&self, id: &ContainerId) -> Result<Option<Pid>, CriError> {
        let request = cri::ContainerStatusRequest { container_id: id.to_string(), verbose: true };
        let status: cri::ContainerStatusResponse =
            call(&self.channel, self.timeout, "ContainerStatus", request).await?;
        Ok(status.info.get("info").and_then(|info| parse(info)))
    }
}

fn parse(info: &str) -> Option<Pid> {
    let VerboseInfo { pid, runtime_type } = serde_json::from_str(info).ok()?;
    let has_other_shim = runtime_type.is_some_and(|shim| !shim.starts_with(HOST_SHIM));
    if has_other_shim {
        return None;
    }
    Pid::new(pid)
}

/// Returns the status of a sandbox, with its runtime handler.
pub(super) fn with_handler(response: cri::PodSandboxStatusResponse) -> Option<cri::PodSandboxStatus> {
    let mut status = response.status?;
    let info =
        response.info.get("info").and_then(|info| serde_json::from_str::<serde_json::Value>(info).ok());
    if let Some(handler) = info.as_ref().and_then(|info| info.pointer(CRI_O_HANDLER)?.as_str()) {
        handler.clone_into(&mut status.runtime_handler);
    }
    Some(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_processes_on_the_hosts_kernel_are_first_processes() {
        let containerd = |shim: &str| format!(r#"{{"sandboxID":"s","pid":7,"runtimeType":"{shim}"}}"#);
        for (info, expected) in [
            (&*containerd("io.containerd.runc.v2"), Some(7)),
            (r#"{"sandboxID":"s","pid":7,"runtimeSpec":{"process":{}},"privileged":false}"#, Some(7)),
            // The default handler can be anything.
            (&containerd("io.containerd.runsc.v1"), None),
            (r#"{"pid":0}"#, None),
            ("{}", None),
            ("text", None),
        ] {
            assert_eq!(parse(info).map(|pid| pid.as_raw()), expected, "{info}");
        }
    }

    #[test]
    fn handler_comes_from_its_field_or_from_the_verbose_status() {
        let crio = |handler: &str| {
            format!(
                r#"{{"runtimeSpec":{{"annotations":{{"io.kubernetes.cri-o.RuntimeHandler":"{handler}"}}}}}}"#
            )
        };
        for (field, info, is_on_host) in
            [("", "", true), ("gvisor", "", false), ("", &crio("crun"), true), ("", &crio("kata"), false)]
        {
            let status = Some(cri::PodSandboxStatus { runtime_handler: field.into(), ..Default::default() });
            let response = cri::PodSandboxStatusResponse {
                status,
                info: [("info".into(), info.into())].into(),
                ..Default::default()
            };
            assert_eq!(
                super::super::convert::sandbox(with_handler(response).unwrap()).is_on_host,
                is_on_host,
                "{field} {info}"
            );
        }
    }
}
