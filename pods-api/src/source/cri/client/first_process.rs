//! Asks the runtime for the first process of a container.
//!
//! The CRI has no field for it. But containerd, CRI-O and cri-dockerd have it in their verbose status. That also contains
//! the container's whole configuration, so the server asks once for each container, and keeps nothing else of it.

use std::sync::Arc;

use pods_api_proto::runtime::v1 as cri;
use serde::Deserialize;

use super::{CriClient, CriError, call};
use crate::pod::{ContainerId, Pid, SandboxId};

/// The runtime handlers that are known to run a container's processes on the host's kernel. The empty one is the
/// runtime's default. With gVisor or Kata, a process on the host stands for the container, and has its own exit code.
const HOST_HANDLERS: [&str; 6] = ["", "runc", "crun", "youki", "nvidia", "nvidia-cdi"];
/// How the names of containerd's shims for such handlers begin.
const HOST_SHIM: &str = "io.containerd.runc.";

/// The process whose exit is the exit of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::source::cri) struct FirstProcess {
    pub pid: Pid,
    /// The runtime handler of the pod.
    pub handler: Arc<str>,
}

/// The entry `info` of a verbose status.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VerboseInfo {
    pid: i32,
    /// Only containerd has it.
    runtime_type: Option<String>,
}

impl CriClient {
    /// Returns the first process of a container. `None` if the runtime does not name one, or if the container may not
    /// run on the host's kernel.
    pub(in crate::source::cri) async fn first_process(
        &self,
        id: &ContainerId,
        sandbox: &SandboxId,
    ) -> Result<Option<FirstProcess>, CriError> {
        let container = cri::ContainerStatusRequest { container_id: id.to_string(), verbose: true };
        let sandbox = cri::PodSandboxStatusRequest { pod_sandbox_id: sandbox.to_string(), verbose: false };
        let (container, sandbox): (cri::ContainerStatusResponse, cri::PodSandboxStatusResponse) = tokio::try_join!(
            call(&self.channel, self.timeout, "ContainerStatus", container),
            call(&self.channel, self.timeout, "PodSandboxStatus", sandbox),
        )?;
        let answers = container.info.get("info").zip(sandbox.status);
        Ok(answers.and_then(|(info, sandbox)| parse(info, &sandbox.runtime_handler)))
    }
}

fn parse(info: &str, handler: &str) -> Option<FirstProcess> {
    let VerboseInfo { pid, runtime_type } = serde_json::from_str(info).ok()?;
    let is_on_host =
        HOST_HANDLERS.contains(&handler) && runtime_type.is_none_or(|shim| shim.starts_with(HOST_SHIM));
    Some(FirstProcess { pid: Pid::new(pid)?, handler: handler.into() }).filter(|_| is_on_host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_processes_on_the_hosts_kernel_are_first_processes() {
        let containerd = |shim: &str| format!(r#"{{"sandboxID":"s","pid":7,"runtimeType":"{shim}"}}"#);
        let crio = r#"{"sandboxID":"s","pid":7,"runtimeSpec":{"process":{}},"privileged":false}"#;
        for (info, handler, expected) in [
            (&*containerd("io.containerd.runc.v2"), "", Some(7)),
            (crio, "crun", Some(7)),
            (crio, "kata", None),
            (&containerd("io.containerd.runc.v2"), "gvisor", None),
            // The default handler can be anything.
            (&containerd("io.containerd.runsc.v1"), "", None),
            (r#"{"pid":0}"#, "", None),
            ("{}", "", None),
            ("text", "", None),
        ] {
            assert_eq!(parse(info, handler).map(|first| first.pid.as_raw()), expected, "{info} {handler}");
        }
    }
}
