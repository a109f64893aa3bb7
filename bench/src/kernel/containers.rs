//! How the cost of a watch of containers grows with their number. Each watch is the only one, so the server
//! reads all containers for it.

use std::time::Duration;

use anyhow::ensure;
use pods_bench::measure::Usage;
use pods_bench::units::Unit;

use super::ROUNDS;
use super::sandbox::SandboxCgroup;
use crate::launch::RunningServer;
use crate::load::{WatchUntil, watch_containers};
use crate::report::Figures;
use crate::setup::ExperimentSetup;

/// The time in which the server drops its containers after a watch.
const SETTLE: Duration = Duration::from_millis(100);

/// Measures with a container in a tenth of these pods, and then in all of them. Then measures `annotate` with
/// these.
pub(super) fn sync_containers(
    ratios: &mut Figures,
    server: &mut RunningServer,
    first: &SandboxCgroup,
    uids: &[String],
    setup: &ExperimentSetup,
) -> anyhow::Result<Figures> {
    let mut figures = Figures::new("First watch of containers");
    let mut containers = Vec::new();
    let mut costs = Vec::new();
    for (row, count) in [("a tenth of the containers", uids.len() / 10), ("all containers", uids.len())] {
        for uid in &uids[containers.len()..count] {
            let cgroup = first.sibling(uid)?;
            containers.push((cgroup.start_process()?, cgroup));
        }
        server.wait_until(|server| {
            let running = watch_containers(server, WatchUntil::Synced)?;
            ensure!(running == count, "it has {running} of {count} containers");
            Ok(())
        })?;
        for _ in 0..ROUNDS {
            std::thread::sleep(SETTLE);
            let before = Usage::of(server.target.pid)?;
            watch_containers(&server.target, WatchUntil::Synced)?;
            let cost = Usage::of(server.target.pid)?.since(&before).micros_per(1);
            figures.add(row, "CPU of the server", Unit::Micros, cost);
            costs.push(cost);
        }
    }
    for (few, all) in costs.iter().zip(&costs[ROUNDS..]) {
        ratios.add("watch of all containers, over a tenth", "ratio", Unit::Factor, all / few);
    }
    setup.step("annotate")?;
    super::annotate::compare(ratios, server, &containers, setup)?;
    Ok(figures)
}
