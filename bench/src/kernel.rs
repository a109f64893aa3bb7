//! Measures the CPU time that pods-api needs to identify callers, with eBPF and with procfs, the latency of
//! lookups, and the CPU time of the eBPF programs while processes start as fast as possible.

mod annotate;
mod containers;
mod dense;
mod http_lookups;
mod lookups;
mod programs;
mod sandbox;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_api_testnode::cgroups;
use pods_bench::load::{self, uid_of};
use pods_bench::measure::{Sample, Usage};
use pods_bench::units::Unit;

use crate::generate::PodPlan;
use crate::launch::RunningServer;
use crate::report::{Experiment, Figures};
use crate::setup::ExperimentSetup;
pub(crate) use http_lookups::lookups;
use lookups::look_up;
use programs::{ProgramStatistics, RunTime};
use sandbox::SandboxCgroup;

const ROUNDS: usize = 5;
const EBPF: &[&str] = &["--ebpf=require"];
const PODS: PodPlan = PodPlan { pods: 500, pod_bytes: 6_000 };

/// A place of processes, and its cgroup.
type Place<'a> = (&'static str, Option<&'a SandboxCgroup>);

/// Runs all measurements.
pub(crate) fn kernel(setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let node = setup.simulated_node(PODS, None)?;
    setup.step("starting the servers")?;
    let mut ours = node.start(&setup.program("eBPF", EBPF)?)?;
    let procfs = node.start(&setup.program("procfs", &["--ebpf=off"])?)?;
    let pods = load::list_pods(&ours.target)?;
    let uids = pods.iter().map(|pod| uid_of(pod)).collect::<anyhow::Result<Vec<_>>>()?;
    let uid = uids.first().context("the server has no pods")?;
    let cgroup = SandboxCgroup::create(uid)?;
    let places = [("on the host", None), ("in a pod", Some(&cgroup))];
    let seconds = if setup.is_quick { 0.3 } else { 1.0 };

    let mut callers = Figures::new("CPU of the server for a connection with one GetPod");
    let mut lookups = Figures::new("Lookups");
    let mut processes = Figures::new("Processes that start and end");
    let mut ratios = Figures::new("CPU compared");
    for round in 1..=ROUNDS {
        for (place, cgroup) in places {
            setup.step(&format!("callers {place}, round {round}"))?;
            let mut cost_of = |server: &RunningServer| {
                let cost = connect(server, cgroup)?.cpu_micros;
                callers.add(&format!("client {place}"), server.name, Unit::Micros, cost);
                anyhow::Ok(cost)
            };
            let ratio = cost_of(&ours)? / cost_of(&procfs)?;
            ratios.add(&format!("connection {place}, over procfs"), "ratio", Unit::Factor, ratio);
        }
        setup.step(&format!("lookups, round {round}"))?;
        look_up(&mut lookups, &mut ratios, &ours, uid, &cgroup, seconds)?;
        for place in places {
            setup.step(&format!("starting processes {}, round {round}", place.0))?;
            start_processes(&mut processes, place, &ours, seconds)?;
        }
    }
    drop(procfs);
    setup.step("watches of containers")?;
    let containers = containers::sync_containers(&mut ratios, &mut ours, &cgroup, &uids, setup)?;
    setup.step("scrapes beside many processes")?;
    dense::compare_scrapes(&mut ratios, &ours)?;
    drop(ours);
    setup.step("lists with root's pipes used up")?;
    dense::compare_lists(&mut ratios, &node, setup, Duration::from_secs_f64(seconds))?;
    if let Some(release) = &setup.release {
        setup.step("memory, beside the last release")?;
        dense::compare_memory(&mut ratios, release, setup)?;
    }
    let mut experiment = Experiment::new("kernel", "Following processes in the kernel".to_owned());
    experiment.tables = vec![callers, lookups, processes, containers, ratios];
    Ok(experiment)
}

/// Runs the command `connect` as a separate process, so that it can be in a cgroup.
fn connect(server: &RunningServer, cgroup: Option<&SandboxCgroup>) -> anyhow::Result<Sample> {
    let mut client = command_in(cgroup, &std::env::current_exe()?);
    let output = client.args(["connect", "--json", "--socket"]).arg(&server.target.socket).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "the command connect failed: {}", error.trim());
    serde_json::from_slice(&output.stdout).context("decoding the client's result")
}

/// Starts processes as fast as possible, one after the other. Adds a row with their cost.
fn start_processes(
    figures: &mut Figures,
    (place, cgroup): Place<'_>,
    server: &RunningServer,
    seconds: f64,
) -> anyhow::Result<()> {
    let statistics = ProgramStatistics::enable()?;
    let read = || anyhow::Ok((RunTime::of(server.target.pid)?, Usage::of(server.target.pid)?));
    let before = read()?;
    // Prints an empty line for each process.
    let mut starts = command_in(cgroup, Path::new("timeout"));
    let output =
        starts.arg(seconds.to_string()).args(["sh", "-c", "while /bin/true; do echo; done"]).output()?;
    let after = read()?;
    drop(statistics);
    let processes = output.stdout.len() as f64;
    ensure!(processes > 0.0, "no process was started: {}", String::from_utf8_lossy(&output.stderr));
    let programs = after.0.since(&before.0);
    let usage = after.1.since(&before.1);
    let share = programs.nanos as f64 / usage.elapsed().as_nanos() as f64;
    for (column, unit, value) in [
        ("processes a second", Unit::Count, processes / seconds),
        ("eBPF programs for each", Unit::Factor, programs.count as f64 / processes),
        ("eBPF time for each", Unit::Micros, programs.nanos as f64 / 1e3 / processes),
        ("CPU use of eBPF", Unit::Percent, share * 1e2),
        ("CPU use of the server", Unit::Percent, usage.utilisation() * 1e2),
    ] {
        figures.add(&format!("{place}, {}", server.name), column, unit, value);
    }
    Ok(())
}

/// Returns a command that runs `program` in a cgroup, if there is one.
fn command_in(cgroup: Option<&SandboxCgroup>, program: &Path) -> Command {
    let Some(cgroup) = cgroup else { return Command::new(program) };
    let mut command = cgroups::command_in(cgroup.path());
    command.arg(program);
    command
}
