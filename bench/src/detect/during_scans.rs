//! Kills containers while the server scans 10,000 cgroups.

use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_bench::client::EncodedCall;
use pods_bench::load::{Channels, Target};
use pods_bench::measure::Usage;
use pods_bench::units::Unit;

use super::container_killer::ContainerKiller;
use super::node::Node;
use crate::launch::PodCgroups;
use crate::report::Figures;
use crate::setup::ExperimentSetup;

const KILLS: u32 = 10;
/// The server reads the runtime for so long after it has found a cgroup of an unknown pod.
const SETTLE: Duration = Duration::from_secs(12);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Each kill comes at a later point of its scan. The time of a scan is the CPU time of the thread that runs
/// it.
pub(super) fn measure(setup: &ExperimentSetup) -> anyhow::Result<Figures> {
    setup.step("exits during scans: creating the cgroups")?;
    let cgroups = PodCgroups::new()?;
    for number in 0..3_000 {
        cgroups.create(number / 3, &format!("{number:064x}/container/init"))?;
    }
    let mut killer =
        ContainerKiller::new(Node::start(), setup.pods_api()?, &["--ebpf=require", "--runtime-events=off"])?;
    setup.wait(SETTLE)?;
    let server = killer.target().clone();
    let mut scans = 0;
    let mut last_scan = Duration::ZERO;
    let mut began = None;
    let mut begin_scan = || {
        setup.step(&format!("exits during scans: {scans} of {KILLS}"))?;
        setup.wait(Duration::from_secs(1))?;
        let before = kernel_time(&server)?;
        last_scan = began.replace(before).map_or(last_scan, |began| before - began);
        // Its path is too long for an event, so only a scan finds this cgroup.
        let cgroup = cgroups.create(0, &format!("{:064x}/{scans:0250}/{scans:0250}", 0))?;
        let _ = Channels::connect(&server, 1)?
            .call(&EncodedCall::lookup(Key::CgroupId(cgroup.metadata()?.ino())));
        let progress = Duration::from_millis(10) + last_scan * scans / (KILLS + 2);
        let deadline = Instant::now() + TIMEOUT;
        while kernel_time(&server)? < before + progress {
            ensure!(Instant::now() < deadline, "the server has not scanned within {TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(1));
        }
        scans += 1;
        Ok(())
    };
    killer.round(KILLS as usize, &mut begin_scan)?;
    killer.reports.check()?;
    let (_, latency) = killer.reports.outcome();
    let mut figures = Figures::new("During a scan");
    let slowest = Duration::from_nanos(latency.max);
    for (column, unit, value) in [
        ("scan", Unit::Micros, last_scan.as_secs_f64() * 1e6),
        ("slowest exit", Unit::Micros, slowest.as_secs_f64() * 1e6),
        ("slowest exit over the scan", Unit::Factor, slowest.div_duration_f64(last_scan)),
    ] {
        figures.add("10,000 cgroups", column, unit, value);
    }
    Ok(figures)
}

fn kernel_time(server: &Target) -> anyhow::Result<Duration> {
    Usage::of_thread(server.pid, "kernel").context("reading the CPU time of the thread `kernel`")
}
