//! The experiment `fleet`: measures the API server while pods change, with the agents of all nodes there,
//! with the same agents moved to pods-api, and without any.

use std::time::{Duration, Instant};

use anyhow::ensure;
use pods_bench::measure::{Usage, written_bytes};
use serde_json::json;

use super::agents::Agents;
use super::changes::PodChanges;
use super::control_plane::{ControlPlane, DAEMON_PODS, FleetNode};
use super::figures::{self, ApiServerLoad, FleetRound};
use super::node_server::NodeServer;
use crate::load::ClientKind;
use crate::report::Experiment;
use crate::setup::ExperimentSetup;

const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const CHANGES_PER_SECOND: u32 = 10;
/// The changes before each measurement, during which the API server finishes the start of the watches.
const WARM_UP_CHANGES: u32 = 10;

/// Options of `fleet`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FleetOptions {
    /// Simulated nodes.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=200))]
    nodes: u16,
    /// Pods of each node, including those of pods-api and three agents.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u16).range(i64::from(DAEMON_PODS) + 1..=250))]
    pods: u16,
    /// Seconds of each of the five runs of a round [default: 10, with --quick 5].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: Option<u32>,
    /// Rounds [default: 5, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
}

/// Changes pods, and measures the API server meanwhile.
struct FleetRuns<'a> {
    control_plane: &'a ControlPlane,
    setup: &'a ExperimentSetup,
    /// The changes of each run.
    changes: u32,
    /// The changes so far.
    sequence: usize,
}

/// Starts the API server, measures, and removes it.
pub(crate) fn fleet(options: &FleetOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let (rounds, seconds) = if setup.is_quick { (1, 5) } else { (5, 10) };
    let rounds = options.rounds.unwrap_or(rounds);
    let seconds = options.seconds.unwrap_or(seconds);
    let FleetOptions { nodes, pods, .. } = *options;
    setup.pods_api()?;
    let measured = super::block_on(async {
        let control_plane = &ControlPlane::start(nodes, pods, setup).await?;
        let mut runs = FleetRuns { control_plane, setup, changes: seconds * CHANGES_PER_SECOND, sequence: 0 };
        let mut measured = Vec::new();
        for round in 1..=rounds {
            measured.push(runs.round(&format!("round {round} of {rounds}")).await?);
        }
        Ok(measured)
    })?;
    let title = format!(
        "{nodes} simulated nodes with {pods} pods each, and {CHANGES_PER_SECOND} changes a second in all"
    );
    Ok(Experiment { tables: figures::tables(&measured, nodes), ..Experiment::new("fleet", title) })
}

impl FleetRuns<'_> {
    async fn round(&mut self, name: &str) -> anyhow::Result<FleetRound> {
        let Self { control_plane, setup, .. } = *self;
        let ControlPlane { endpoint, nodes, .. } = control_plane;
        let step = |what: &str| setup.step(&format!("{name}: {what}"));

        step("moved")?;
        let (moved, reviews_per_node) = self.run_moved().await?;

        step("in pass-through")?;
        let binding = json!({
            "metadata": {"name": "read-logs"}, "roleRef": {"kind": "ClusterRole", "name": "read-logs"},
            "subjects": [{"kind": "Group", "name": "system:serviceaccounts:agents"}],
        });
        control_plane.administrator().await?.create(BINDINGS, &binding).await?;
        let (pass_through, _) = self.run_moved().await?;
        control_plane.administrator().await?.delete(&format!("{BINDINGS}/read-logs")).await?;

        step("without watches")?;
        let mut agents = Agents::default();
        let without_watches = self.run(&mut agents, 0).await?;

        step("not moved, without Fluentd")?;
        for node in nodes {
            agents.add_vector(endpoint, node).await?;
            agents.add_collector(endpoint, node).await?;
        }
        let without_fluentd = self.run(&mut agents, 2).await?;

        step("not moved")?;
        for node in nodes {
            agents.add_fluentd(endpoint, node).await?;
        }
        let not_moved = self.run(&mut agents, 2 + nodes.len() as u64).await?;
        agents.close().await;

        step("access reviews")?;
        let review = self.review().await?;
        let health_check = self.health_check().await?;
        Ok(FleetRound {
            without_watches,
            without_fluentd,
            not_moved,
            moved,
            pass_through,
            review,
            health_check,
            reviews_per_node,
        })
    }

    /// Starts pods-api and the agents on each node. Returns the load of a second, and the reviews of a node.
    async fn run_moved(&mut self) -> anyhow::Result<(ApiServerLoad, f64)> {
        let ControlPlane { endpoint, nodes, .. } = self.control_plane;
        let setup = self.setup;
        let servers = nodes.iter().map(|node| NodeServer::start(endpoint, node, setup));
        let servers = servers.collect::<anyhow::Result<Vec<_>>>()?;
        let mut agents = Agents::default();
        for (node, server) in nodes.iter().zip(&servers) {
            agents.add_fluentd(&server.endpoint, node).await?;
            agents.add_vector(&server.endpoint, node).await?;
            agents.add_collector(&server.endpoint, node).await?;
        }
        // The server repeats one review for each open watch.
        let reviews_per_node = agents.len() as f64 / nodes.len() as f64;
        let moved = self.run(&mut agents, 3).await?;
        agents.close().await;
        Ok((moved, reviews_per_node))
    }

    /// Returns the mean cost of the health check that pods-api sends on a connection with forwarded watches.
    async fn health_check(&self) -> anyhow::Result<ApiServerLoad> {
        let ControlPlane { endpoint, nodes, pid, .. } = self.control_plane;
        let mut api = endpoint.connect(ClientKind::Go, &nodes[0].tokens.collector).await?;
        let load = measure(*pid, async {
            for _ in nodes {
                api.get("/readyz").await?;
            }
            Ok(())
        });
        Ok(load.await? * (1.0 / nodes.len() as f64))
    }

    /// Returns the load of a second. `receivers` is the number of watches that must get each change.
    async fn run(&mut self, agents: &mut Agents, receivers: u64) -> anyhow::Result<ApiServerLoad> {
        let mut pods = PodChanges::connect().await?;
        self.control_plane.collect_garbage().await?;
        self.change_pods(&mut pods, WARM_UP_CHANGES).await?;
        agents.receive(u64::from(WARM_UP_CHANGES) * receivers).await?;
        let changes = self.changes;
        let load = measure(self.control_plane.pid, async {
            self.change_pods(&mut pods, changes).await?;
            agents.receive(u64::from(changes) * receivers).await
        });
        Ok(load.await? * (f64::from(CHANGES_PER_SECOND) / f64::from(changes)))
    }

    /// Changes the status of one pod after the other, each on the next node.
    async fn change_pods(&mut self, pods: &mut PodChanges, changes: u32) -> anyhow::Result<()> {
        let nodes = &self.control_plane.nodes;
        let start = Instant::now();
        for change in 1..=changes {
            self.setup.check_for_signal()?;
            self.sequence += 1;
            let names = &nodes[self.sequence % nodes.len()].pods;
            pods.change(&names[self.sequence / nodes.len() % names.len()], self.sequence).await?;
            tokio::time::sleep_until(
                (start + Duration::from_secs(change.into()) / CHANGES_PER_SECOND).into(),
            )
            .await;
        }
        Ok(())
    }

    /// Returns the mean cost of an access review. As in pods-api, those of one agent follow each other on a
    /// new connection, with a token that the API server has not verified in the last seconds.
    async fn review(&self) -> anyhow::Result<ApiServerLoad> {
        let ControlPlane { endpoint, nodes, pid, .. } = self.control_plane;
        let agents = nodes.iter().flat_map(|FleetNode { tokens, .. }| {
            [
                (&tokens.fluentd, &["pods", "namespaces"][..]),
                (&tokens.vector, &["pods", "nodes", "namespaces"]),
                (&tokens.collector, &["pods", "namespaces"]),
            ]
        });
        let reviews: usize = agents.clone().map(|(_, resources)| resources.len()).sum();
        self.control_plane.collect_garbage().await?;
        let load = measure(*pid, async {
            for (token, resources) in agents {
                let mut api = endpoint.connect(ClientKind::Go, token).await?;
                for resource in resources {
                    let review =
                        json!({"spec": {"resourceAttributes": {"verb": "watch", "resource": resource}}});
                    let answer =
                        api.create("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review).await?;
                    ensure!(
                        answer["status"]["allowed"] == true,
                        "an agent may not watch {resource}: {answer}"
                    );
                }
            }
            Ok(())
        });
        Ok(load.await? * (1.0 / reviews as f64))
    }
}

/// Returns what a process spends while `work` runs.
async fn measure(pid: u32, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<ApiServerLoad> {
    let usage = Usage::of(pid)?;
    let written = written_bytes(pid)?;
    work.await?;
    let cpu_seconds = Usage::of(pid)?.since(&usage).cpu_nanos as f64 / 1e9;
    Ok(ApiServerLoad { cpu_seconds, sent_bytes: (written_bytes(pid)? - written) as f64 })
}
