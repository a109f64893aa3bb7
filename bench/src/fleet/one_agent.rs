//! The experiment `moved`: measures what an agent itself pays when it moves. These are the CPU time of its
//! first sync, and the latency of requests that pods-api forwards.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::stop_child;
use pods_bench::measure::{Latency, Spread, Usage};
use pods_bench::units::Unit;

use super::control_plane::{ControlPlane, DAEMON_PODS, FleetNode};
use super::distant;
use super::node_server::NodeServer;
use crate::launch;
use crate::load::{ClientKind, TlsEndpoint};
use crate::report::{Experiment, Figures, PODS_API};
use crate::setup::ExperimentSetup;

/// The informer that the tests of pods-api use.
const INFORMER_SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../pods-api/tests/clients/kubernetes");
/// A small object. The API server needs little time for it, so forwarding has a large share.
const SETTINGS: &str = "/api/v1/namespaces/agents/configmaps/settings";
/// The pause before each get. Agents send few, so the servers are idle when one arrives.
const PAUSE: Duration = Duration::from_millis(5);
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// The columns of the two servers, in the order of their endpoints.
const SERVERS: [&str; 2] = [PODS_API, "API server"];
const RATIO: &str = "pods-api over API server";

/// Options of `moved`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct MovedOptions {
    /// Pods of the node, including those of pods-api and three agents.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(i64::from(DAEMON_PODS)..=5_000))]
    pods: u16,
    /// Starts of the informer with each server, in each round.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    syncs: u16,
    /// Gets from each server with each protocol, in each round.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..))]
    gets: u16,
    /// Size of the list from a distant API server, in MB.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=200))]
    list_size: u16,
    /// Rounds [default: 5, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
}

/// An agent that uses both servers in turn.
struct MovedAgent<'a> {
    endpoints: [&'a TlsEndpoint; 2],
    node: &'a FleetNode,
    informer: PathBuf,
    options: &'a MovedOptions,
    setup: &'a ExperimentSetup,
}

/// Starts the API server and pods-api, measures, and removes them.
pub(crate) fn moved(options: &MovedOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let rounds = options.rounds.unwrap_or(if setup.is_quick { 1 } else { 5 });
    setup.pods_api()?;
    pods_api_testnode::check_machine()?;
    setup.step("building the informer")?;
    let informer = build_informer()?;
    let mut figures = Figures::new("One agent");
    let mut add = |row: &str, micros: [f64; 2]| {
        for (server, micros) in SERVERS.into_iter().zip(micros) {
            figures.add(row, server, Unit::Micros, micros);
        }
        figures.add(row, RATIO, Unit::Factor, micros[0] / micros[1]);
    };
    super::block_on(async {
        let control_plane = ControlPlane::start(1, options.pods, setup).await?;
        let node = &control_plane.nodes[0];
        let server = NodeServer::start(&control_plane.endpoint, node, setup)?;
        let endpoints = [&server.endpoint, &control_plane.endpoint];
        let agent = MovedAgent { endpoints, node, informer, options, setup };
        for round in 1..=rounds {
            setup.step(&format!("round {round} of {rounds}"))?;
            add("CPU of client-go for a first sync", agent.first_syncs()?);
            control_plane.collect_garbage().await?;
            add("p50 of a get, HTTP/1.1 and JSON", agent.gets(ClientKind::Json).await?);
            add("p50 of a get, as client-go sends it", agent.gets(ClientKind::Go).await?);
        }
        drop(server);

        setup.step("lists from a distant API server")?;
        let token = &node.tokens.collector;
        let bytes = usize::from(options.list_size) * 1_000_000;
        let api_server = distant::prepare(&control_plane, bytes).await?;
        let server = NodeServer::start(&api_server, node, setup)?;
        let lists = async |endpoint| {
            setup.check_for_signal()?;
            control_plane.collect_garbage().await?;
            distant::lists(endpoint, token, bytes).await
        };
        for _ in 0..rounds {
            let forwarded = lists(&server.endpoint).await?;
            let direct = lists(&api_server).await?;
            add("large list, 20 ms away", [forwarded[0], direct[0]]);
            add("large streaming list, 20 ms away", [forwarded[1], direct[1]]);
        }
        Ok(())
    })?;
    let title = format!("One agent on a simulated node with {} pods", options.pods);
    Ok(Experiment { tables: vec![figures], ..Experiment::new("moved", title) })
}

impl MovedAgent<'_> {
    /// Returns the median CPU time of the informer with each server, in microseconds.
    fn first_syncs(&self) -> anyhow::Result<[f64; 2]> {
        let kubeconfig = tempfile::NamedTempFile::with_prefix("pods-bench-")?;
        let mut samples = [Vec::new(), Vec::new()];
        for _ in 0..self.options.syncs {
            self.setup.check_for_signal()?;
            for (endpoint, samples) in self.endpoints.iter().zip(&mut samples) {
                endpoint.write_kubeconfig(kubeconfig.path(), &self.node.tokens.collector)?;
                samples.push(self.first_sync(kubeconfig.path())?);
            }
        }
        Ok(samples.map(|samples| Spread::of(&samples).expect("there is at least one sample").median))
    }

    /// Runs the informer until it has all pods. Returns the CPU time of its whole process in microseconds.
    fn first_sync(&self, kubeconfig: &Path) -> anyhow::Result<f64> {
        let mut command = launch::command(&self.informer, None);
        command.args(["--node", &self.node.name, "--kubeconfig"]).arg(kubeconfig);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let pid = child.id();
        let mut output = BufReader::new(child.stdout.take().expect("it is a pipe"));
        let (sender, synced) = std::sync::mpsc::channel();
        let result = std::thread::scope(|scope| {
            scope.spawn(|| {
                let lines = (&mut output).lines().map_while(Result::ok);
                sender.send(lines.take_while(|line| line != "synced").count())
            });
            let result = synced.recv_timeout(SYNC_TIMEOUT).map(|pods| (pods, Usage::of(pid)));
            stop_child(&mut child, Duration::ZERO);
            result
        });
        let (pods, usage) =
            result.with_context(|| format!("the informer is not in sync after {SYNC_TIMEOUT:?}"))?;
        ensure!(
            pods == usize::from(self.options.pods),
            "the informer has {pods} of {} pods",
            self.options.pods
        );
        Ok(usage?.cpu_time().as_secs_f64() * 1e6)
    }

    /// Gets an object from the servers in turn, on connections that stay open. Returns the p50 of each in
    /// microseconds.
    async fn gets(&self, kind: ClientKind) -> anyhow::Result<[f64; 2]> {
        let token = &self.node.tokens.collector;
        let mut connections =
            [self.endpoints[0].connect(kind, token).await?, self.endpoints[1].connect(kind, token).await?];
        let forwarded = connections[0].get(SETTINGS).await?;
        let direct = connections[1].get(SETTINGS).await?;
        ensure!(forwarded == direct, "pods-api answers {forwarded:?}, and the API server {direct:?}");
        let mut latencies = [Latency::new(), Latency::new()];
        for _ in 0..self.options.gets {
            self.setup.check_for_signal()?;
            for (connection, latency) in connections.iter_mut().zip(&mut latencies) {
                tokio::time::sleep(PAUSE).await;
                let start = Instant::now();
                connection.get(SETTINGS).await?;
                latency.record(start.elapsed());
            }
        }
        Ok(latencies.map(|latency| latency.summary().p50 as f64 / 1e3))
    }
}

/// Builds the informer into the directory of this program, where Go finds it up to date the next time.
fn build_informer() -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?.with_file_name("pods-bench-informer");
    let mut go = Command::new("go");
    go.args(["build", "-buildvcs=false", "-o"]).arg(&program).arg(".").current_dir(INFORMER_SOURCE);
    let output = go.output().context("running go; `cargo xtask setup --for cluster` installs it")?;
    ensure!(output.status.success(), "building the informer: {}", String::from_utf8_lossy(&output.stderr));
    Ok(program)
}
