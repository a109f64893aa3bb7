//! The [`Latencies`] of pods-api and of the kubelet, at rest and while other pods use all CPUs. pods-api runs
//! in its pod, or beside the kubelet as a service does. The conditions take turns.

use std::fs;
use std::time::Duration;

use pods_api_testnode::{TEST_IMAGE, TestNode};
use rustix::process::{Signal, kill_process};
use serde_json::json;

use super::latencies::{AT_REST, Latencies, as_service};
use super::{OUR_SOCKET, pods};
use crate::generate::PodPlan;
use crate::report::Figures;
use crate::setup::ExperimentSetup;

const SPIN: &str = "while :; do :; done";
/// The name of each condition, what the spinning processes get, and the CPU request of pods-api.
const CONDITIONS: [(&str, Signal, &str); 3] =
    [(AT_REST, Signal::STOP, "50m"), ("with 250m", Signal::CONT, "250m"), ("saturated", Signal::CONT, "50m")];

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

/// `server` is the process of pods-api.
pub(crate) fn compare_latencies(
    node: &TestNode,
    server: u32,
    setup: &ExperimentSetup,
) -> anyhow::Result<Figures> {
    let (rounds, samples) = if setup.is_quick { (1, 150) } else { (3, 300) };
    let mut latencies = Latencies::start(node, OUR_SOCKET, samples, setup)?;
    for round in 1..=rounds {
        for (condition, signal, request) in CONDITIONS {
            setup.step(&format!("round {round} of {rounds}: {condition}"))?;
            resize_server(node, request)?;
            let is_spinning = |line: String| line.ends_with(&format!("{SPIN}\0"));
            let mut spinning = node.processes();
            spinning.retain(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(is_spinning));
            for pid in spinning {
                kill_process(pid, signal)?;
            }
            setup.wait(Duration::from_secs(10))?;
            latencies.measure(condition)?;
        }
        // The node is still saturated.
        setup.step(&format!("round {round} of {rounds}: as a service"))?;
        as_service(node, server, || latencies.measure("as a service"))?;
    }
    Ok(latencies.finish())
}

fn resize_server(node: &TestNode, request: &str) -> anyhow::Result<()> {
    let kubectl = |arguments: &[&str]| node.kubectl(&[arguments, &["--namespace=kube-system"]].concat());
    let pod = kubectl(&["get", "pods", "--selector=app.kubernetes.io/name=pods-api", "--output=name"])?;
    let spec = json!({"containers": [{"name": "pods-api", "resources": {"requests": {"cpu": request}}}]});
    kubectl(&["patch", pod.trim(), "--subresource=resize", "--patch", &json!({"spec": spec}).to_string()])?;
    let resized = format!("--for=jsonpath={{.status.containerStatuses[0].resources.requests.cpu}}={request}");
    kubectl(&["wait", pod.trim(), &resized, "--timeout=120s"])?;
    Ok(())
}
