//! The real kubelet judges the status of generated pods.
//!
//! [`generate`] makes pods and actions from seeds, and [`player`] runs them. The [`Judge`] records the
//! watches of the kubelet and of the API server. [`check`] compares them with those of two servers, one with
//! and one without the kubelet's socket. A pod's name has its seed, so `ORACLE_SEEDS=7..8` repeats one pod,
//! although not its timing.

mod check;
mod generate;
mod judge;
mod player;
mod rest;

use std::collections::BTreeMap;
use std::ops::Range;

use pods_api_testnode::programs::VERSION_VARIABLE;
use pods_api_testnode::{Component, Options, Version};

use super::events::EventLog;
use super::second_server::SecondServer;
use super::served::ServedNode;
pub(super) use judge::Judge;

/// The most generated pods on the node at a time.
const BATCH: usize = 25;
/// Each check reads all that a node has recorded, so a new node follows after this many pods.
const NODE_PODS: u8 = 100;

#[test]
#[ignore = "cargo xtask release --scheduled runs it"]
fn many_generated_pods_have_the_kubelets_status() {
    let version =
        if std::env::var_os(VERSION_VARIABLE).is_some() { Version::Oldest } else { Version::Newest };
    let kubelet_pods_api =
        version == Version::Newest && std::env::var_os("ORACLE_WITHOUT_PODS_API").is_none();
    let options = Options { version, kubelet_pods_api, ..Options::default() };
    let seeds = pods_api_testnode::seeds("ORACLE_SEEDS", 0..500);
    let end = seeds.end;
    for first in seeds.step_by(NODE_PODS.into()) {
        let Some(mut served) = ServedNode::start(options) else { return };
        Oracle::start(&served, kubelet_pods_api)
            .run(&mut served, first..end.min(first + u64::from(NODE_PODS)));
    }
}

/// The judge of one node, and its second server.
pub(super) struct Oracle {
    judge: Judge,
    server: SecondServer,
}

impl Oracle {
    pub(super) fn start(served: &ServedNode, kubelet_pods_api: bool) -> Self {
        Self { judge: Judge::start(served, kubelet_pods_api), server: SecondServer::start(&served.node) }
    }

    /// Runs the pods of these seeds. After each batch, checks all pods that the node has had.
    pub(super) fn run(self, served: &mut ServedNode, seeds: Range<u64>) {
        let Self { mut judge, server } = self;
        let version = served.kubectl(&["get", "nodes", "--output=jsonpath={..kubeletVersion}"]);
        let minor = version.split('.').nth(1).unwrap().parse().unwrap();
        let mut descriptions = BTreeMap::new();
        for (number, batch) in Vec::from_iter(seeds).chunks(BATCH).enumerate() {
            if number > 0 {
                served.kubectl(&["delete", "pods", "--all"]);
            }
            eprintln!("{version}: seeds {} to {}", batch[0], batch[batch.len() - 1]);
            let pods: Vec<_> = batch.iter().map(|seed| generate::pod(*seed, minor)).collect();
            for pod in &pods {
                let name = format!("default/{}", pod.name);
                if pod.kills_sandbox() {
                    judge.killed_sandboxes.insert(name.clone());
                }
                descriptions.insert(name, format!("{:?} {}", pod.actions, pod.manifest));
            }

            player::play(served, &pods, |served| restart_kubelet(served, &mut judge));
            rest::wait_for(served, &pods);
            judge.look_for_problems(&our_watches(served, &server));
        }
        let describe = |name: &str| descriptions.get(name).cloned().unwrap_or_default();
        judge.assert_no_problem(&our_watches(served, &server), describe);
    }
}

fn our_watches<'a>(served: &'a ServedNode, server: &'a SecondServer) -> [(&'static str, &'a EventLog); 2] {
    [("the default server", &served.events), ("the server without the kubelet's socket", &server.events)]
}

fn restart_kubelet(served: &mut ServedNode, judge: &mut Judge) {
    served.node.restart_component(Component::Kubelet).unwrap();
    if judge.kubelet().is_some() {
        judge.watch_kubelet(served);
    }
}
