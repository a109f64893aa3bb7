//! How soon a watch reports the end of a container, and whether it reports ends that did not happen.
//!
//! A real containerd runs the containers. The bench kills one at a time, at random moments. It times each
//! event from the kill, and from the end of the process, which its pidfd reports. The budgets use the second
//! time, because the server has no part in how long a process takes to end. With eBPF it is often negative:
//! the kernel reports an exit before it has cleaned up after the process.

mod container_killer;
mod during_scans;
mod reports;
#[path = "../../pods-api/tests/support/runtime"]
#[allow(
    dead_code,
    unused_imports,
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "part of the integration tests, which use all of it"
)]
mod support {
    pub(super) mod node;
}

use std::collections::HashMap;
use std::path::Path;

use anyhow::bail;
use pods_bench::units::Unit;

use self::support::node;
use crate::report::{Experiment, Figures, Plot, PlotAxis, PlotLine};
use crate::setup::ExperimentSetup;
use container_killer::ContainerKiller;
use node::Node;

/// A way in which the server can notice that a container has ended.
struct Detection {
    /// The name in budgets.
    name: &'static str,
    /// The arguments with which the server notices it only in this way.
    arguments: &'static [&'static str],
    /// The number of containers to kill. Fewer for slow ways.
    kills: usize,
}

const DETECTIONS: [Detection; 5] = [
    Detection { name: "default", arguments: &[], kills: 120 },
    Detection { name: "eBPF", arguments: &["--ebpf=require", "--runtime-events=off"], kills: 120 },
    Detection { name: "events", arguments: &["--ebpf=off"], kills: 120 },
    // After an event of inotify, the server asks the container runtime.
    Detection { name: "inotify", arguments: &["--ebpf=off", "--runtime-events=off"], kills: 30 },
    Detection {
        name: "lists",
        // This cgroup has no pods, so inotify reports nothing.
        arguments: &["--ebpf=off", "--runtime-events=off", "--cgroup-root=/pods-bench-none"],
        kills: 30,
    },
];
/// The median of a way may be at most this multiple of that of another. The figure is the excess over this
/// limit, because a ratio of times that can be negative says nothing.
const LIMITS: [(&str, f64, &str); 3] =
    [("eBPF", 0.5, "events"), ("eBPF", 0.05, "inotify"), ("default", 1.1, "eBPF")];

/// Measures each way. If one cannot start on this machine, a note says why. A later error fails the
/// experiment.
pub(crate) fn detect(setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let program = setup.pods_api()?;
    let title = "From the end of a container to the event at a watch";
    let mut experiment = Experiment::new("detect", title.to_owned());
    let mut figures = Figures::new("Noticed by");
    let mut lines = Vec::new();
    let mut after_end = Figures::new("After the pidfd has reported the end (negative: before)");
    let mut medians = HashMap::new();
    for Detection { name, arguments, kills } in DETECTIONS {
        let kills = if setup.is_quick { kills / 3 } else { kills };
        let result = match start(name, program, arguments, setup) {
            Ok(run) => {
                let measured = measure(name, run, kills, setup);
                if measured.is_err() {
                    experiment.is_incomplete = true;
                }
                measured
            }
            Err(error) => Err(error),
        };
        setup.check_for_signal()?;
        match result {
            Ok(reports) => {
                let (missing, latency) = reports.outcome();
                let false_reports = &reports.false_reports;
                figures.add(name, "containers", Unit::Count, kills as f64);
                for (percentile, nanos) in
                    [(50, latency.p50), (90, latency.p90), (99, latency.p99), (100, latency.max)]
                {
                    let Some(micros) = reports.micros_after_end(percentile) else { continue };
                    figures.add(
                        name,
                        &format!("p{percentile} from the kill"),
                        Unit::Micros,
                        nanos as f64 / 1e3,
                    );
                    after_end.add(name, &format!("p{percentile}"), Unit::Micros, micros);
                }
                if let Some(median) = reports.micros_after_end(50) {
                    medians.insert(name, median);
                }
                figures.add(name, "not reported", Unit::Count, missing as f64);
                figures.add(name, "false reports", Unit::Count, false_reports.len() as f64);
                lines.push(PlotLine::percentiles(name, &latency));
                if let Err(error) = reports.check() {
                    experiment.notes.push(format!("{name}: {error}"));
                    experiment.is_incomplete = true;
                }
            }
            Err(error) => experiment.notes.push(format!("{name} was not measured: {error:#}")),
        }
    }
    let mut compared = Figures::new("Medians after the end, compared");
    for (way, factor, other) in LIMITS {
        if let Some((median, other_median)) = medians.get(way).zip(medians.get(other)) {
            // No event has to arrive before the end.
            let limit = factor * other_median.max(0.0);
            compared.add(
                &format!("{way} beyond {factor} times {other}"),
                "excess",
                Unit::Micros,
                median - limit,
            );
        }
    }
    experiment.tables = vec![figures, after_end, compared];
    if node::missing().is_none() {
        experiment.tables.push(during_scans::measure(setup)?);
    }
    let title = "Latency from the kill, by percentile".to_owned();
    experiment.plots.push(Plot { title, x: PlotAxis::Percentile, unit: Unit::Micros, lines });
    Ok(experiment)
}

fn start(
    name: &str,
    program: &Path,
    arguments: &[&str],
    setup: &ExperimentSetup,
) -> anyhow::Result<ContainerKiller> {
    // Each measurement has a new containerd, so that nothing remains from the one before.
    setup.step(&format!("{name}: starting containerd"))?;
    if let Some(missing) = node::missing() {
        bail!("this machine cannot run containers: {missing}");
    }
    ContainerKiller::new(Node::start(), program, arguments)
}

fn measure(
    name: &str,
    mut run: ContainerKiller,
    kills: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<reports::Reports> {
    let mut killed = 0;
    while killed < kills {
        setup.step(&format!("{name}: {killed} of {kills} containers killed"))?;
        killed += run.round(kills - killed, &mut || Ok(()))?;
    }
    Ok(run.reports)
}
