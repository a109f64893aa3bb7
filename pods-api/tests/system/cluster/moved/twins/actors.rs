//! Real programs that act on pods do the same with and without the label.
//!
//! kopf patches a pod with the resource version from its watch. stern asks for a log as soon as its watch
//! shows a new container. While a postStart hook runs, the kubelet would still answer with the log of the
//! previous one. kr8s only reads: it waits for a label, in the view `cluster`.

use pods_api_testnode::{NODE_NAME, TEST_IMAGE};
use serde_json::json;

use super::{Twin, pods};
use crate::cluster::agent::KUBECTL_TIMEOUT;
use crate::cluster::moved::agents::{Cluster, output, retry};
use crate::harness::succeed;

const NAME: &str = "acted";

/// Runs until the file `again` exists, and for ever after its restart.
const SCRIPT: &str = "if [ -e /v/again ]; then echo second; exec sleep infinity; fi; echo first; \
                      until [ -e /v/again ]; do sleep 0.2; done; sleep 0.5; exit 1";

pub(super) struct Actors([[Twin; 2]; 3]);

impl Actors {
    /// Starts the programs, and the pod that they act on.
    pub(super) fn start(cluster: &Cluster) -> Self {
        cluster.kubectl(&["create", "namespace", NAME]);
        cluster.kubectl(&["create", "serviceaccount", "-n", NAME, NAME]);
        let container = json!({
            "name": NAME, "image": TEST_IMAGE, "command": ["/bin/sh", "-c", SCRIPT],
            "lifecycle": {"postStart": {"exec": {"command": ["sleep", "3"]}}},
            "volumeMounts": [{"name": "v", "mountPath": "/v"}],
        });
        let spec = json!({
            "nodeName": NODE_NAME, "serviceAccountName": NAME, "containers": [container], "volumes": [{"name": "v", "emptyDir": {}}],
        });
        let metadata = json!({"name": NAME, "namespace": NAME, "labels": {"step": "begun"}});
        cluster.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}));
        Self(pods::start(cluster, ["kopf", "stern", "kr8s"]))
    }

    pub(super) fn restart_container(&self, cluster: &Cluster) {
        self.expect(cluster, ["created acted", "first", "watching"]);
        cluster.kubectl(&["label", "pod", "-n", NAME, NAME, "step=done", "--overwrite"]);
        // The command can end with the container.
        let _ = output(&mut cluster.exec(NAME, &["touch", "/v/again"]));
    }

    /// Deletes the pod, and then the programs.
    pub(super) fn finish(self, cluster: &Cluster) {
        self.expect(cluster, ["created acted", "first, second", "watching, done"]);
        // This waits until both twins of kopf have removed their finalizers.
        cluster.kubectl(&["delete", "pod", "-n", NAME, NAME, "--now", KUBECTL_TIMEOUT]);
        self.expect(cluster, ["created acted, deleted acted", "first, second", "watching, done"]);
        for [moved, unmoved] in &self.0 {
            let answer = if moved.program == "kr8s" { "here" } else { "forwarded" };
            assert!(cluster.requests_of(&format!("default/{}", moved.name), answer) > 0, "{}", moved.name);
            cluster.kubectl(&["delete", "pod", &moved.name, &unmoved.name, "--now", "--wait=false"]);
        }
    }

    /// Waits until each twin has printed the lines of its program. A program can repeat a line.
    #[track_caller]
    fn expect(&self, cluster: &Cluster, lines: [&str; 3]) {
        for (pair, expected) in self.0.iter().zip(lines) {
            for Twin { name, .. } in pair.iter().rev() {
                retry(&format!("{name} to print {expected:?}"), || {
                    let log = succeed(&mut cluster.crictl(&["logs", &cluster.container(name)]));
                    let mut lines: Vec<_> = log.lines().collect();
                    lines.dedup();
                    if lines.join(", ") == expected { Ok(()) } else { Err(log) }
                });
            }
        }
    }
}
