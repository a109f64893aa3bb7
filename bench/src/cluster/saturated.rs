//! The [`Latencies`] of an agent at pods-api and at the kubelet, at rest and while other pods use all CPUs.
//! pods-api runs in its pod, or beside the kubelet as a service does. The conditions take turns. At the end,
//! the kubelet restarts with the feature gate `EventedPLEG`, and the exits are measured again.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::ensure;
use pods_api_testnode::{TEST_IMAGE, TestNode};
use pods_bench::load::list_pods;
use pods_bench::process::STEP;
use rustix::process::{Signal, kill_process};
use serde_json::json;

use super::agent_pod::AgentPod;
use super::latencies::{AT_REST, Latencies, Samples, as_service};
use super::{KUBELET_SOCKET, OUR_SOCKET, SYNC_TIMEOUT, pods, target};
use crate::generate::PodPlan;
use crate::report::Figures;
use crate::setup::ExperimentSetup;

const SPIN: &str = "while :; do :; done";
/// The name of each condition, and what the spinning processes get.
const CONDITIONS: [(&str, Signal); 2] = [(AT_REST, Signal::STOP), ("saturated", Signal::CONT)];
/// The same with the gate.
const EVENTED_CONDITIONS: [(&str, Signal); 2] =
    [("at rest with EventedPLEG", Signal::STOP), ("saturated with EventedPLEG", Signal::CONT)];
/// The time in which a condition takes effect.
const SETTLE_TIME: Duration = Duration::from_secs(10);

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
    node: &mut TestNode,
    server: u32,
    setup: &ExperimentSetup,
) -> anyhow::Result<Figures> {
    let (rounds, calls) = if setup.is_quick { (1, 150) } else { (3, 300) };
    let samples = Samples::of_calls(calls);
    signal_spinning(node, Signal::STOP)?;
    let agent = AgentPod::start(node)?;
    let mut latencies = Latencies::start(node, OUR_SOCKET, Some(&agent), setup)?;
    let mut never_waiting = Latencies::start(node, OUR_SOCKET, None, setup)?;
    for round in 1..=rounds {
        for (condition, signal) in CONDITIONS {
            setup.step(&format!("round {round} of {rounds}: {condition}"))?;
            signal_spinning(node, signal)?;
            setup.wait(SETTLE_TIME)?;
            let pods = if condition == AT_REST { samples.exits } else { 0 };
            latencies.measure(condition, Samples { pods, ..samples })?;
        }
        // The node is still saturated.
        setup.step(&format!("round {round} of {rounds}: a client that never waits"))?;
        never_waiting.measure("of a client that never waits", Samples { calls, ..Samples::default() })?;
        setup.step(&format!("round {round} of {rounds}: as a service"))?;
        as_service(node, server, || latencies.measure("as a service", samples))?;
    }

    let mut figures = latencies.finish();
    figures.cells.extend(never_waiting.finish().cells);
    figures.cells.extend(compare_with_evented_pleg(node, &agent, rounds, samples.exits, setup)?.cells);
    Ok(figures)
}

/// Measures only exits, because the gate changes nothing else. Fails unless the kubelet gets their events.
fn compare_with_evented_pleg(
    node: &mut TestNode,
    agent: &AgentPod,
    rounds: usize,
    exits: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<Figures> {
    setup.step("restarting the kubelet with EventedPLEG")?;
    signal_spinning(node, Signal::STOP)?;
    node.enable_evented_pleg()?;
    let deadline = Instant::now() + SYNC_TIMEOUT;
    while let Err(error) = target(node, KUBELET_SOCKET).and_then(|kubelet| list_pods(&kubelet)) {
        ensure!(Instant::now() < deadline, "the kubelet does not list its pods: {error:#}");
        setup.wait(STEP)?;
    }
    // The kubelet first syncs each pod.
    setup.wait(2 * SETTLE_TIME)?;

    let mut latencies = Latencies::start(node, OUR_SOCKET, Some(agent), setup)?;
    for round in 1..=rounds {
        for (condition, signal) in EVENTED_CONDITIONS {
            setup.step(&format!("round {round} of {rounds}: {condition}"))?;
            signal_spinning(node, signal)?;
            setup.wait(SETTLE_TIME)?;
            let before = node.events_of_kubelet()?;
            latencies.measure(condition, Samples { exits, ..Samples::default() })?;
            let events = node.events_of_kubelet()?.saturating_sub(before);
            ensure!(events >= exits as u64, "the kubelet has got only {events} events for {exits} exits");
        }
    }
    Ok(latencies.finish())
}

/// Stops or continues the processes that use all CPUs.
fn signal_spinning(node: &TestNode, signal: Signal) -> anyhow::Result<()> {
    let is_spinning = |line: String| line.ends_with(&format!("{SPIN}\0"));
    for pid in node.processes() {
        if fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(is_spinning) {
            kill_process(pid, signal)?;
        }
    }
    Ok(())
}
