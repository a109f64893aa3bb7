//! How the costs of pods-api grow with the number and the size of its pods.
//!
//! An event or a GetPod should cost the same however many pods there are. Each node has a new server process.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use pods_bench::client::EncodedCall;
use pods_bench::load::{RequestPace, RequestPlan, get_calls, request, sync_sample};
use pods_bench::measure::fit_exponent;
use pods_bench::units::{Unit, bytes, count};

use crate::generate::{PodPlan, parse_node};
use crate::launch::{ServerProgram, SimulatedNode};
use crate::load;
use crate::report::{Experiment, Figures, PODS_API, Plot, PlotAxis, PlotLine};
use crate::setup::ExperimentSetup;

/// An exponent varies between rounds, so one round cannot decide its budget.
const ROUNDS: usize = 3;
/// Nodes with pods of this size show the growth with the number of pods.
const POD_BYTES: usize = 6_000;
/// Numbers and sizes of pods: far more pods than nodes have today, and the largest pods that people report.
const NODES: &[(usize, usize)] = &[
    (100, POD_BYTES),
    (300, POD_BYTES),
    (1_000, POD_BYTES),
    (3_000, POD_BYTES),
    (10_000, POD_BYTES),
    (110, 15_000),
    (250, 15_000),
    (110, 40_000),
    (250, 40_000),
];
const QUICK_NODES: &[(usize, usize)] =
    &[(100, POD_BYTES), (600, POD_BYTES), (3_000, POD_BYTES), (110, 15_000)];

/// Options of `density`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DensityOptions {
    /// A node as PODSxBYTES. Can be repeated [default: 100 to 10,000 pods of 6 kB, and nodes with pods of 15
    /// and 40 kB].
    #[arg(long = "node", value_parser = parse_node)]
    nodes: Vec<(usize, usize)>,
}

/// A figure of one node.
struct Point {
    name: &'static str,
    unit: Unit,
    value: f64,
}

/// Measures every node.
pub(crate) fn density(options: &DensityOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let nodes = match &options.nodes[..] {
        [] if setup.is_quick => QUICK_NODES,
        [] => NODES,
        nodes => nodes,
    };
    let mut figures = Figures::new("By number and size of pods");
    let mut lines = Vec::new();
    for _ in 0..if setup.is_quick { 1 } else { ROUNDS } {
        lines = measure_round(nodes, &mut figures, setup)?;
    }
    let mut experiment = Experiment::new("density", "Growth of pods-api with its pods".to_owned());
    experiment.notes.push(format!(
        "the exponent e is that of a cost which grows as pods^e, with pods of {}",
        bytes(POD_BYTES as f64)
    ));
    experiment.tables.push(figures);
    for (title, unit) in [("Times", Unit::Micros), ("Memory", Unit::Bytes)] {
        let of_unit = lines.iter().filter(|(other, _)| *other == unit).map(|(_, line)| line.clone());
        let lines = of_unit.collect();
        experiment.plots.push(Plot { title: title.to_owned(), x: PlotAxis::Pods, unit, lines });
    }
    Ok(experiment)
}

/// Measures each node once, and fits the exponents. Returns the lines for the plots.
fn measure_round(
    nodes: &[(usize, usize)],
    figures: &mut Figures,
    setup: &ExperimentSetup,
) -> anyhow::Result<Vec<(Unit, PlotLine)>> {
    let program = setup.program(PODS_API, &[])?;
    let mut lines: Vec<(Unit, PlotLine)> = Vec::new();
    for &(pods, pod_bytes) in nodes {
        let column = format!("{} x {}", count(pods as f64), bytes(pod_bytes as f64));
        setup.step(&format!("growth: {column}"))?;
        let node = setup.simulated_node(PodPlan { pods, pod_bytes }, None)?;
        let points =
            measure_node(&program, &node, setup.is_quick).with_context(|| format!("{column} pods"))?;
        for Point { name, unit, value } in points {
            figures.add(name, &column, unit, value);
            if pod_bytes != POD_BYTES {
                continue;
            }
            match lines.iter_mut().find(|(_, line)| line.label == name) {
                Some((_, line)) => line.points.push((pods as f64, value)),
                None => {
                    let line = PlotLine { label: name.to_owned(), points: vec![(pods as f64, value)] };
                    lines.push((unit, line));
                }
            }
        }
    }
    for (_, line) in &lines {
        if let Some(exponent) = fit_exponent(&line.points) {
            figures.add(&line.label, "exponent", Unit::Exponent, exponent);
        }
    }
    Ok(lines)
}

fn measure_node(program: &ServerProgram, node: &SimulatedNode, is_quick: bool) -> anyhow::Result<Vec<Point>> {
    let (duration, changes) = if is_quick { (0.3, 10) } else { (0.5, 30) };
    let mut points = Vec::new();
    let mut micros = |name, value| points.push(Point { name, unit: Unit::Micros, value });

    let start = Instant::now();
    let mut server = node.start(program)?;
    micros("start", start.elapsed().as_secs_f64() * 1e6);

    let sync = sync_sample(&server.target, 1)?;
    micros("initial sync", sync.latency.p50 as f64 / 1e3);
    micros("initial sync, CPU", sync.cpu_micros * sync.operations as f64);

    let calls = |calls| {
        let plan = RequestPlan::new(calls, RequestPace::Closed, Duration::from_secs_f64(duration));
        request(&server.target, &plan)?.sample()
    };
    let get = calls(get_calls(&server.target)?)?;
    micros("GetPod", get.latency.p50 as f64 / 1e3);
    micros("GetPod, CPU", get.cpu_micros);
    let list = calls(vec![EncodedCall::list()])?;
    micros("ListPods", list.latency.p50 as f64 / 1e3);
    micros("ListPods, CPU", list.cpu_micros);

    let (target, changer) = server.pod_changer()?;
    let (list, event) = load::list_after_event(target, changer, changes)?;
    micros("event to one watch", event.p50 as f64 / 1e3);
    micros("ListPods after an event", list.latency.p50 as f64 / 1e3);
    micros("changed pod, CPU", load::read_changes(target, changer, changes, 50.0)?);

    let resident = server.memory()?.resident as f64;
    points.push(Point { name: "resident memory", unit: Unit::Bytes, value: resident });
    Ok(points)
}
