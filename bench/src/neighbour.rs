//! Measures how a greedy or hostile caller affects the server and other callers.

mod raw;

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_bench::client::{EncodedCall, Settings};
use pods_bench::load::{self, Channels, RequestPace, RequestPlan, Target};
use pods_bench::measure::{Latency, LatencySummary};
use pods_bench::text::print;
use pods_bench::units::Unit;

use crate::generate::PodPlan;
use crate::launch::{self, RunningServer};
use crate::report::{Experiment, Figures, PODS_API};
use crate::setup::ExperimentSetup;
use raw::RawClient;

const NODE: PodPlan = PodPlan { pods: 500, pod_bytes: 6_000 };
/// Rounds, each without and then with the greedy caller.
const ROUNDS: usize = 5;
const CALLS_PER_SECOND: f64 = 1_000.0;

/// The connections of the greedy caller, and the calls on each. The calls exceed its share of watches and of
/// memory.
const CONNECTIONS: usize = 250;
const CALLS: usize = 16;
/// After these calls, the greedy caller makes a few more in each pause. They fail.
const PAUSE: Duration = Duration::from_millis(10);
const CALLS_PER_PAUSE: usize = 10;
/// The time in which the server must reject a call.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The hostile requests: more memory than a server has, and more work than it can do at once.
const UNFINISHED_REQUESTS: usize = 100;
const UNFINISHED_BYTES: u32 = 4 << 20;
const RESET_WATCHES: u32 = 2_000;
/// Pairs of PINGs on one connection. The server accepts 100 without a pause.
const PINGS: usize = 45;

/// The greedy caller. It ends on drop.
struct GreedyCaller(Child);

impl GreedyCaller {
    /// Starts the greedy caller, and waits until it has reached its limits. It runs a copy of this program,
    /// because the server identifies callers of root by their executable.
    ///
    /// The other client uses the same CPU, and must wait only for the server. So the greedy caller runs while
    /// that CPU is idle. A low priority is not enough: the other client could wait 3 ms until the kernel
    /// interrupts this one.
    fn start(server: &RunningServer) -> anyhow::Result<Self> {
        let directory = server.target.socket.parent().context("the path of the socket has no directory")?;
        let program = directory.join("neighbour");
        std::fs::copy(std::env::current_exe()?, &program).context("copying this program")?;
        let mut command = launch::command(Path::new("chrt"), None);
        command.args(["--idle", "0"]).arg(&program).arg("greedy").arg(&server.target.socket);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().context("the greedy caller has no standard output")?;
        let caller = Self(child);
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        ensure!(line == "full\n", "the greedy caller has not reached its limits");
        Ok(caller)
    }
}

impl Drop for GreedyCaller {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Uses up the share of one caller, prints `full`, and continues to call.
pub(crate) fn run_greedy_caller(socket: &Path) -> anyhow::Result<()> {
    // The client reads no answers.
    let settings = Settings { window_bytes: 0, ..Settings::default() };
    let target = Target { settings, ..Target::new(socket.to_owned(), std::process::id()) };
    let mut channels = Channels::connect(&target, CONNECTIONS)?;
    let calls = [EncodedCall::watch(), EncodedCall::list()];
    let start = Instant::now();
    let mut number = 0;
    let mut refused = 0;
    let mut is_reported = false;
    loop {
        let is_full = number >= CONNECTIONS * CALLS;
        for _ in 0..if is_full { CALLS_PER_PAUSE } else { CONNECTIONS } {
            let channel = number % CONNECTIONS;
            channels.start(channel, &calls[number / CONNECTIONS % 2], 0);
            channels.flush(channel)?;
            number += 1;
        }
        for channel in channels.wait(Some(PAUSE))? {
            channels.read(channel, &mut |_| refused += 1)?;
        }
        if is_full && refused > 0 && !is_reported {
            print("full\n");
            is_reported = true;
        }
        ensure!(
            is_reported || start.elapsed() < TIMEOUT,
            "the greedy caller has reached no limit in {TIMEOUT:?}"
        );
    }
}

/// Measures memory and latency with and without greedy and hostile callers.
pub(crate) fn neighbour(setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let program = setup.program(PODS_API, &["--caller-share=25"])?;
    let node = setup.simulated_node(NODE, None)?;
    setup.step("starting the server")?;
    let server = node.start(&program)?;
    let mut memory = Figures::new("Memory");
    let mut latencies = Figures::new("Latency");
    let mut slowdown = Figures::new("Slowdown beside a greedy caller");
    let mut add_memory = |row: &str| -> anyhow::Result<()> {
        memory.add(row, "resident", Unit::Bytes, server.memory()?.resident as f64);
        Ok(())
    };

    setup.step("memory with unfinished requests")?;
    add_memory("no requests")?;
    let unfinished = send_unfinished_requests(&server)?;
    add_memory(&format!("{UNFINISHED_REQUESTS} unfinished requests of {} MiB", UNFINISHED_BYTES >> 20))?;
    drop(unfinished);

    setup.step("PING beside watches that are reset")?;
    let (alone, beside) = measure_pings(&server)?;
    latencies.add_latency("PING", &alone);
    latencies.add_latency(&format!("PING beside {RESET_WATCHES} watches that are reset at once"), &beside);

    let duration = Duration::from_secs(if setup.is_quick { 2 } else { 5 });
    let pace = RequestPace::Open { rate: CALLS_PER_SECOND, is_poisson: false };
    let plan = RequestPlan::new(load::get_calls(&server.target)?, pace, duration);
    let plan = RequestPlan { streams: 8, warm_up: Duration::from_millis(500), ..plan };
    for round in 1..=ROUNDS {
        setup.step(&format!("GetPod, round {round} of {ROUNDS}"))?;
        let alone = measure_calls(&server, &plan)?;
        setup.step(&format!("GetPod beside a greedy caller, round {round} of {ROUNDS}"))?;
        let greedy = GreedyCaller::start(&server)?;
        let beside = measure_calls(&server, &plan)?;
        add_memory("a greedy caller")?;
        drop(greedy);
        latencies.add_latency("GetPod", &alone);
        latencies.add_latency("GetPod beside a greedy caller", &beside);
        for (column, alone, beside) in [("p50", alone.p50, beside.p50), ("p99", alone.p99, beside.p99)] {
            slowdown.add("slowdown of GetPod", column, Unit::Factor, beside as f64 / alone.max(1) as f64);
        }
    }
    let mut experiment = Experiment::new("neighbour", "Beside greedy and hostile callers".to_owned());
    experiment.tables = vec![slowdown, latencies, memory];
    Ok(experiment)
}

/// Sends large requests that do not end, each on its own connection.
fn send_unfinished_requests(server: &RunningServer) -> anyhow::Result<Vec<RawClient>> {
    let send = |_| {
        let mut client = RawClient::connect(&server.target.socket)?;
        client.send_unfinished("/podsapi.v1.Node/WhoAmI", UNFINISHED_BYTES)?;
        Ok(client)
    };
    (0..UNFINISHED_REQUESTS).map(send).collect()
}

/// Measures PINGs on an idle connection: alone, and each right after another connection has opened and reset
/// watches.
fn measure_pings(server: &RunningServer) -> anyhow::Result<(LatencySummary, LatencySummary)> {
    let mut client = RawClient::connect(&server.target.socket)?;
    client.ping()?;
    let mut alone = Latency::new();
    let mut beside = Latency::new();
    for _ in 0..PINGS {
        alone.record(client.ping()?);
        let mut hostile = RawClient::connect(&server.target.socket)?;
        hostile.ping()?;
        hostile.reset_watches(RESET_WATCHES)?;
        beside.record(client.ping()?);
    }
    Ok((alone.summary(), beside.summary()))
}

fn measure_calls(server: &RunningServer, plan: &RequestPlan) -> anyhow::Result<LatencySummary> {
    Ok(load::request(&server.target, plan)?.sample()?.latency)
}
