//! The experiment `agent`: what each call of an admitted agent costs the server, beside the same call of
//! root, and beside that at the kubelet or the API server.
//!
//! The agent has a default entry, so its answers have the profile `redacted`. That hides most bytes of the
//! first set of pods, and few of the second.

use anyhow::Context as _;
use pods_api_testnode::{Component, TestNode};
use pods_bench::units::Unit;

use super::agent_pod::AgentPod;
use super::go_client::{AT_API_SERVER, GoClient};
use super::single_calls::{CalledServer, SERVER, SingleCallOptions, SingleCalls, later_median};
use super::{KUBELET_SOCKET, pid, pods, server};
use crate::generate::{Filling, PodPlan};
use crate::report::{Experiment, Figures};
use crate::setup::ExperimentSetup;

const ROOT: &str = "root";
const AGENT: &str = "agent";
const MASKED: &str = "agent with a mask";
const PEER: &str = "peer";
/// What a log shipper needs.
const MASK: &str =
    "--mask=metadata.name,metadata.namespace,metadata.uid,metadata.labels,status.containerStatuses";

/// Options of `agent`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AgentOptions {
    /// Pods of the node, beside that of the agent.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    pods: u16,
    /// Where the pods have most of their bytes. Each set gets a node of its own.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "environment,annotations")]
    sets: Vec<Filling>,
    /// Starts of the server, each followed by every measurement [default: 3, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
    #[command(flatten)]
    single_calls: SingleCallOptions,
}

/// One set of pods, and what has been measured with it.
struct AgentCalls<'a> {
    calls: SingleCalls<'a>,
    node: &'a TestNode,
    /// The flags that make a client the agent: at a socket, and over TLS.
    join: &'a str,
    token: &'a str,
    set: Filling,
    figures: Figures,
}

pub(crate) fn agent(options: &AgentOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let rounds = options.rounds.unwrap_or(if setup.is_quick { 1 } else { 3 });
    let pods = usize::from(options.pods);
    let client = GoClient::build(pods + 1, setup)?;
    let mut experiment = Experiment::new("agent", format!("The calls of an agent, with {pods} pods"));
    for &set in &options.sets {
        let node = pods::start_empty_node(0, setup)?;
        let agent = AgentPod::start(&node)?;
        let entry = AgentPod::write_entry(&node)?;
        let token = AgentPod::authorize(&node)?;
        pods::create_rejected_with(&node, PodPlan { pods, pod_bytes: pods::POD_BYTES }, set, setup)?;

        let calls = SingleCalls::new(&node, &client, options.single_calls, setup)?;
        let figures =
            Figures::new(&format!("CPU of the server, for pods with their bytes in {}", set.name()));
        let mut measured = AgentCalls { calls, node: &node, join: &agent.join, token: &token, set, figures };
        for _ in 0..rounds {
            let server = measured.calls.start_server(SERVER, &[&entry])?;
            measured.measure_grpc(server.target.pid)?;
            measured.measure_kubernetes_api(server.target.pid)?;
        }
        experiment.tables.push(measured.figures);
    }
    Ok(experiment)
}

impl AgentCalls<'_> {
    fn measure_grpc(&mut self, ours: u32) -> anyhow::Result<()> {
        let socket = format!("--socket={}", server::socket(SERVER));
        let kubelet = pid(self.node, Component::Kubelet)?;
        let callers = [
            CalledServer { name: ROOT, address: &[&socket], pid: ours },
            CalledServer { name: AGENT, address: &[&socket, self.join], pid: ours },
            CalledServer { name: MASKED, address: &[&socket, self.join, MASK], pid: ours },
            CalledServer { name: PEER, address: &["--socket", KUBELET_SOCKET], pid: kubelet },
        ];
        self.single("first sync", "WatchPods", 1, &callers)?;
        self.single("list", "ListPods", 10, &callers)?;
        self.series("get", "GetPod", &callers)?;
        self.series("lookup", "Lookup", &callers[..3])?;
        // The open watch of one caller would add to the cost of the others' events. The kubelet's watch
        // does not show a changed label within a minute, so it is left out.
        let callers = &callers[..3];
        let mut micros = Vec::new();
        for caller in callers {
            let address = [caller.address, &AT_API_SERVER].concat();
            micros
                .extend(self.calls.series("event", &[CalledServer { address: &address, ..*caller }])?.micros);
        }
        self.add("change and its event", callers, &micros)
    }

    fn measure_kubernetes_api(&mut self, ours: u32) -> anyhow::Result<()> {
        let kubeconfig = format!("--kubeconfig={}/kubeconfig", server::state_directory(SERVER));
        let api_server = pid(self.node, Component::ApiServer)?;
        let callers = [
            CalledServer { name: ROOT, address: &[&kubeconfig], pid: ours },
            CalledServer { name: AGENT, address: &[&kubeconfig, self.token], pid: ours },
            CalledServer {
                name: PEER,
                address: &[AT_API_SERVER[0], AT_API_SERVER[1], self.token],
                pid: api_server,
            },
        ];
        self.single("list in protobuf over TLS", "protobuf", 10, &callers)?;
        self.single("first sync over TLS", "streaming list", 1, &callers)?;
        self.series("get over TLS", "gets", &callers)?;

        let socket = format!("--socket={}", server::kubernetes_socket(SERVER));
        let callers = [
            CalledServer { name: ROOT, address: &[&socket], pid: ours },
            CalledServer { name: AGENT, address: &[&socket, self.join], pid: ours },
            CalledServer { name: MASKED, address: &[&socket, self.join, MASK], pid: ours },
        ];
        self.series("lookup over HTTP", "lookups", &callers)
    }

    /// Measures a call for all pods, before which so many of them have changed.
    fn single(
        &mut self,
        row: &str,
        call: &str,
        changed: usize,
        callers: &[CalledServer<'_>],
    ) -> anyhow::Result<()> {
        let costs = self.calls.call(call, changed, callers, self.calls.client.pods)?;
        self.add(row, callers, &costs.iter().map(|cost| later_median(&cost.server)).collect::<Vec<_>>())
    }

    fn series(&mut self, row: &str, call: &str, callers: &[CalledServer<'_>]) -> anyhow::Result<()> {
        let micros = self.calls.series(call, callers)?.micros;
        self.add(row, callers, &micros)
    }

    fn add(&mut self, row: &str, callers: &[CalledServer<'_>], micros: &[f64]) -> anyhow::Result<()> {
        let row = format!("{row}, {}", self.set.name());
        let costs = || callers.iter().map(|caller| caller.name).zip(micros.iter().copied());
        for (name, micros) in costs() {
            self.figures.add(&row, name, Unit::Micros, micros);
        }
        let (_, agent) = costs().find(|(name, _)| *name == AGENT).context("no caller is the agent")?;
        for (other, micros) in costs().filter(|(name, _)| [ROOT, PEER].contains(name)) {
            self.figures.add(&row, &format!("agent over {other}"), Unit::Factor, agent / micros);
        }
        Ok(())
    }
}
