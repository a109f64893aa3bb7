//! pods-api on a real Kubernetes node.
//!
//! A node takes seconds to start. So each test runs many steps on one node, and its assertions name the step
//! that failed. The nodes of other tests run at the same time, and their processes and cgroups are visible.

mod accounts;
mod admission;
mod agent;
mod agent_tokens;
mod calls;
mod daemonset;
mod deployed;
mod differential;
mod entries;
mod evented_pleg;
mod events;
mod failover;
mod follower;
mod helm;
mod injection;
mod kubelet;
mod kubernetes_api;
mod libraries;
mod lifecycle;
mod metadata;
mod moved;
mod neighbours;
mod node;
mod oracle;
mod outages;
mod platforms;
mod printed;
mod reboots;
mod registry;
mod released_agents;
mod restarts;
mod seccomp;
mod second_server;
mod served;
mod shipper;
mod starts;
mod streams;
mod surge;
mod tracer;
mod updates;
mod upgrade;

use pods_api_testnode::{NodeError, Options, Runtime, TestNode};

use crate::harness::cannot_run;

/// The manifest of a static pod.
const PROXY: &str = "
apiVersion: v1
kind: Pod
metadata: {name: proxy, namespace: kube-system}
spec:
  containers: [{name: proxy, image: localhost/test:1, volumeMounts: [{name: modules, mountPath: /lib/modules}]}]
  volumes: [{name: modules, hostPath: {path: /lib/modules, type: DirectoryOrCreate}}]
";

/// Starts a node. Returns `None` if this machine cannot run one.
#[track_caller]
/// The runtime of the node. `cargo xtask test --runtimes all` repeats some tests with CRI-O.
fn runtime() -> Runtime {
    if std::env::var_os("PODS_API_TEST_CRIO").is_some() { Runtime::Crio } else { Runtime::Containerd }
}

fn start(options: Options) -> Option<TestNode> {
    match TestNode::start_with(options) {
        Ok(node) => Some(node),
        Err(
            error @ (NodeError::Missing { .. }
            | NodeError::OldestMissing
            | NodeError::NotRoot
            | NodeError::OtherPods { .. }),
        ) => {
            cannot_run(&error.to_string());
            None
        }
        Err(error) => panic!("{error}"),
    }
}
