//! Compares the CPU time of a lookup by process over HTTP with that over gRPC, on a small and on a large node.
//!
//! Both clients have an open connection, get the whole pod, and send their next lookup when they have an answer.

use std::path::Path;

use anyhow::{Context as _, ensure};
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_bench::client::EncodedCall;
use pods_bench::load::{self, Channels, uid_of};
use pods_bench::measure::Usage;
use pods_bench::units::Unit;
use serde_json::Value;

use super::EBPF;
use super::sandbox::SandboxCgroup;
use crate::generate::PodPlan;
use crate::launch::RunningServer;
use crate::load::ApiConnection;
use crate::report::{Experiment, Figures};
use crate::setup::ExperimentSetup;

/// The number of pods of each node, and its row.
const NODES: [(usize, &str); 2] = [(100, "100 pods"), (1_000, "1,000 pods")];
const POD_BYTES: usize = 6_000;

/// Runs all measurements. Each round has a new server for each node.
pub(crate) fn lookups(setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let (rounds, calls) = if setup.is_quick { (1, 500) } else { (5, 20_000) };
    let mut figures = Figures::new("CPU of the server for a lookup by process");
    for round in 1..=rounds {
        let mut of_http = Vec::new();
        for (pods, row) in NODES {
            setup.step(&format!("round {round} of {rounds}: {row}"))?;
            let [grpc, http] = measure_node(pods, calls, setup)?;
            figures.add(row, "gRPC", Unit::Micros, grpc);
            figures.add(row, "HTTP", Unit::Micros, http);
            figures.add(row, "HTTP over gRPC", Unit::Factor, http / grpc);
            of_http.push(http);
        }
        figures.add("1,000 pods over 100", "HTTP", Unit::Factor, of_http[1] / of_http[0]);
    }
    let mut experiment = Experiment::new("lookups", "Lookups over HTTP and over gRPC".to_owned());
    experiment.tables = vec![figures];
    Ok(experiment)
}

/// Returns the microseconds for a lookup over gRPC, and for one over HTTP.
fn measure_node(pods: usize, calls: u64, setup: &ExperimentSetup) -> anyhow::Result<[f64; 2]> {
    let directory = tempfile::tempdir()?;
    let socket = directory.path().join("kubernetes.sock");
    let node = setup.simulated_node(PodPlan { pods, pod_bytes: POD_BYTES }, None)?;
    let argument = format!("--kubernetes-socket={}", socket.display());
    let server = node.start_with(&setup.program("eBPF", EBPF)?, &[&argument])?;
    let uid = uid_of(load::list_pods(&server.target)?.first().context("the server has no pods")?)?;
    let cgroup = SandboxCgroup::create(&uid)?;
    let process = cgroup.start_process()?;
    let pid = process.0.id();

    // HTTP comes first, because it waits until the process has entered its cgroup.
    let http = over_http(&server, &socket, pid, &uid, calls)?;
    let mut channels = Channels::connect(&server.target, 1)?;
    let call = EncodedCall::lookup(Key::Pid(pid.cast_signed()));
    Ok([cost(&server, calls, || channels.call(&call).map(drop))?, http])
}

fn over_http(server: &RunningServer, socket: &Path, pid: u32, uid: &str, calls: u64) -> anyhow::Result<f64> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut connection = runtime.block_on(ApiConnection::at_socket(socket))?;
    let target = format!("/lookup?pid={pid}");
    let first: Value =
        serde_json::from_slice(&runtime.block_on(connection.get(&format!("{target}&wait=30s")))?)?;
    ensure!(first["pod"]["metadata"]["uid"] == uid, "the lookup has not found the pod {uid}: {first}");
    cost(server, calls, || runtime.block_on(connection.get(&target)).map(drop))
}

/// Repeats a call, and returns the microseconds of the server for each. Further calls warm it up first.
fn cost(
    server: &RunningServer,
    calls: u64,
    mut call: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    (0..calls / 5).try_for_each(|_| call())?;
    let before = Usage::of(server.target.pid)?;
    (0..calls).try_for_each(|_| call())?;
    Ok(Usage::of(server.target.pid)?.since(&before).micros_per(calls))
}
