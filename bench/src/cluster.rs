//! pods-api on a real Kubernetes node with many pods: its start, also in an outage, its cost at rest and with
//! clients that watch, the same loads on it and on the kubelet, and how much earlier than the kubelet it
//! shows changes.
//!
//! The node is a [`TestNode`]. Nothing else on it changes pods, so a server at rest has nothing to report.

mod agent_calls;
mod agent_pod;
mod caches;
mod dense;
mod first_sight;
mod go_client;
mod informers;
mod latencies;
mod lead;
mod metrics;
mod namespace_sync;
mod new_pods;
mod pods;
mod saturated;
mod server;
mod shipper;
mod single_calls;
mod socket_sync;
mod tracer;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::{Component, TestNode};
use pods_bench::load::{self, KUBELET_SOCKET, PODS_API_SOCKET as OUR_SOCKET, Target, Watchers};
use pods_bench::measure::{Memory, Usage};
use pods_bench::process::STEP;
use pods_bench::units::{Unit, bytes};

use crate::report::{Experiment, Figures};
use crate::setup::ExperimentSetup;
pub(crate) use agent_calls::{AgentOptions, agent};
pub(crate) use agent_pod::CHART_ENTRY;
pub(crate) use dense::{DenseOptions, dense};
use go_client::GoClient;
pub(crate) use informers::{InformerOptions, informers};
pub(crate) use latencies::pod_cgroup;
pub(crate) use namespace_sync::first_sync_of_namespaces;
pub(crate) use new_pods::{NewPodOptions, new_pods};
pub(crate) use saturated::{compare_latencies, saturate};
pub(crate) use shipper::{ShipperOptions, shipper};
use single_calls::{SingleCallOptions, SingleCalls};
pub(crate) use socket_sync::{SocketOptions, socket};

/// How long to wait after a start or after new connections, until the server is at rest.
const SETTLE: Duration = Duration::from_secs(2);
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `cluster`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ClusterOptions {
    /// Pods of the node.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    pods: u16,
    /// Clients that watch, each on a connection of its own. One caller may have at most 250 connections.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=250))]
    clients: u16,
    /// Starts of the server, each followed by every measurement [default: 3, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
    /// Seconds for which the server is observed at rest [default: 10, with --quick 3].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: Option<u64>,
    /// Pods with containers whose changes are timed [default: 40, with --quick 10].
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=100))]
    timed_pods: Option<u8>,
    #[command(flatten)]
    single_calls: SingleCallOptions,
}

/// Starts a node, measures, and removes the node.
pub(crate) fn cluster(options: &ClusterOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let (rounds, seconds, timed_pods) = if setup.is_quick { (1, 3, 10) } else { (3, 10, 40) };
    let rounds = options.rounds.unwrap_or(rounds);
    let period = Duration::from_secs(options.seconds.unwrap_or(seconds));
    let timed_pods = usize::from(options.timed_pods.unwrap_or(timed_pods));
    let pods = usize::from(options.pods);
    let clients = usize::from(options.clients);

    let mut node = pods::start_node(pods, setup)?;

    // The watches of the kubelet, the scheduler and the controllers.
    let other_watches = metrics::pod_watches(&node)?;
    let mut starts = Figures::new("Start");
    let mut rest = Figures::new("At rest");
    let mut pods_bytes = 0;
    let mut notes = Vec::new();
    for round in 1..=rounds {
        let step = |what: &str| setup.step(&format!("round {round} of {rounds}: {what}"));
        step("starting pods-api")?;
        time_start(&mut node, &mut starts, "API server available")?;
        let servers = targets(&node)?;
        for server in &servers {
            let listed = load::list_pods(server)?;
            let socket = server.socket.display();
            ensure!(listed.len() == pods, "{socket} has {} of {pods} pods", listed.len());
            if server.pid == servers[0].pid {
                pods_bytes = listed.iter().map(|pod| pod.len() as u64).sum();
            }
        }

        for clients in [0, clients] {
            let row = format!("{clients} clients");
            step(&format!("at rest, {row}"))?;
            let (resident, share) = at_rest(&servers[0], clients, period, setup)?;
            rest.add(&row, "CPU", Unit::Percent, share * 1e2);
            rest.add(&row, "resident", Unit::Bytes, resident);
            rest.add(&row, "resident over size of the pods", Unit::Factor, resident / pods_bytes as f64);
            let watches = metrics::pod_watches(&node)? - other_watches;
            rest.add(&row, "watches at the API server", Unit::Count, watches as f64);
        }
        node.stop_component(Component::PodsApi);
    }
    let client = GoClient::build(pods, setup)?;
    let single_calls = SingleCalls::new(&node, &client, options.single_calls, setup)?.of_grpc(rounds)?;

    // If one of these fails, the results above are still valid.
    let mut note = |what: &str, failure: Option<&anyhow::Error>| {
        if let Some(error) = failure {
            notes.push(format!("{what}: not measured to the end: {error:#}"));
        }
        setup.check_for_signal()
    };
    node.start_component(Component::PodsApi)?;
    let servers = targets(&node)?;
    setup.step(&format!("changes of {timed_pods} pods with containers"))?;
    let leads = lead::lead(&node, &servers, &client, timed_pods, setup);
    note("changes", leads.as_ref().err())?;
    setup.step(&format!("lookups of {timed_pods} new containers"))?;
    let sights = first_sight::first_sight(&node, &servers, &client, timed_pods, setup);
    note("new containers", sights.as_ref().err())?;
    setup.step("starts in an outage")?;
    let outage = start_in_outage(&mut node, &mut starts, rounds, setup);
    note("starts in an outage", outage.as_ref().err())?;

    let title = format!("On a Kubernetes node with {pods} pods of {} in all", bytes(pods_bytes as f64));
    let mut experiment = Experiment::new("cluster", title);
    experiment.tables = [starts, rest]
        .into_iter()
        .chain(leads.into_iter().flatten())
        .chain(sights.into_iter().flatten())
        .chain([single_calls])
        .collect();
    experiment.is_incomplete = !notes.is_empty();
    experiment.notes = notes;
    Ok(experiment)
}

/// Times a start of pods-api, until it has listed its pods.
fn time_start(node: &mut TestNode, starts: &mut Figures, row: &str) -> anyhow::Result<()> {
    let start = Instant::now();
    node.start_component(Component::PodsApi)?;
    starts.add(row, "until ready", Unit::Micros, start.elapsed().as_secs_f64() * 1e6);
    Ok(())
}

/// Stops the API server and the kubelet, and times starts of pods-api, which has the pods that it saved.
fn start_in_outage(
    node: &mut TestNode,
    starts: &mut Figures,
    rounds: u16,
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    let pods = load::list_pods(&target(node, OUR_SOCKET)?)?.len();
    for component in [Component::PodsApi, Component::Kubelet, Component::ApiServer] {
        node.stop_component(component);
    }
    for _ in 0..rounds {
        setup.check_for_signal()?;
        time_start(node, starts, "API server and kubelet stopped")?;
        let listed = load::list_pods(&target(node, OUR_SOCKET)?)?.len();
        ensure!(listed == pods, "pods-api lists {listed} of {pods} saved pods");
        node.stop_component(Component::PodsApi);
    }
    Ok(())
}

/// pods-api and the kubelet.
fn targets(node: &TestNode) -> anyhow::Result<[Target; 2]> {
    Ok([target(node, OUR_SOCKET)?, target(node, KUBELET_SOCKET)?])
}

fn target(node: &TestNode, socket: &str) -> anyhow::Result<Target> {
    Target::of_socket(&node.path(socket))
}

fn pid(node: &TestNode, component: Component) -> anyhow::Result<u32> {
    Ok(node.pid(component).with_context(|| format!("{component} does not run"))?.as_raw_pid().cast_unsigned())
}

/// Measures a server while `clients` watch it. Returns its memory, and how much of a core it used.
fn at_rest(
    server: &Target,
    clients: usize,
    period: Duration,
    setup: &ExperimentSetup,
) -> anyhow::Result<(f64, f64)> {
    let mut watchers = Watchers::open(server, clients, 1)?;
    watchers.sync(SYNC_TIMEOUT)?;
    receive(&mut watchers, SETTLE, setup)?;
    let before = Usage::of(server.pid)?;
    receive(&mut watchers, period, setup)?;
    let share = Usage::of(server.pid)?.since(&before).utilisation();
    ensure!(watchers.ended() == 0, "{} of {clients} watches have ended", watchers.ended());
    Ok((Memory::of(server.pid)?.resident as f64, share))
}

/// Answers the server's pings for a while.
fn receive(watchers: &mut Watchers, period: Duration, setup: &ExperimentSetup) -> anyhow::Result<()> {
    let end = Instant::now() + period;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        setup.check_for_signal()?;
        watchers.receive(left.min(STEP), &mut |_| {})?;
    }
    Ok(())
}
