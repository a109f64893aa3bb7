//! Measures calls as agents make them: with the defaults of grpc-go or client-go, one at a time, while pods
//! change.
//!
//! Each round starts pods-api. Before each pair of calls some pods change, and before each call the servers
//! are idle.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_api_testnode::{Component, TestNode};
use pods_bench::load::list_pods;
use pods_bench::measure::{Cost, Spread, Usage};
use pods_bench::units::Unit;

use super::go_client::{AT_API_SERVER, CallCost, GoCaller, GoClient, output};
use super::{KUBELET_SOCKET, pid, server};
use crate::launch::RunningServer;
use crate::report::{Figures, PODS_API};
use crate::setup::ExperimentSetup;

const CHANGED_PODS: usize = 10;
const PAUSE: Duration = Duration::from_millis(250);
const KUBELET: &str = "kubelet";
pub(super) const SERVER: &str = "single-calls";

/// Options of the experiments that measure single calls.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct SingleCallOptions {
    /// Calls of each kind with a stock client in a round, after the first one.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    calls: u16,
}

/// The node, and what has been measured on it.
pub(super) struct SingleCalls<'a> {
    node: &'a TestNode,
    pub(super) client: &'a GoClient,
    calls: u16,
    names: Vec<String>,
    /// How often pods have been changed.
    changes: usize,
    figures: Figures,
    setup: &'a ExperimentSetup,
}

/// A server as the client in Go reaches it.
pub(super) struct CalledServer<'a> {
    pub(super) name: &'static str,
    pub(super) address: &'a [&'a str],
    pub(super) pid: u32,
}

/// The microseconds of CPU time for each call of one client.
#[derive(Clone, Default)]
pub(super) struct CallCosts {
    pub(super) server: Vec<f64>,
    client: Vec<f64>,
}

/// The medians for one call of a series.
pub(super) struct SeriesCosts {
    /// The CPU time of each client's server.
    pub(super) micros: Vec<f64>,
    /// The wake-ups of the first client's server.
    switches: f64,
}

impl<'a> SingleCalls<'a> {
    pub(super) fn new(
        node: &'a TestNode,
        client: &'a GoClient,
        options: SingleCallOptions,
        setup: &'a ExperimentSetup,
    ) -> anyhow::Result<Self> {
        let names = node.kubectl(&["get", "pods", "--output=name"])?.lines().map(str::to_owned).collect();
        let figures = Figures::new("CPU of single calls with stock clients");
        Ok(Self { node, client, calls: options.calls, names, changes: 0, figures, setup })
    }

    /// Compares the gRPC API with the kubelet.
    pub(super) fn of_grpc(mut self, rounds: u16) -> anyhow::Result<Figures> {
        for name in (0..rounds).flat_map(|_| [SERVER, server::COPYING]) {
            let server = self.start_server(name, &[])?;
            let socket = server::socket(name);
            let kubelet = pid(self.node, Component::Kubelet)?;
            let servers = [
                CalledServer { name: PODS_API, address: &["--socket", &socket], pid: server.target.pid },
                CalledServer { name: KUBELET, address: &["--socket", KUBELET_SOCKET], pid: kubelet },
            ];
            if name == server::COPYING {
                self.compare("copied ListPods", "ListPods", &servers)?;
                continue;
            }
            self.compare("ListPods", "ListPods", &servers)?;
            self.compare("initial sync", "WatchPods", &servers)?;
            self.compare_get_pod(&servers)?;
        }
        Ok(self.figures)
    }

    /// Compares the Kubernetes API with the API server. Also measures the heap of the last server after it
    /// was `idle`.
    pub(super) fn of_kubernetes_api(mut self, rounds: u16, idle: Duration) -> anyhow::Result<[Figures; 2]> {
        let kubeconfig = format!("{}/kubeconfig", server::state_directory(SERVER));
        let socket = server::kubernetes_socket(SERVER);
        let mut memory = Figures::new("Memory after lists");
        self.node.kubectl(&["create", "role", "get", "--verb=get", "--resource=pods"])?;
        self.node.kubectl(&[
            "create",
            "rolebinding",
            "get",
            "--role=get",
            "--serviceaccount=default:default",
        ])?;
        let token = self.node.kubectl(&["create", "token", "default"])?;
        for round in 1..=rounds {
            let server = self.start_server(SERVER, &[])?;
            let servers = [
                CalledServer {
                    name: PODS_API,
                    address: &["--kubeconfig", &kubeconfig],
                    pid: server.target.pid,
                },
                CalledServer {
                    name: "API server",
                    address: &AT_API_SERVER,
                    pid: pid(self.node, Component::ApiServer)?,
                },
            ];
            self.compare("list in protobuf", "protobuf", &servers)?;
            self.compare("list in JSON", "json", &servers)?;
            self.compare_gets(&servers, token.trim())?;
            for _ in 0..self.calls {
                self.setup.step("informers of client-go")?;
                let sync = |address| anyhow::Ok(self.client.informer(self.node, address)?.micros);
                let micros = [sync(["--socket", &socket])?, sync(AT_API_SERVER)?];
                self.add("informer's own first sync", &servers, micros);
            }
            let pods_bytes: usize = list_pods(&server.target)?.iter().map(|pod| pod.len()).sum();
            for (row, wait) in [("after the last list", Duration::ZERO)]
                .into_iter()
                .chain((round == rounds).then_some(("idle", idle)))
            {
                self.setup.step(&format!("memory, {row}"))?;
                self.setup.wait(wait)?;
                let heap = server.memory()?.heap as f64;
                memory.add(row, "heap", Unit::Bytes, heap);
                memory.add(row, "heap over size of the pods", Unit::Factor, heap / pods_bytes as f64);
            }
        }
        Ok([self.figures, memory])
    }

    /// Starts pods-api, and waits until it has read its sources.
    pub(super) fn start_server(&self, name: &'static str, flags: &[&str]) -> anyhow::Result<RunningServer> {
        let arguments = [&["--kubernetes-listen=127.0.0.1:10270"], flags].concat();
        let mut server = server::start(self.node, name, &arguments, self.setup)?;
        // A list of all pods would fill a cache.
        let probe = ["get", "pods", "--selector=no-such-label", "--socket", &server::socket(name)];
        server.wait_until(|_| output(self.node.command("pods-api")?.args(probe)))?;
        self.setup.wait(PAUSE * u32::from(self.calls))?;
        Ok(server)
    }

    /// Calls both servers in turn. Adds a row for the first call, which finds empty caches, and one for the
    /// median of the others.
    fn compare(&mut self, row: &str, call: &str, servers: &[CalledServer<'_>; 2]) -> anyhow::Result<()> {
        let costs = self.call(call, CHANGED_PODS, servers, self.client.pods)?;
        let [ours, theirs] = [&costs[0].server, &costs[1].server];
        // One call of a busy server is mostly noise. The kubelet has no cache, so its first call counts like
        // any other.
        let theirs = Spread::of(&theirs[usize::from(servers[1].name != KUBELET)..])
            .context("there was no call")?
            .median;
        self.add(&format!("first {row}"), servers, [ours[0], theirs]);
        self.add(row, servers, [later_median(ours), theirs]);
        Ok(())
    }

    fn compare_get_pod(&mut self, servers: &[CalledServer<'_>; 2]) -> anyhow::Result<()> {
        const ROW: &str = "GetPod";
        let SeriesCosts { micros, switches } = self.series(ROW, servers)?;
        self.add(ROW, servers, [micros[0], micros[1]]);
        self.figures.add(ROW, "wake-ups of pods-api", Unit::Factor, switches);
        Ok(())
    }

    /// Lets the clients take turns with series of calls, because one small call costs less than the other work
    /// of a server varies. Subtracts what a server uses during a series at another one.
    pub(super) fn series(&self, call: &str, servers: &[CalledServer<'_>]) -> anyhow::Result<SeriesCosts> {
        self.setup.step(&format!("series of calls: {call}"))?;
        let mut callers = self.start_callers(call, servers)?;
        let usage = || servers.iter().map(|server| Usage::of(server.pid)).collect::<anyhow::Result<Vec<_>>>();
        let mut busy = vec![Vec::new(); servers.len()];
        let mut idle = busy.clone();
        let mut switches = Vec::new();
        for _ in 0..=self.calls {
            for (index, (called, caller)) in servers.iter().zip(&mut callers).enumerate() {
                let before = usage()?;
                let calls = caller.call().with_context(|| format!("{call} of {}", called.name))?.pods as u64;
                let costs: Vec<_> =
                    usage()?.iter().zip(&before).map(|(now, before)| now.since(before)).collect();
                busy[index].push(costs[index].micros_per(calls));
                for other in (0..servers.len()).filter(|other| servers[*other].pid != called.pid) {
                    idle[other].push(costs[other].micros_per(calls));
                }
                if index == 0 {
                    switches.push(costs[0].context_switches as f64 / calls as f64);
                }
            }
        }
        let own = |(busy, idle): (&Vec<f64>, &Vec<f64>)| {
            later_median(busy) - if idle.is_empty() { 0.0 } else { later_median(idle) }
        };
        Ok(SeriesCosts {
            micros: busy.iter().zip(&idle).map(own).collect(),
            switches: later_median(&switches),
        })
    }

    fn start_callers(&self, call: &str, servers: &[CalledServer<'_>]) -> anyhow::Result<Vec<GoCaller>> {
        servers.iter().map(|server| self.client.caller(self.node, call, server.address)).collect()
    }

    /// Gets one pod on a new TLS connection each time. As an agent does, the client shows a token to both
    /// servers.
    fn compare_gets(&mut self, [ours, theirs]: &[CalledServer<'_>; 2], token: &str) -> anyhow::Result<()> {
        const ROW: &str = "get on a new connection";
        let name = self.names[0].trim_start_matches("pod/").to_owned();
        let addresses = [
            [ours.address, &["--name", &name]].concat(),
            [theirs.address, &["--name", &name, "--token", token]].concat(),
        ];
        let servers = [
            CalledServer { address: &addresses[0], ..*ours },
            CalledServer { address: &addresses[1], ..*theirs },
        ];
        let calls = self.call("get", CHANGED_PODS, &servers, 1)?;
        self.add(ROW, &servers, [0, 1].map(|index| later_median(&calls[index].server)));
        self.add(
            &format!("client's own {ROW}"),
            &servers,
            [0, 1].map(|index| later_median(&calls[index].client)),
        );
        Ok(())
    }

    /// Lets the clients take turns with single calls, and changes some pods before each turn. Subtracts what the
    /// server usually does otherwise in the time of a call.
    pub(super) fn call(
        &mut self,
        call: &str,
        changed_pods: usize,
        servers: &[CalledServer<'_>],
        expected_pods: usize,
    ) -> anyhow::Result<Vec<CallCosts>> {
        self.setup.step(&format!("single calls: {call}"))?;
        let mut callers = self.start_callers(call, servers)?;
        let mut costs = vec![CallCosts::default(); servers.len()];
        let mut idle = vec![Vec::new(); servers.len()];
        for _ in 0..=self.calls {
            self.change_pods(changed_pods)?;
            for (index, (server, caller)) in servers.iter().zip(&mut callers).enumerate() {
                self.setup.wait(PAUSE)?;
                let before = Usage::of(server.pid)?;
                let CallCost { pods, micros } =
                    caller.call().with_context(|| format!("{call} of {}", server.name))?;
                let cost = Usage::of(server.pid)?.since(&before);
                costs[index].server.push(cost.micros_per(1));
                costs[index].client.push(micros);
                self.setup.wait(PAUSE / 5)?;
                idle[index].push(Cost::without_load(server.pid, cost.elapsed())?.micros_per(1));
                ensure!(
                    pods == expected_pods,
                    "{call} of {} has got {pods} of {expected_pods} pods",
                    server.name
                );
            }
        }
        for (costs, idle) in costs.iter_mut().zip(&idle) {
            for sample in &mut costs.server {
                *sample -= later_median(idle);
            }
        }
        Ok(costs)
    }

    /// Changes a label of the next pods.
    fn change_pods(&mut self, count: usize) -> anyhow::Result<()> {
        self.changes += 1;
        let label = format!("change={}", self.changes);
        let pods = self.names.iter().cycle().skip(self.changes * count).take(count.min(self.names.len()));
        let arguments: Vec<_> =
            ["label", "--overwrite"].into_iter().chain(pods.map(String::as_str)).chain([&*label]).collect();
        self.node.kubectl(&arguments)?;
        Ok(())
    }

    fn add(&mut self, row: &str, servers: &[CalledServer<'_>; 2], micros: [f64; 2]) {
        for (server, micros) in servers.iter().zip(micros) {
            self.figures.add(row, server.name, Unit::Micros, micros);
        }
        self.figures.add(row, "ratio", Unit::Factor, micros[0] / micros[1]);
    }
}

/// The median of the calls after the first.
pub(super) fn later_median(micros: &[f64]) -> f64 {
    Spread::of(&micros[1..]).expect("there is a second call").median
}
