//! Runs short jobs at a fixed rate, and measures their cost. A job is a pod that runs for a second, and is
//! then deleted.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::Component;
use pods_bench::measure::{Usage, stored_bytes};
use pods_bench::process::STEP;
use pods_bench::units::Unit;

use super::DenseNode;
use super::saved_age::{CreatedPod, longest_unsaved};
use crate::cluster::server::state_directory;
use crate::cluster::{KUBELET_SOCKET, metrics, pid, pods, target};

const INTERVAL: Duration = Duration::from_secs(3);

/// A job is deleted so many intervals after its creation, or else when it has ended. With this margin, each
/// measurement takes the same time, so each includes the same cost at rest.
const LIFE_INTERVALS: u16 = 3;

/// containerd has a directory here for each pod sandbox.
const SANDBOXES: &str = "/run/containerd/io.containerd.grpc.v1.cri/sandboxes";
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(180);

/// What one series of jobs has cost.
pub(super) struct JobCosts {
    /// The CPU time of containerd in microseconds.
    pub(super) runtime: f64,
    /// The CPU time of the server in microseconds. 0 without a server.
    pub(super) server: f64,
    pub(super) kubelet: f64,
}

/// Runs the jobs beside the server with this name, and adds a row to the table of the jobs.
pub(super) fn measure(
    node: &mut DenseNode<'_>,
    row: &str,
    server: Option<&'static str>,
) -> anyhow::Result<JobCosts> {
    pods::delete_jobs(&node.node)?;
    // The smoke test sets a short period, and must not wait a minute for each series.
    if node.period >= INTERVAL {
        wait_for_garbage_collection(node)?;
    }
    let start = Instant::now();
    node.setup.step(&format!("{row}: at rest"))?;
    let runtime = pid(&node.node, Component::Containerd)?;
    let server = server.map(|name| node.start_server(name, &[])).transpose()?;
    // After its start, a server reads its sources more often. The wait counts from the garbage collection, so
    // that the server's start does not delay the series.
    node.setup.wait_until(start + node.period / 3 + node.period)?;

    let read_server = || {
        let pid = server.as_ref().map(|server| server.target.pid);
        pid.map(|pid| anyhow::Ok((Usage::of(pid)?, stored_bytes(pid)?))).transpose()
    };
    let lists = metrics::kubelet_lists(&node.node)?;
    let kubelet = target(&node.node, KUBELET_SOCKET)?.pid;
    let kubelet_before = Usage::of(kubelet)?;
    let runtime_before = Usage::of(runtime)?;
    let before = read_server()?;
    let state = server.as_ref().map(|server| node.node.path(state_directory(server.name)));
    let (created, pods) = mpsc::channel();
    let age = std::thread::spawn(move || state.map(|state| longest_unsaved(&state, &pods)));
    run_jobs(node, row, move |pod| {
        let _ = created.send(pod);
    })?;
    let runtime = Usage::of(runtime)?.since(&runtime_before);
    let after = read_server()?;
    let kubelet = Usage::of(kubelet)?.since(&kubelet_before).micros_per(1);
    let age = age.join().expect("the thread does not panic");
    let lists = metrics::kubelet_lists(&node.node)? - lists;

    let mut costs = JobCosts { runtime: runtime.micros_per(1), server: 0.0, kubelet };
    let mut figures = vec![
        ("duration", Unit::Micros, runtime.elapsed().as_secs_f64() * 1e6),
        ("CPU of containerd", Unit::Micros, costs.runtime),
        ("CPU of the kubelet", Unit::Micros, kubelet),
        ("lists at the kubelet", Unit::Count, lists),
    ];
    if let Some((cpu_before, stored_before)) = before
        && let Some((cpu, stored)) = after
        && let Some(age) = age
    {
        costs.server = cpu.since(&cpu_before).micros_per(1);
        figures.extend([
            ("CPU of the server", Unit::Micros, costs.server),
            ("written", Unit::Bytes, (stored - stored_before) as f64),
            ("age of the saved pods", Unit::Micros, age.as_secs_f64() * 1e6),
        ]);
    }
    for &(column, unit, value) in &figures {
        node.job_costs.add(row, column, unit, value);
    }
    let shown: Vec<_> =
        figures.iter().map(|(column, unit, value)| format!("{column} {}", unit.format(*value))).collect();
    node.setup.step(&format!("{row}: {}", shown.join(", ")))?;
    Ok(costs)
}

/// Returns right after the kubelet's next garbage collection.
///
/// Once a minute, the kubelet removes the sandboxes of deleted pods, which is a large part of a job's cost in
/// containerd. If each series begins after a garbage collection, all include about the same number of these
/// removals.
fn wait_for_garbage_collection(node: &DenseNode<'_>) -> anyhow::Result<()> {
    node.setup.step("waiting for the kubelet's garbage collection")?;
    // A garbage collection is only visible if it has something to remove.
    pods::create_job(&node.node, "garbage")?;
    delete_after_success(node, "garbage")?;
    let deadline = Instant::now() + COLLECTION_TIMEOUT;
    while node.node.path(SANDBOXES).read_dir().context("listing the sandboxes")?.count() > node.pods {
        ensure!(
            Instant::now() < deadline,
            "the kubelet has not removed unused sandboxes within {COLLECTION_TIMEOUT:?}; try fewer pods with --running"
        );
        node.setup.wait(STEP)?;
    }
    Ok(())
}

/// Creates each job, and deletes it after it has succeeded.
fn run_jobs(node: &DenseNode<'_>, row: &str, on_created: impl Fn(CreatedPod)) -> anyhow::Result<()> {
    let name = |number: u16| format!("short-job-{number:03}");
    // A short period is for a check that everything works.
    let start = Instant::now();
    let interval = INTERVAL.min(node.period);
    for step in 0..node.jobs + LIFE_INTERVALS {
        if step < node.jobs {
            node.setup.step(&format!("{row}: job {} of {}", step + 1, node.jobs))?;
            pods::create_job(&node.node, &name(step))?;
            on_created(CreatedPod { name: name(step), at: Instant::now() });
        }
        if let Some(ended) = step.checked_sub(LIFE_INTERVALS) {
            delete_after_success(node, &name(ended))?;
        }
        node.setup.wait_until(start + interval * u32::from(step + 1))?;
    }
    Ok(())
}

fn delete_after_success(node: &DenseNode<'_>, job: &str) -> anyhow::Result<()> {
    node.node.kubectl(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s", "pod", job])?;
    node.node.kubectl(&["delete", "--wait=false", "pod", job])?;
    Ok(())
}
