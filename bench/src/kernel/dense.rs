//! Costs that must not depend on what else the machine runs: pipes of the container runtime, and processes of
//! pods.

use std::io::PipeWriter;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_api_testnode::cgroups;
use pods_bench::client::EncodedCall;
use pods_bench::load::{self, RequestPace, RequestPlan};
use pods_bench::measure::Usage;
use pods_bench::units::Unit;

use super::{EBPF, ROUNDS};
use crate::generate::PodPlan;
use crate::launch::{PodCgroups, RunningServer, ServerProgram, SimulatedNode};
use crate::report::Figures;
use crate::setup::ExperimentSetup;

const PIPE_BYTES: usize = 1 << 20;
const SCRAPES: u64 = 50;

/// Compares the lists of two servers. One has started while root had no pipe pages left.
pub(super) fn compare_lists(
    ratios: &mut Figures,
    node: &SimulatedNode,
    setup: &ExperimentSetup,
    period: Duration,
) -> anyhow::Result<()> {
    let usual = node.start(&setup.program("usual", &["--ebpf=off"])?)?;
    let pipes = use_up_pipes()?;
    let late = node.start(&setup.program("without-pipes", &["--ebpf=off"])?)?;
    drop(pipes);
    let plan = RequestPlan::new(vec![EncodedCall::list()], RequestPace::Closed, period);
    let cost =
        |server: &RunningServer| anyhow::Ok(load::request(&server.target, &plan)?.sample()?.cpu_micros);
    for _ in 0..ROUNDS {
        ratios.add(
            "list with root's pipes used up, over one without",
            "ratio",
            Unit::Factor,
            cost(&late)? / cost(&usual)?,
        );
    }
    Ok(())
}

fn use_up_pipes() -> anyhow::Result<Vec<PipeWriter>> {
    let pages: usize = std::fs::read_to_string("/proc/sys/fs/pipe-user-pages-soft")?.trim().parse()?;
    let open = |_| {
        let (_, writer) = std::io::pipe()?;
        // This fails at the limit, unless this process has a capability that exempts it.
        let _ = rustix::pipe::fcntl_setpipe_size(&writer, PIPE_BYTES);
        Ok(writer)
    };
    (0..=pages * rustix::param::page_size() / PIPE_BYTES).map(open).collect()
}

/// Compares scrapes beside 1,000 and 10,000 processes of ten pods.
pub(super) fn compare_scrapes(ratios: &mut Figures, server: &RunningServer) -> anyhow::Result<()> {
    let pods = PodCgroups::new()?;
    let mut costs = Vec::new();
    for (added, all) in [(100, 1_000.0), (900, 10_000.0)] {
        for pod in 0..10 {
            let mut start = cgroups::command_in(&pods.create(pod, "main")?);
            start.args(["sh", "-c", &format!("for _ in $(seq {added}); do sleep 600 & done")]);
            ensure!(start.stdout(Stdio::null()).status()?.success(), "cannot start {all} processes");
        }
        ensure!(
            server.metric("pods_api_kernel_processes")? >= all,
            "the server lacks some of {all} processes"
        );
        for _ in 0..ROUNDS {
            let before = Usage::of(server.target.pid)?;
            for _ in 0..SCRAPES {
                server.scrape()?;
            }
            costs.push(Usage::of(server.target.pid)?.since(&before).micros_per(SCRAPES));
        }
    }
    for (few, many) in costs.iter().zip(&costs[ROUNDS..]) {
        ratios.add("scrape with ten times the processes", "ratio", Unit::Factor, many / few);
    }
    Ok(())
}

/// Compares the memory for a default node with that of the last release. Includes the eBPF maps.
pub(super) fn compare_memory(
    ratios: &mut Figures,
    release: &Path,
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    let memory = |program: &Path| {
        // A page fault also maps the neighbouring pages that are cached, so resident memory depends on how
        // the program got into the page cache. With a new copy of each, that is the same for both.
        let directory = tempfile::tempdir()?;
        let copy = directory.path().join("pods-api");
        std::fs::copy(program, &copy).with_context(|| format!("copying {}", program.display()))?;
        let node = setup.simulated_node(PodPlan { pods: 110, pod_bytes: 6_000 }, None)?;
        let server = node.start(&ServerProgram { name: "copy", pods_api: Some((copy, EBPF)) })?;
        setup.wait(Duration::from_secs(1))?;
        anyhow::Ok((server.memory()?.resident + super::programs::map_bytes(server.target.pid)?) as f64)
    };
    for _ in 0..ROUNDS {
        let ratio = memory(setup.pods_api()?)? / memory(release)?;
        ratios.add("memory with 110 pods, over the last release", "ratio", Unit::Factor, ratio);
    }
    Ok(())
}
