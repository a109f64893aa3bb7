//! Agents in pods: clients of pods-api that call once, as soon as their container starts.

use std::collections::BTreeSet;
use std::process::Command;

use pods_api_testnode::{Image, TestNode};
use serde_json::json;

use super::served::TIMEOUT;
use crate::harness::{BINARY, eventually, succeed};

/// [`TIMEOUT`] as an argument of kubectl.
pub(super) const KUBECTL_TIMEOUT: &str = "--timeout=120s";

const IMAGE: &str = "localhost/agent:1";
/// Waits only for the socket, because the first call must succeed.
const SCRIPT: &str = "until [ -S /run/pods-api/pods-api.sock ]; do sleep 0.05; done
pods-api get pods -A -o name 2>&1
echo end
trap exit TERM; sleep infinity & wait";

/// A DaemonSet with a service account, both of the same name.
pub(super) struct Agent<'a> {
    pub(super) node: &'a TestNode,
    pub(super) namespace: &'static str,
    pub(super) name: &'static str,
    pub(super) uid: u32,
    pub(super) host_network: bool,
}

impl Agent<'_> {
    /// Starts the agent and returns the lines of the answer to its first call.
    #[track_caller]
    pub(super) fn start_and_list(&self) -> BTreeSet<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        serde_json::to_writer(&file, &self.manifest()).unwrap();
        self.node.kubectl(&["apply", "--filename", file.path().to_str().unwrap()]).unwrap();
        let daemonset = format!("daemonset/{}", self.name);
        eventually("the agent's answer", TIMEOUT, || {
            // Fails until the container has started.
            let log = self.node.kubectl(&["logs", "--namespace", self.namespace, &daemonset]).ok()?;
            Some(lines(log.strip_suffix("end\n")?))
        })
    }

    fn manifest(&self) -> serde_json::Value {
        let Self { namespace, name, uid, host_network, .. } = self;
        let metadata = json!({"namespace": namespace, "name": name, "labels": {"app": name}});
        let socket_directory = json!({"path": "/run/pods-api", "type": "DirectoryOrCreate"});
        let pod = json!({
            "serviceAccountName": name,
            "hostNetwork": host_network,
            "containers": [{
                "name": "agent",
                "image": IMAGE,
                "command": ["/bin/sh", "-c", SCRIPT],
                "securityContext": {"runAsUser": uid},
                "volumeMounts": [{"name": "pods-api", "mountPath": "/run/pods-api", "readOnly": true}],
            }],
            "volumes": [{"name": "pods-api", "hostPath": socket_directory}],
        });
        let daemonset = json!({
            "apiVersion": "apps/v1",
            "kind": "DaemonSet",
            "metadata": metadata,
            "spec": {
                "selector": {"matchLabels": {"app": name}},
                "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
            },
        });
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata});
        json!({"apiVersion": "v1", "kind": "List", "items": [account, daemonset]})
    }
}

/// Loads the image of the agents, with the binary under test.
pub(super) fn load_image(node: &TestNode) {
    let stripped = tempfile::NamedTempFile::new().unwrap();
    succeed(Command::new("strip").arg("-o").arg(stripped.path()).arg(BINARY));
    let mut image = Image::new(IMAGE, &[]);
    for (path, program) in [("/bin/pods-api", stripped.path()), ("/bin/busybox", "/bin/busybox".as_ref())] {
        image.program(path.as_ref(), program).unwrap();
    }
    for link in ["/bin/sh", "/bin/sleep"] {
        image.link(link.as_ref(), "busybox").unwrap();
    }
    node.load_image(image).unwrap();
}

/// The lines of a text, in no order.
pub(super) fn lines(text: &str) -> BTreeSet<String> {
    text.lines().map(str::to_owned).collect()
}
