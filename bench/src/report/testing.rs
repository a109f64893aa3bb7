//! An example for the tests of this module.

use pods_bench::measure::{LatencySummary, Sample};
use pods_bench::units::Unit;

use super::machine::Machine;
use super::results::{
    Experiment, Figures, PODS_API, Plot, PlotAxis, PlotLine, Run, ServerResult, WorkloadResult,
};

/// Two servers that took turns, and figures of a node at rest.
pub(super) fn example() -> Run {
    let latency = LatencySummary {
        count: 10,
        p50: 20_000,
        p99: 30_000,
        curve: vec![(0.0, 15_000), (50.0, 20_000), (75.0, 24_000)],
        ..LatencySummary::default()
    };
    let server = |name: &str, cpu: [f64; 3]| {
        let sample = |cpu_micros| Sample { cpu_micros, latency: latency.clone(), ..Sample::default() };
        ServerResult { server: name.to_owned(), samples: cpu.map(sample).into(), ..ServerResult::default() }
    };
    let mut compare = Experiment::new("compare", "Servers side by side".to_owned());
    compare.workloads.push(WorkloadResult {
        id: "get".to_owned(),
        title: "GetPod <1 x 1>".to_owned(),
        operation: "request".to_owned(),
        servers: vec![server(PODS_API, [16.0, 20.0, 24.0]), server("tonic", [40.0; 3])],
    });
    let mut cluster = Experiment::new("cluster", "On a Kubernetes node".to_owned());
    let mut rest = Figures::new("At rest");
    for (clients, cpu) in [("no clients", 0.1), ("100 clients", 0.2)] {
        rest.add(clients, "CPU", Unit::Percent, cpu);
        rest.add(clients, "watches", Unit::Count, 1.0);
    }
    cluster.tables.push(rest);
    cluster.plots.push(Plot {
        title: "Memory".to_owned(),
        x: PlotAxis::Pods,
        unit: Unit::Bytes,
        lines: vec![PlotLine { label: "resident".to_owned(), points: vec![(1e2, 1e6), (1e3, 1e7)] }],
    });
    let mut run = Run::new(Machine::default());
    run.add(compare);
    run.add(cluster);
    run
}
