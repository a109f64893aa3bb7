//! Measures the memory of pods-api, its CPU time at rest, and that of a changed label. The first release runs on the same
//! node at the same time.

use anyhow::ensure;
use pods_api::wire::PodView;

use super::DenseNode;
use crate::cluster::{KUBELET_SOCKET, SETTLE, pods, target};
use crate::generate::PodPlan;
use crate::launch::RunningServer;
use crate::load::list_pods;
use crate::measure::{Cost, Usage};
use crate::report::{Figures, PODS_API, Unit, bytes};

const RELEASE: &str = "release";
const LABEL: &str = "bench";

/// The servers on the node, pods-api first, and what has been measured.
struct Footprint<'a, 'b> {
    servers: Vec<RunningServer>,
    kubelet: u32,
    /// The share of a CPU that each server uses at rest.
    at_rest: Vec<f64>,
    pods_bytes: usize,
    costs: Figures,
    dense: &'a mut DenseNode<'b>,
}

/// Adds pods that run no containers, and measures. Returns the costs of each server.
pub(super) fn measure(dense: &mut DenseNode<'_>, rejected: PodPlan, rounds: u16) -> anyhow::Result<Figures> {
    let setup = dense.setup;
    pods::delete_jobs(&dense.node)?;
    pods::create_rejected(&dense.node, rejected, setup)?;
    dense.pods += rejected.pods;
    dense.wait_for_last_change(dense.period / 6)?;
    setup.step("starting the servers")?;
    let release = setup.release.as_deref().map(|path| (RELEASE, path));
    let programs = [(PODS_API, setup.pods_api()?)].into_iter().chain(release);
    let servers = programs.map(|(name, program)| dense.start_server(name, program));
    let servers = servers.collect::<anyhow::Result<Vec<_>>>()?;
    let pods_bytes: usize = list_pods(&servers[0].target)?.iter().map(|pod| pod.len()).sum();
    dense.notes.push(format!("after the jobs, {} pods of {} in all", dense.pods, bytes(pods_bytes as f64)));
    // After their start, the servers list the kubelet's pods more often.
    setup.step("waiting until the servers are at rest")?;
    dense.wait(dense.period + dense.period / 6)?;
    let kubelet = target(&dense.node, KUBELET_SOCKET)?.pid;
    let mut footprint =
        Footprint { servers, kubelet, at_rest: Vec::new(), pods_bytes, costs: Figures::new("Costs"), dense };
    for round in 1..=rounds {
        setup.step(&format!("at rest, round {round} of {rounds}"))?;
        footprint.measure_rest()?;
    }
    for round in 1..=rounds {
        setup.step(&format!("changing labels, round {round} of {rounds}"))?;
        footprint.measure_changes(&round.to_string())?;
    }
    for server in &footprint.servers {
        let resident = server.memory()?.resident as f64;
        footprint.costs.add(server.name, "resident after the changes", Unit::Bytes, resident);
    }
    Ok(footprint.costs)
}

impl Footprint<'_, '_> {
    fn measure_rest(&mut self) -> anyhow::Result<()> {
        let kubelet = Usage::of(self.kubelet)?;
        let costs = self.costs_of(|| self.dense.wait(self.dense.period))?;
        let kubelet = Usage::of(self.kubelet)?.since(&kubelet).utilisation();
        self.at_rest = costs.iter().map(Cost::utilisation).collect();
        let memory = self.servers.iter().map(RunningServer::memory).collect::<anyhow::Result<Vec<_>>>()?;
        for ((server, share), memory) in self.servers.iter().zip(&self.at_rest).zip(&memory) {
            self.costs.add(server.name, "CPU at rest", Unit::Percent, share * 1e2);
            self.costs.add(server.name, "heap", Unit::Bytes, memory.heap as f64);
            self.costs.add(server.name, "resident", Unit::Bytes, memory.resident as f64);
        }
        self.costs.add("kubelet", "CPU at rest", Unit::Percent, kubelet * 1e2);
        let mut add = |row, ratio| self.dense.add_ratio(row, ratio);
        add("CPU at rest, over the kubelet", self.at_rest[0] / kubelet);
        add("heap, over the size of the pods", memory[0].heap as f64 / self.pods_bytes as f64);
        if let [ours, release] = memory[..] {
            add("resident, over the release", ours.resident as f64 / release.resident as f64);
        }
        Ok(())
    }

    /// Sets a label of every pod to a new value.
    fn measure_changes(&mut self, value: &str) -> anyhow::Result<()> {
        let costs = self.costs_of(|| {
            self.dense.node.kubectl(&[
                "label",
                "pods",
                "--all",
                "--overwrite",
                &format!("{LABEL}={value}"),
            ])?;
            self.dense.wait(SETTLE)
        })?;
        let mut micros = Vec::new();
        for ((server, cost), at_rest) in self.servers.iter().zip(costs).zip(&self.at_rest) {
            let pods = list_pods(&server.target)?;
            for pod in &pods {
                let has_label = PodView::parse(pod)?.labels.contains(&(LABEL.into(), value.into()));
                ensure!(has_label, "{} has a pod without the new label", server.name);
            }
            let extra = (cost.utilisation() - at_rest) * cost.elapsed().as_secs_f64();
            let each = extra * 1e6 / pods.len() as f64;
            self.costs.add(server.name, "CPU of a changed pod", Unit::Micros, each);
            micros.push(each);
        }
        if let [ours, release] = micros[..] {
            self.dense.add_ratio("CPU of a changed pod, over the release", ours / release);
        }
        Ok(())
    }

    /// Returns the cost of each server during `work`.
    fn costs_of(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Vec<Cost>> {
        let read = || self.servers.iter().map(|server| Usage::of(server.target.pid));
        let before = read().collect::<anyhow::Result<Vec<_>>>()?;
        work()?;
        read().zip(before).map(|(after, before)| Ok(after?.since(&before))).collect()
    }
}
