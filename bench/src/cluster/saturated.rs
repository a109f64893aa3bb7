//! The latency of pods-api in its pod and of the kubelet, at rest and while other pods use all CPUs.
//!
//! The kubelet and containerd are in a cgroup beside `kubepods`, as on a node with systemd. The client and the control plane are
//! in a third one, with so much weight that they never wait. The conditions take turns.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pods_api_testnode::{TEST_IMAGE, TestNode};
use rustix::process::{Signal, kill_process};
use serde_json::json;

use super::go_client::GoClient;
use super::{KUBELET_SOCKET, OUR_SOCKET, pods};
use crate::generate::PodPlan;
use crate::measure::Latency;
use crate::report::{Figures, PODS_API, Unit};
use crate::setup::ExperimentSetup;

const SPIN: &str = "while :; do :; done";
/// The name of each condition, what the spinning processes get, and the CPU request of pods-api.
const CONDITIONS: [(&str, Signal, &str); 3] = [
    ("at rest", Signal::STOP, "50m"),
    ("with 250m", Signal::CONT, "250m"),
    ("saturated", Signal::CONT, "50m"),
];

/// Fills a node that has the chart with pods, of which some use all CPUs.
pub(crate) fn saturate(node: &TestNode, setup: &ExperimentSetup) -> anyhow::Result<()> {
    pods::create_rejected(node, PodPlan { pods: 200, pod_bytes: 7_400 }, setup)?;
    pods::create_running(node, 0..65, |_| {}, setup)?;
    for number in 0..4 * std::thread::available_parallelism()?.get() {
        let mut container = json!({"name": "a", "image": TEST_IMAGE, "command": ["sh", "-c", SPIN]});
        container["resources"] = json!({"requests": {"cpu": "200m"}});
        let overrides = format!("--overrides={}", json!({"spec": {"containers": [container]}}));
        node.kubectl(&["run", &format!("busy-{number}"), "--image", TEST_IMAGE, &overrides])?;
    }
    node.kubectl(&["wait", "--for=condition=Ready", "--timeout=120s", "pods", "--selector=run"])?;
    Ok(())
}

pub(crate) fn compare_latencies(node: &TestNode, setup: &ExperimentSetup) -> anyhow::Result<Figures> {
    let (rounds, samples) = if setup.is_quick { (1, "150") } else { (3, "300") };
    let client = GoClient::build(0, setup)?;
    let cgroup = place_processes(node)?.display().to_string();
    let flags = ["--socket", OUR_SOCKET, "--kubelet", KUBELET_SOCKET, "--samples", samples, "--cgroup"];
    let mut caller = client.caller(node, "latencies", &[&flags[..], &[&cgroup]].concat())?;
    let mut figures = Figures::new("Latency with grpc-go");
    for round in 1..=rounds {
        let mut exit_at_rest = None;
        for (condition, signal, request) in CONDITIONS {
            setup.step(&format!("round {round} of {rounds}: {condition}"))?;
            resize_server(node, request)?;
            let is_spinning = |line: String| line.ends_with(&format!("{SPIN}\0"));
            let mut spinning = node.processes();
            spinning.retain(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(is_spinning));
            spinning.into_iter().try_for_each(|pid| kill_process(pid, signal))?;
            setup.wait(Duration::from_secs(10))?;
            for (kind, micros) in caller.next_result::<BTreeMap<String, [Vec<u64>; 2]>>()? {
                let [ours, kubelet] = micros.map(percentiles);
                for ((name, ours), (_, kubelet)) in ours.into_iter().zip(kubelet) {
                    let row = format!("{kind} {condition}, {name}");
                    figures.add(&row, PODS_API, Unit::Micros, ours);
                    figures.add(&row, "kubelet", Unit::Micros, kubelet);
                    figures.add(&row, "ratio", Unit::Factor, ours / kubelet);
                    if (kind.as_str(), name) == ("exit", "p50") {
                        let at_rest = *exit_at_rest.get_or_insert(ours);
                        figures.add(&row, "over that at rest", Unit::Factor, ours / at_rest);
                    }
                }
            }
        }
    }
    Ok(figures)
}

/// Returns the percentiles for which there are enough samples.
fn percentiles(micros: Vec<u64>) -> Vec<(&'static str, f64)> {
    let mut latency = Latency::new();
    micros.into_iter().for_each(|micros| latency.record(Duration::from_micros(micros)));
    let summary = latency.summary();
    let all = [("p50", summary.p50, 2), ("p90", summary.p90, 10), ("p99", summary.p99, 100)];
    all.iter().filter(|it| it.2 <= summary.count).map(|it| (it.0, it.1 as f64 / 1e3)).collect()
}

/// Creates the two cgroups, and moves the processes there. Returns the directory of that for the client.
fn place_processes(node: &TestNode) -> anyhow::Result<PathBuf> {
    let is_v1 = Path::new("/sys/fs/cgroup/cpu/cpu.shares").exists();
    let (mount, file, high) =
        if is_v1 { ("cpu", "cpu.shares", "102400") } else { ("", "cpu.weight", "10000") };
    let root = Path::new("/sys/fs/cgroup").join(mount).join(node.cgroup_root().strip_prefix("/")?);
    let [system, client] = ["system.slice", "client"].map(|name| root.join(name));
    [&system, &client].into_iter().try_for_each(fs::create_dir)?;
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

fn resize_server(node: &TestNode, request: &str) -> anyhow::Result<()> {
    let kubectl = |arguments: &[&str]| node.kubectl(&[arguments, &["--namespace=kube-system"]].concat());
    let pod = kubectl(&["get", "pods", "--selector=app.kubernetes.io/name=pods-api", "--output=name"])?;
    let spec = json!({"containers": [{"name": "pods-api", "resources": {"requests": {"cpu": request}}}]});
    kubectl(&["patch", pod.trim(), "--subresource=resize", "--patch", &json!({"spec": spec}).to_string()])?;
    let resized = format!("--for=jsonpath={{.status.containerStatuses[0].resources.requests.cpu}}={request}");
    Ok(kubectl(&["wait", pod.trim(), &resized, "--timeout=120s"]).map(drop)?)
}
