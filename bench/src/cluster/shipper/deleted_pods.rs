//! Measures what the pods that were deleted recently add to the first sync, in the example and in the server.

use pods_bench::measure::Usage;
use pods_bench::units::Unit;

use super::objects::ClusterSize;
use super::{AT_PODS_API, Enrichers, HEAP, SOCKET, SYNC, rust_calls, start_server};
use crate::cluster::SETTLE;
use crate::launch::RunningServer;
use crate::report::Figures;
use crate::setup::ExperimentSetup;

/// Measures with one server, before and after `count` further pods have come and gone.
pub(super) fn measure(
    enrichers: &Enrichers<'_>,
    size: ClusterSize,
    count: usize,
    rounds: u16,
    figures: &mut Figures,
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    let mut measure_syncs = |server: &RunningServer, paths: &[String], case: &str| {
        setup.wait(SETTLE)?;
        for round in 1..=rounds {
            setup.step(&format!("round {round} of {rounds}: {case}"))?;
            let usage = Usage::of(server.target.pid)?;
            enrichers.measure(AT_PODS_API, paths, figures, &format!("example, {case}"))?;
            let row = format!("pods-api, {case}");
            figures.add(&row, SYNC, Unit::Micros, Usage::of(server.target.pid)?.since(&usage).micros_per(1));
            figures.add(&row, HEAP, Unit::Bytes, server.memory()?.heap as f64);
        }
        anyhow::Ok(())
    };
    let socket = enrichers.node.path(SOCKET);
    let mut server = start_server(enrichers.node, size.pods, setup)?;
    // This first cache also makes the server list the namespaces.
    measure_syncs(&server, &rust_calls::log_paths(&socket)?, "without deleted pods")?;

    setup.step(&format!("creating and deleting {count} pods"))?;
    let pods = size.more_pods(count);
    enrichers.run(&["--create"], &pods)?;
    server.wait_for_pods(size.pods + count)?;
    // The measurement fails unless the example finds the pod of each of these.
    let paths = rust_calls::log_paths(&socket)?;
    enrichers.run(&["--delete"], &pods)?;
    server.wait_for_pods(size.pods)?;
    measure_syncs(&server, &paths, "with deleted pods")
}
