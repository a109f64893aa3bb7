//! Measures the memory of pods-api, its CPU time at rest and for a changed label, and its latencies.

use std::time::Duration;

use anyhow::ensure;
use pods_api_testnode::Component;
use pods_api_wire::PodView;
use pods_bench::load::list_pods;
use pods_bench::measure::{Cost, Memory, Usage};
use pods_bench::units::{Unit, bytes};

use super::DenseNode;
use super::runtime_calls::{self, RuntimeCalls};
use crate::cluster::latencies::{AT_REST, Latencies, Samples};
use crate::cluster::{KUBELET_SOCKET, SETTLE, pid, pods, server, target};
use crate::generate::PodPlan;
use crate::launch::RunningServer;
use crate::report::{Figures, PODS_API};

const LABEL: &str = "bench";

/// The server on the node, and what has been measured.
struct Footprint<'a, 'b> {
    server: RunningServer,
    kubelet: u32,
    /// The share of a CPU that the server uses at rest.
    at_rest: f64,
    pods_bytes: usize,
    costs: Figures,
    dense: &'a mut DenseNode<'b>,
}

/// Adds pods that run no containers, and measures. Returns the costs of the server, and the latencies.
pub(super) fn measure(
    dense: &mut DenseNode<'_>,
    rejected: PodPlan,
    rounds: u16,
) -> anyhow::Result<[Figures; 2]> {
    // No container is killed twice, because the kubelet would delay its restart.
    let setup = dense.setup;
    let samples = 15 * (dense.pods / usize::from(rounds)).clamp(1, 7);
    pods::create_rejected(&dense.node, rejected, setup)?;
    dense.pods += rejected.pods;
    dense.wait_for_last_change(dense.period / 6)?;
    setup.step("starting the server")?;
    let server = dense.start_server(PODS_API, &[])?;
    let without_events = dense.start_server("no-events", &["--runtime-events=off"])?;
    let pods_bytes: usize = list_pods(&server.target)?.iter().map(|pod| pod.len()).sum();
    dense.notes.push(format!("after the jobs, {} pods of {} in all", dense.pods, bytes(pods_bytes as f64)));
    let call_costs = runtime_calls::costs(&dense.node)?;
    // After its start, the server lists the kubelet's pods more often. It reads pods from the runtime again
    // after ten lists.
    setup.step("waiting until the server is at rest")?;
    dense.setup.wait(dense.period * if setup.is_quick { 1 } else { 10 } + dense.period / 6)?;
    let kubelet = target(&dense.node, KUBELET_SOCKET)?.pid;
    let mut footprint =
        Footprint { server, kubelet, at_rest: 0.0, pods_bytes, costs: Figures::new("Costs"), dense };
    for round in 1..=rounds {
        setup.step(&format!("at rest, round {round} of {rounds}"))?;
        footprint.measure_rest(&without_events, call_costs)?;
    }
    drop(without_events);
    let samples = Samples::of_calls(samples);
    let mut latencies = Latencies::start(&footprint.dense.node, &server::socket(PODS_API), None, setup)?;
    for round in 1..=rounds {
        setup.step(&format!("latencies, round {round} of {rounds}"))?;
        latencies.measure(AT_REST, samples)?;
    }
    let latencies = latencies.finish();
    for round in 1..=rounds {
        setup.step(&format!("changing labels, round {round} of {rounds}"))?;
        footprint.measure_changes(&round.to_string())?;
    }
    footprint.measure_memory()?;
    Ok([footprint.costs, latencies])
}

impl Footprint<'_, '_> {
    fn measure_rest(
        &mut self,
        without_events: &RunningServer,
        call_costs: [Duration; 2],
    ) -> anyhow::Result<()> {
        let calls = [RuntimeCalls::of(&self.server)?, RuntimeCalls::of(without_events)?];
        let others = [self.kubelet, pid(&self.dense.node, Component::Containerd)?, without_events.target.pid];
        let before = others.map(|pid| (pid, Usage::of(pid)));
        let cost = self.cost_of(|| self.dense.setup.wait(self.dense.period))?;
        let [kubelet, runtime, cpu_without] =
            before.map(|(pid, before)| anyhow::Ok(Usage::of(pid)?.since(&before?).utilisation()));
        let kubelet = kubelet?;
        let runtime = runtime?;
        let cpu_without = cpu_without?;
        let added = RuntimeCalls::of(&self.server)?.share_since(&calls[0], call_costs);
        let added_without = RuntimeCalls::of(without_events)?.share_since(&calls[1], call_costs);
        self.costs.add(PODS_API, "added to containerd at rest", Unit::Percent, added * 1e2);
        self.at_rest = cost.utilisation();
        let memory = self.server.memory()?;
        self.costs.add(PODS_API, "CPU at rest", Unit::Percent, self.at_rest * 1e2);
        self.costs.add("without events", "CPU at rest", Unit::Percent, cpu_without * 1e2);
        self.costs.add(PODS_API, "heap", Unit::Bytes, memory.heap as f64);
        self.costs.add(PODS_API, "resident", Unit::Bytes, memory.resident as f64);
        self.costs.add("kubelet", "CPU at rest", Unit::Percent, kubelet * 1e2);
        let mut add = |row, ratio| self.dense.add_ratio(row, ratio);
        add("CPU at rest, over the kubelet", self.at_rest / kubelet);
        add("CPU at rest without events, over the default", cpu_without / self.at_rest);
        // containerd has answered both servers.
        add(
            "containerd at rest without events, over the default",
            (runtime - added) / (runtime - added_without),
        );
        add("heap, over the size of the pods", memory.heap as f64 / self.pods_bytes as f64);
        Ok(())
    }

    /// Sets a label of every pod to a new value.
    fn measure_changes(&mut self, value: &str) -> anyhow::Result<()> {
        let cost = self.cost_of(|| {
            self.dense.node.kubectl(&[
                "label",
                "pods",
                "--all",
                "--overwrite",
                &format!("{LABEL}={value}"),
            ])?;
            self.dense.setup.wait(SETTLE)
        })?;
        let pods = list_pods(&self.server.target)?;
        for pod in &pods {
            let has_label = PodView::parse(pod)?.labels.contains(&(LABEL.into(), value.into()));
            ensure!(has_label, "the server has a pod without the new label");
        }
        let extra = (cost.utilisation() - self.at_rest) * cost.elapsed().as_secs_f64();
        self.costs.add(PODS_API, "CPU of a changed pod", Unit::Micros, extra * 1e6 / pods.len() as f64);
        Ok(())
    }

    /// The server returns free memory only every ten seconds, so an earlier look would get a random part of
    /// it.
    fn measure_memory(&mut self) -> anyhow::Result<()> {
        self.dense.setup.wait(self.dense.period)?;
        let Memory { resident, heap, peak } = self.server.memory()?;
        self.costs.add(PODS_API, "resident after the changes", Unit::Bytes, resident as f64);
        self.costs.add(PODS_API, "heap after the changes", Unit::Bytes, heap as f64);
        self.costs.add(PODS_API, "peak resident", Unit::Bytes, peak as f64);
        Ok(())
    }

    /// Returns the cost of the server during `work`.
    fn cost_of(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Cost> {
        let before = Usage::of(self.server.target.pid)?;
        work()?;
        Ok(Usage::of(self.server.target.pid)?.since(&before))
    }
}
