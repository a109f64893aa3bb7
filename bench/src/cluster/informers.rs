//! Measures what informers cost pods-api, and what they cost the API server of the same Kubernetes node.
//!
//! [`SingleCalls`] and [`caches()`] use client-go. The many informers of this file are simulated, and get
//! JSON that pods-api has cached. They reach the API server through `kubectl proxy`. This favours the API
//! server: the CPU time of the proxy is not counted, and the proxy shares a few TLS connections among all
//! informers.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use pods_api_testnode::{Component, TestNode};
use pods_bench::measure::{Cost, Memory, Usage};
use pods_bench::units::Unit;

use super::caches::caches;
use super::go_client::GoClient;
use super::pods;
use super::single_calls::{SingleCallOptions, SingleCalls};
use crate::load::Informers;
use crate::report::{Experiment, Figures, PODS_API};
use crate::setup::ExperimentSetup;

const API_SERVER: &str = "API server";
const OUR_SOCKET: &str = "/run/pods-api/kubernetes.sock";
const PROXY_SOCKET: &str = "/run/pods-api/api-server.sock";
const PROXY_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of `informers`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InformerOptions {
    /// Pods of the node.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    pods: u16,
    /// Informers, each on a connection of its own. pods-api accepts 250 connections from one caller.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(2..=250))]
    informers: u16,
    /// Pods whose labels change, one after the other, while the informers watch.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    changes: u16,
    /// Rounds, each with both servers [default: 3, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
    /// Seconds between the last list and the measurement of the heap.
    #[arg(long, default_value_t = 60)]
    idle_seconds: u16,
    #[command(flatten)]
    single_calls: SingleCallOptions,
}

/// A server of the Kubernetes API.
struct ApiEndpoint {
    name: &'static str,
    socket: PathBuf,
    pid: u32,
}

/// `kubectl proxy` on the node. It ends on drop.
struct KubectlProxy(Child);

/// What informers cost one server.
struct InformerCosts {
    /// The initial sync of all informers.
    first_sync: Cost,
    /// The changes with one informer.
    alone: Cost,
    /// The same number of changes with all informers.
    together: Cost,
    /// Resident bytes without and with all informers.
    resident: [u64; 2],
}

/// Measures both servers in turn.
pub(crate) fn informers(options: &InformerOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let rounds = options.rounds.unwrap_or(if setup.is_quick { 1 } else { 3 });
    let pods = usize::from(options.pods);
    let informers = usize::from(options.informers);
    let mut node = pods::start_node(pods, setup)?;
    let client = GoClient::build(pods, setup)?;
    let idle = Duration::from_secs(options.idle_seconds.into());
    let single_calls =
        SingleCalls::new(&node, &client, options.single_calls, setup)?.of_kubernetes_api(rounds, idle)?;
    node.start_component(Component::PodsApi)?;
    let _proxy = KubectlProxy::start(&node)?;
    let names = node.kubectl(&["get", "pods", "--output=name"])?;
    let changed: Vec<_> = names.lines().take(usize::from(options.changes)).collect();

    let mut figures = Figures::new("Informers");
    let endpoints = [
        ApiEndpoint::new(&node, PODS_API, Component::PodsApi, OUR_SOCKET)?,
        ApiEndpoint::new(&node, API_SERVER, Component::ApiServer, PROXY_SOCKET)?,
    ];
    for round in 1..=rounds {
        let mut compared = Vec::new();
        for endpoint in &endpoints {
            setup.step(&format!("round {round} of {rounds}: {informers} informers of {}", endpoint.name))?;
            let costs = endpoint.measure(&node, informers, &changed, round)?;
            compared.push(costs.add_to(&mut figures, endpoint.name, informers, changed.len()));
        }
        let row = format!("{PODS_API} over {API_SERVER}");
        for ((column, ours), (_, theirs)) in compared[0].iter().zip(&compared[1]) {
            figures.add(&row, column, Unit::Factor, ours / theirs);
        }
    }
    let title = format!("{informers} informers on a Kubernetes node with {pods} pods");
    let mut experiment = Experiment::new("informers", title);
    experiment.tables.push(figures);
    experiment.tables.extend(single_calls);
    // These rounds take a fraction of a second.
    experiment.tables.push(caches(&mut node, &client, 3 * rounds, setup)?);
    Ok(experiment)
}

impl ApiEndpoint {
    fn new(node: &TestNode, name: &'static str, component: Component, socket: &str) -> anyhow::Result<Self> {
        Ok(Self { name, socket: node.path(socket), pid: super::pid(node, component)? })
    }

    /// Labels pods while one informer watches, and again while all do.
    fn measure(
        &self,
        node: &TestNode,
        informers: usize,
        pods: &[&str],
        round: u16,
    ) -> anyhow::Result<InformerCosts> {
        let resident = || anyhow::Ok(Memory::of(self.pid)?.resident);
        // Label values of the same length, so that the events of both servers have the same size.
        let server = if self.name == PODS_API { "a" } else { "b" };
        let before = resident()?;
        let mut one = Informers::start(&self.socket, 1)?;
        let alone = self.change(node, &mut one, pods, &format!("round-{round:03}-{server}-one"))?;
        drop(one);
        let start = Usage::of(self.pid)?;
        let mut all = Informers::start(&self.socket, informers)?;
        let first_sync = Usage::of(self.pid)?.since(&start);
        let together = self.change(node, &mut all, pods, &format!("round-{round:03}-{server}-all"))?;
        Ok(InformerCosts { first_sync, alone, together, resident: [before, resident()?] })
    }

    /// Sets the label `bench` of pods to `value`, and waits until each informer has every change. Informers
    /// recognise the changes by the value, so no pod may have had it before.
    fn change(
        &self,
        node: &TestNode,
        informers: &mut Informers,
        pods: &[&str],
        value: &str,
    ) -> anyhow::Result<Cost> {
        let start = Usage::of(self.pid)?;
        let label_pods = || {
            let label = format!("bench={value}");
            node.kubectl(&[&["label", "--overwrite"][..], pods, &[&*label]].concat())
        };
        std::thread::scope(|scope| {
            let labelling = scope.spawn(label_pods);
            let received = informers.receive(value, pods.len());
            labelling.join().expect("the thread does not panic")?;
            received
        })?;
        Ok(Usage::of(self.pid)?.since(&start))
    }
}

impl InformerCosts {
    /// Adds the row of a server. Returns the columns to compare between the servers, with their values in
    /// microseconds.
    fn add_to(
        &self,
        figures: &mut Figures,
        server: &str,
        informers: usize,
        changes: usize,
    ) -> [(&'static str, f64); 2] {
        let extra_events = (changes * (informers - 1)) as f64;
        let extra_micros = self.together.micros_per(1) - self.alone.micros_per(1);
        let sync = ("CPU of a first sync", self.first_sync.micros_per(informers as u64));
        let first = ("CPU of an event with one informer", self.alone.micros_per(changes as u64));
        let further = ("CPU of an event for each further informer", extra_micros / extra_events);
        for (column, micros) in [sync, first, further] {
            figures.add(server, column, Unit::Micros, micros);
        }
        figures.add(server, "each further informer over the first", Unit::Factor, further.1 / first.1);
        let columns = ["resident without informers", "resident with all informers"];
        for (column, resident) in columns.into_iter().zip(self.resident) {
            figures.add(server, column, Unit::Bytes, resident as f64);
        }
        [sync, further]
    }
}

impl KubectlProxy {
    fn start(node: &TestNode) -> anyhow::Result<Self> {
        let mut command = node.command("kubectl")?;
        command.args(["proxy", &format!("--unix-socket={PROXY_SOCKET}")]);
        let proxy = Self(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?);
        let socket = node.path(PROXY_SOCKET);
        let start = Instant::now();
        while !Path::exists(&socket) {
            ensure!(start.elapsed() < PROXY_TIMEOUT, "kubectl proxy does not listen after {PROXY_TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(proxy)
    }
}

impl Drop for KubectlProxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
