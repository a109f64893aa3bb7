//! The latency of pods-api and of the kubelet with grpc-go: of single calls, and from a change to its event.
//! For changes, an informer at the API server is the third.
//!
//! The kubelet and containerd are in a cgroup beside `kubepods`, as on a node with systemd. The control plane
//! is in a third one, with so much weight that it never waits. The client is there, too, or in an agent's
//! pod.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use pods_api_testnode::TestNode;
use pods_bench::measure::Latency;
use pods_bench::units::Unit;

use super::KUBELET_SOCKET;
use super::agent_pod::AgentPod;
use super::go_client::{AT_API_SERVER, GoCaller, GoClient};
use crate::report::{Figures, PODS_API};
use crate::setup::ExperimentSetup;

/// The condition with which the exits of the others are compared.
pub(super) const AT_REST: &str = "at rest";
const SYSTEM_SLICE: &str = "system.slice";

/// How much one measurement does.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub(super) struct Samples {
    /// The calls of each kind.
    pub(super) calls: usize,
    /// The containers to kill.
    pub(super) exits: usize,
    /// The pods to create.
    pub(super) pods: usize,
}

impl Samples {
    /// So many calls of each kind, and one exit for every 15 of them.
    pub(super) fn of_calls(calls: usize) -> Self {
        Self { calls, exits: calls / 15, pods: 0 }
    }
}

/// The client, and what it has measured.
pub(super) struct Latencies {
    caller: GoCaller,
    exit_at_rest: Option<f64>,
    figures: Figures,
}

impl Latencies {
    /// Starts the client. It ends if the kubelet restarts.
    pub(super) fn start(
        node: &TestNode,
        socket: &str,
        agent: Option<&AgentPod>,
        setup: &ExperimentSetup,
    ) -> anyhow::Result<Self> {
        let client = GoClient::build(0, setup)?;
        let cgroup = place_processes(node)?.display().to_string();
        let join = agent.map_or_else(|| format!("--join={cgroup}"), |agent| agent.join.clone());
        let flags = ["--socket", socket, "--kubelet", KUBELET_SOCKET, "--cgroup", &cgroup, &join];
        let flags = [&flags[..], &AT_API_SERVER].concat();
        let caller = client.caller(node, "latencies", &flags)?;
        Ok(Self { caller, exit_at_rest: None, figures: Figures::new("Latency with grpc-go") })
    }

    /// Adds one round to the rows of this condition.
    pub(super) fn measure(&mut self, condition: &str, samples: Samples) -> anyhow::Result<()> {
        let results: BTreeMap<String, [Option<Vec<u64>>; 3]> =
            self.caller.ask(&serde_json::to_string(&samples)?)?;
        for (kind, micros) in results {
            let [ours, kubelet, informer] = micros.map(|micros| percentiles(micros.unwrap_or_default()));
            for (name, micros) in informer {
                self.figures.add(&format!("{kind} {condition}, {name}"), "informer", Unit::Micros, micros);
            }
            for ((name, ours), (_, kubelet)) in ours.into_iter().zip(kubelet) {
                let row = format!("{kind} {condition}, {name}");
                self.figures.add(&row, PODS_API, Unit::Micros, ours);
                self.figures.add(&row, "kubelet", Unit::Micros, kubelet);
                self.figures.add(&row, "ratio", Unit::Factor, ours / kubelet);
                if (kind.as_str(), name) != ("exit", "p50") {
                    continue;
                }
                if condition == AT_REST {
                    self.exit_at_rest = Some(ours);
                } else if let Some(at_rest) = self.exit_at_rest {
                    self.figures.add(&row, "over that at rest", Unit::Factor, ours / at_rest);
                }
            }
        }
        Ok(())
    }

    /// Ends the client.
    pub(super) fn finish(self) -> Figures {
        self.figures
    }
}

/// Returns the percentiles for which there are enough samples.
fn percentiles(micros: Vec<u64>) -> Vec<(&'static str, f64)> {
    let mut latency = Latency::new();
    for sample in micros {
        latency.record(Duration::from_micros(sample));
    }
    let summary = latency.summary();
    let all = [("p50", summary.p50, 2), ("p90", summary.p90, 10), ("p99", summary.p99, 100)];
    all.iter().filter(|it| it.2 <= summary.count).map(|it| (it.0, it.1 as f64 / 1e3)).collect()
}

fn is_cgroup_v1() -> bool {
    Path::new("/sys/fs/cgroup/cpu/cpu.shares").exists()
}

/// The directory of a cgroup in the hierarchy that has the CPU controller.
fn cpu_cgroup(path: &Path) -> anyhow::Result<PathBuf> {
    let mount = if is_cgroup_v1() { "/sys/fs/cgroup/cpu" } else { "/sys/fs/cgroup" };
    Ok(Path::new(mount).join(path.strip_prefix("/")?))
}

/// Runs `work` while a process is in the cgroup of the kubelet, as that of a systemd service is.
pub(super) fn as_service(
    node: &TestNode,
    pid: u32,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let own = cpu_cgroup(&pod_cgroup(pid)?)?;
    let system = cpu_cgroup(&node.cgroup_root().join(SYSTEM_SLICE))?;
    fs::write(system.join("cgroup.procs"), pid.to_string())?;
    work()?;
    Ok(fs::write(own.join("cgroup.procs"), pid.to_string())?)
}

/// The path of the cgroup of a process in a container.
pub(crate) fn pod_cgroup(pid: u32) -> anyhow::Result<PathBuf> {
    let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    let mut paths = cgroups.lines().filter_map(|line| line.splitn(3, ':').nth(2));
    Ok(paths.find(|path| path.contains("/kubepods")).context("the process is in no pod")?.into())
}

/// Creates the two cgroups, and moves the processes there. Returns the directory of that for the client.
fn place_processes(node: &TestNode) -> anyhow::Result<PathBuf> {
    let (file, high) = if is_cgroup_v1() { ("cpu.shares", "102400") } else { ("cpu.weight", "10000") };
    let root = cpu_cgroup(&node.cgroup_root())?;
    let [system, client] = [SYSTEM_SLICE, "client"].map(|name| root.join(name));
    fs::create_dir_all(&system)?;
    fs::create_dir_all(&client)?;
    fs::write(client.join(file), high)?;
    for pid in node.processes() {
        let read = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        if !read("cgroup").contains("/kubepods") {
            let is_system = ["kubelet", "containerd"].iter().any(|name| read("comm").starts_with(name));
            let cgroup = if is_system { &system } else { &client };
            let _ = fs::write(cgroup.join("cgroup.procs"), pid.to_string()); // The process may have ended.
        }
    }
    Ok(client)
}
