//! Compares a server that has `--cpu-request-file` with one that lacks it, under loads that exceed the CPU
//! request: how long the loads take, and what other pods lose.
//!
//! Both servers have the same generated pods, and cgroups with the CPU share of the chart's request. The
//! other pods are spinning processes in cgroups of their own.

use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::client::{EncodedCall, PodsMethod};
use crate::generate::PodPlan;
use crate::launch::{self, RunningServer, SimulatedNode};
use crate::load::{self, Channels, LoadOutcome, RequestPace, RequestPlan, SingleCaller};
use crate::measure::{ServerCgroups, Usage};
use crate::report::{Experiment, Figures, Unit};
use crate::setup::{ExperimentSetup, STEP};

const NODE: PodPlan = PodPlan { pods: 1_000, pod_bytes: 30_000 };
const REQUEST_MILLICORES: u32 = 50;
/// Four such pods for each CPU request 80% of the node.
const SPINNING_MILLICORES: u32 = 200;

const GETS_TIME: Duration = Duration::from_secs(1);
const FLOOD_TIME: Duration = Duration::from_secs(3);
/// The time in which the threads of an idle server take their reservations.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// The columns of the two servers.
const COLUMNS: [&str; 2] = ["without", "with the reservation"];

#[derive(Debug, Clone, Copy)]
enum Load {
    List,
    TenAgents,
    Gets,
}

#[derive(Debug, Clone, Copy)]
enum Flood {
    Calls,
    DeniedCalls,
    NewConnections,
}

/// A server, and what its clients need.
struct MeasuredServer {
    server: RunningServer,
    kubernetes_socket: PathBuf,
    gets: Vec<EncodedCall>,
}

/// The servers of [`COLUMNS`], with one driver.
struct ServerPair<'a> {
    servers: [MeasuredServer; 2],
    driver: &'static str,
    setup: &'a ExperimentSetup,
    /// After `servers`, which use the directories.
    _files: (SimulatedNode, tempfile::TempDir),
}

/// A process that uses all CPU time that it gets. It ends on drop.
struct SpinningPod {
    process: Child,
    _cgroups: ServerCgroups,
}

/// Measures each load and flood with both drivers.
pub(crate) fn reservation(setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let rounds = if setup.is_quick { 2 } else { 5 };
    let mut loads = Figures::new("Time of loads that exceed the request");
    let mut floods = Figures::new("CPU time of the other pods beside a flood");
    for driver in ["epoll", "io_uring"] {
        setup.step(&format!("starting the servers with {driver}"))?;
        let pair = ServerPair::start(driver, setup)?;
        // At rest, a time depends much on whether the client and the worker share a CPU.
        for round in 0..3 * rounds {
            pair.time_loads("at rest", round, &mut loads)?;
        }

        let cpus = std::thread::available_parallelism()?.get();
        let others = (0..4 * cpus).map(|_| SpinningPod::start()).collect::<anyhow::Result<Vec<_>>>()?;
        for round in 0..rounds {
            pair.time_loads("saturated", round, &mut loads)?;
        }
        // The rounds of both drivers count together.
        for round in 0..rounds.div_ceil(2) {
            pair.flood_beside(&others, round, &mut floods)?;
        }
    }
    let title = "With and without a reservation of the CPU request".to_owned();
    Ok(Experiment { tables: vec![loads, floods], ..Experiment::new("reservation", title) })
}

impl<'a> ServerPair<'a> {
    fn start(driver: &'static str, setup: &'a ExperimentSetup) -> anyhow::Result<Self> {
        // The kernel grants no reservation to a server that is pinned to a CPU.
        let node = SimulatedNode::new(NODE, None, None)?;
        let directory = tempfile::Builder::new().prefix("pods-bench-").tempdir()?;
        let request_file = directory.path().join("cpu-request");
        std::fs::write(&request_file, REQUEST_MILLICORES.to_string())?;
        let request_flag = format!("--cpu-request-file={}", request_file.display());

        let start = |name: &'static str, flag: Option<&str>| {
            let kubernetes_socket = directory.path().join(name);
            let socket_flag = format!("--kubernetes-socket={}", kubernetes_socket.display());
            let mut arguments = vec!["--transport", driver, &socket_flag];
            arguments.extend(flag);
            let program = setup.program(name, &["--ebpf=off", "--allow=uid=0,methods=list+get+watch"])?;
            let cgroups = ServerCgroups::with_cpu_request(REQUEST_MILLICORES)?;
            let server = node.start_in(cgroups, &program, &arguments)?;
            anyhow::Ok(MeasuredServer { gets: load::get_calls(&server.target)?, server, kubernetes_socket })
        };
        let servers = [start("plain", None)?, start("reserving", Some(&request_flag))?];

        // This fills the caches.
        for server in &servers {
            server.run(Load::TenAgents)?;
        }
        Ok(Self { servers, driver, setup, _files: (node, directory) })
    }

    /// Adds one round of each load.
    fn time_loads(&self, condition: &str, round: usize, figures: &mut Figures) -> anyhow::Result<()> {
        for (name, load) in
            [("list of 30 MB", Load::List), ("ten agents", Load::TenAgents), ("gets", Load::Gets)]
        {
            let row = format!("{name} {condition}, {}", self.driver);
            let [without, with] = self.in_turn(&row, round, |server| server.run(load))?;
            figures.add(&row, COLUMNS[0], Unit::Micros, without.0);
            figures.add(&row, COLUMNS[1], Unit::Micros, with.0);
            figures.add(&row, "ratio", Unit::Factor, with.0 / without.0);
            if let (Some(without), Some(with)) = (without.1, with.1) {
                let row = format!("slowest of the {row}");
                figures.add(&row, COLUMNS[0], Unit::Micros, without);
                figures.add(&row, COLUMNS[1], Unit::Micros, with);
            }
        }
        Ok(())
    }

    /// Adds one round of each flood.
    fn flood_beside(
        &self,
        others: &[SpinningPod],
        round: usize,
        figures: &mut Figures,
    ) -> anyhow::Result<()> {
        let floods = [
            ("calls", Flood::Calls),
            ("denied calls", Flood::DeniedCalls),
            ("new connections", Flood::NewConnections),
        ];
        for (row, flood) in floods {
            let [without, with] = self.in_turn(row, round, |server| {
                let start = Instant::now();
                let before = others.iter().map(SpinningPod::usage).collect::<anyhow::Result<Vec<_>>>()?;
                server.flood(flood)?;
                let mut micros = 0.0;
                for (pod, before) in others.iter().zip(&before) {
                    micros += pod.usage()?.since(before).micros_per(1);
                }
                Ok(100.0 * micros / start.elapsed().as_micros() as f64)
            })?;
            figures.add(row, COLUMNS[0], Unit::Percent, without);
            figures.add(row, COLUMNS[1], Unit::Percent, with);
            figures.add(row, "lost", Unit::Percent, without - with);
        }
        Ok(())
    }

    /// Measures both servers, in an order that changes with each round. Each measurement begins while the
    /// threads of the second server have their reservations, so it includes their switch.
    fn in_turn<T>(
        &self,
        step: &str,
        round: usize,
        measure: impl Fn(&MeasuredServer) -> anyhow::Result<T>,
    ) -> anyhow::Result<[T; 2]> {
        self.setup.step(&format!("round {}: {step}", round + 1))?;
        let reserving = &self.servers[1].server;
        let deadline = Instant::now() + RETURN_TIMEOUT;
        while !has_reserved_threads(reserving.target.pid)? {
            ensure!(Instant::now() < deadline, "the server takes no reservation{}", reserving.log_tail());
            self.setup.wait(STEP)?;
        }

        // The first load after a rest is slower, so each follows one.
        let after_rest = |index: usize| self.setup.wait(STEP).and_then(|()| measure(&self.servers[index]));
        let mut results = [after_rest(round % 2)?, after_rest(1 - round % 2)?];
        results.rotate_left(round % 2);
        Ok(results)
    }
}

impl MeasuredServer {
    /// Returns the microseconds of a load. For gets, returns those of the mean and of the slowest one.
    fn run(&self, load: Load) -> anyhow::Result<(f64, Option<f64>)> {
        let target = &self.server.target;
        let start = Instant::now();
        match load {
            Load::List => drop(Channels::connect(target, 1)?.call(&EncodedCall::list())?),
            Load::TenAgents => load::start_ten_agents(target, &self.kubernetes_socket, NODE.pods)?,
            Load::Gets => {
                let sample = self.call_at_full_rate(self.gets.clone(), GETS_TIME)?.sample()?;
                return Ok((1e6 / sample.per_second, Some(sample.latency.max as f64 / 1e3)));
            }
        }
        Ok((start.elapsed().as_secs_f64() * 1e6, None))
    }

    fn flood(&self, flood: Flood) -> anyhow::Result<()> {
        match flood {
            Flood::Calls => drop(self.call_at_full_rate(self.gets.clone(), FLOOD_TIME)?.sample()?),
            Flood::DeniedCalls => {
                let lookup = EncodedCall { method: PodsMethod::Lookup, ..self.gets[0].clone() };
                let outcome = self.call_at_full_rate(vec![lookup], FLOOD_TIME)?;
                ensure!(outcome.answered == 0 && !outcome.failed.is_empty(), "the calls are not denied");
            }
            Flood::NewConnections => {
                let mut caller = SingleCaller::new(&self.server.target, self.gets.clone(), true)?;
                let mut outcome = LoadOutcome::start(&self.server.target)?;
                let start = Instant::now();
                while start.elapsed() < FLOOD_TIME {
                    caller.call(&mut outcome)?;
                }
                outcome.finish()?.sample()?;
            }
        }
        Ok(())
    }

    fn call_at_full_rate(&self, calls: Vec<EncodedCall>, duration: Duration) -> anyhow::Result<LoadOutcome> {
        let plan = RequestPlan::new(calls, RequestPace::Closed, duration);
        load::request(&self.server.target, &RequestPlan { streams: 16, warm_up: Duration::ZERO, ..plan })
    }
}

impl SpinningPod {
    fn start() -> anyhow::Result<Self> {
        let cgroups = ServerCgroups::with_cpu_request(SPINNING_MILLICORES)?;
        let process = launch::command(Path::new("sh"), None).args(["-c", "while :; do :; done"]).spawn()?;
        let added = cgroups.add(process.id());
        let pod = Self { process, _cgroups: cgroups };
        added.map(|()| pod)
    }

    fn usage(&self) -> anyhow::Result<Usage> {
        Usage::of(self.process.id())
    }
}

impl Drop for SpinningPod {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Whether the workers, the store and the thread `http` of a server have the policy `SCHED_DEADLINE`.
pub(crate) fn has_reserved_threads(pid: u32) -> anyhow::Result<bool> {
    const SCHED_DEADLINE: u32 = 6;
    for thread in procfs::process::Process::new(pid.cast_signed())?.tasks()? {
        let stat = thread?.stat()?;
        let should_run_first = ["pods-io-", "store", "http"].iter().any(|name| stat.comm.starts_with(name));
        if should_run_first && stat.policy != Some(SCHED_DEADLINE) {
            return Ok(false);
        }
    }
    Ok(true)
}
