//! Measures the cost of resuming all watches of a node after their connections were lost, and that of as many
//! initial syncs.

use crate::generate::PodPlan;
use crate::load::{self, WatchStartCost};
use crate::report::{Experiment, Figures, PODS_API, Unit};
use crate::setup::ExperimentSetup;

const NODE: PodPlan = PodPlan { pods: 500, pod_bytes: 6_000 };
/// Rounds, each with a first sync and a resumption of all watches.
const ROUNDS: usize = 5;
const CONNECTIONS: usize = 100;
const WATCHES_PER_CONNECTION: usize = 10;
/// Pods that change while the watches are away.
const CHANGES: u64 = 10;

/// Measures first syncs and resumptions in turn.
pub(crate) fn resume(setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let program = setup.program(PODS_API, &[])?;
    let node = setup.simulated_node(NODE, None)?;
    setup.step("starting the server")?;
    let mut server = node.start(&program)?;
    let mut figures = Figures::new("Starting 1,000 watches");
    for round in 1..=ROUNDS {
        setup.step(&format!("first syncs and resumptions, round {round} of {ROUNDS}"))?;
        let (target, changer) = server.pod_changer()?;
        let [initial_sync, resumption] =
            load::resume(target, changer, CONNECTIONS, WATCHES_PER_CONNECTION, CHANGES)?;
        let mut add = |row: &str, cost: &WatchStartCost| {
            figures.add(row, "time", Unit::Micros, cost.time.as_secs_f64() * 1e6);
            figures.add(row, "server CPU", Unit::Micros, cost.server_cpu.as_secs_f64() * 1e6);
            figures.add(row, "sent", Unit::Bytes, cost.message_bytes as f64);
        };
        add("first sync", &initial_sync);
        add("resumed", &resumption);
        let ratio = resumption.server_cpu.as_secs_f64() / initial_sync.server_cpu.as_secs_f64();
        figures.add("resumed over first sync", "server CPU", Unit::Factor, ratio);
    }
    let mut experiment = Experiment::new("resume", "Watches that continue after a disconnect".to_owned());
    experiment
        .notes
        .push(format!("{} pods, of which {CHANGES} change while the watches are away", NODE.pods));
    experiment.tables.push(figures);
    Ok(experiment)
}
