//! How soon a watch reports the end of a container, and whether it reports ends that did not happen.
//!
//! A real containerd runs the containers. The bench kills one at a time, at random moments. It compares the time at
//! which the process has ended, which its pidfd reports, with the time of the event.

mod container_killer;
#[path = "../../../pods-api/tests/integration/runtime/node/mod.rs"]
#[allow(
    dead_code,
    unused_imports,
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "part of the integration tests, which use all of it"
)]
mod node;
mod reports;

use std::collections::HashMap;
use std::path::Path;

use anyhow::bail;

use crate::report::{Experiment, Figures, Plot, PlotAxis, PlotLine, Unit};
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

const EBPF_ALONE: &[&str] = &["--ebpf=require", "--runtime-events=off"];
/// The way that uses the released program.
const RELEASE: &str = "eBPF of the release";

const DETECTIONS: [Detection; 6] = [
    Detection { name: "default", arguments: &[], kills: 120 },
    Detection { name: "eBPF", arguments: EBPF_ALONE, kills: 120 },
    Detection { name: "events", arguments: &["--ebpf=off"], kills: 120 },
    // After an event of inotify, the server asks the container runtime.
    Detection { name: "inotify", arguments: &["--ebpf=off", "--runtime-events=off"], kills: 30 },
    Detection {
        name: "lists",
        // This cgroup has no pods, so inotify reports nothing.
        arguments: &["--ebpf=off", "--runtime-events=off", "--cgroup-root=/pods-bench-none"],
        kills: 30,
    },
    Detection { name: RELEASE, arguments: EBPF_ALONE, kills: 30 },
];
/// The ways whose medians are compared.
const RATIOS: [(&str, &str); 3] = [("eBPF", "events"), ("eBPF", "inotify"), ("default", "eBPF")];

/// Measures each way. If one is not available, a note says why.
pub(crate) fn detect(setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    setup.pods_api()?;
    let title = "From the end of a container to the event at a watch";
    let mut experiment = Experiment::new("detect", title.to_owned());
    let (mut figures, mut lines) = (Figures::new("Noticed by"), Vec::new());
    let mut medians = HashMap::new();
    for Detection { name, arguments, kills } in DETECTIONS {
        let program = match (name, &setup.release) {
            (RELEASE, Some(release)) if !setup.is_quick => release,
            (RELEASE, _) => continue,
            _ => setup.pods_api()?,
        };
        let kills = if setup.is_quick { kills / 3 } else { kills };
        let result = measure(name, program, arguments, kills, setup);
        setup.check_for_signal()?;
        match result {
            Ok(reports) => {
                let ((missing, latency), false_reports) = (reports.outcome(), &reports.false_reports);
                figures.add(name, "containers", Unit::Count, kills as f64);
                medians.insert(name, latency.p50 as f64);
                figures.add_latency(name, &latency);
                figures.add(name, "not reported", Unit::Count, missing as f64);
                figures.add(name, "false reports", Unit::Count, false_reports.len() as f64);
                lines.push(PlotLine::percentiles(name, &latency));
                let first = false_reports.first().map(|report| format!("false report: {report}"));
                experiment.notes.extend(first);
            }
            Err(error) => experiment.notes.push(format!("{name} was not measured: {error:#}")),
        }
    }
    let mut ratios = Figures::new("Medians compared");
    for (way, other) in RATIOS {
        if let Some((median, other_median)) = medians.get(way).zip(medians.get(other)) {
            ratios.add(&format!("{way} over {other}"), "ratio", Unit::Factor, median / other_median);
        }
    }
    experiment.tables = vec![figures, ratios];
    let title = "Latency by percentile".to_owned();
    experiment.plots.push(Plot { title, x: PlotAxis::Percentile, unit: Unit::Micros, lines });
    Ok(experiment)
}

fn measure(
    name: &str,
    program: &Path,
    arguments: &[&str],
    kills: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<reports::Reports> {
    // Each measurement has a new containerd, so that nothing remains from the one before.
    setup.step(&format!("{name}: starting containerd"))?;
    if let Some(missing) = node::missing() {
        bail!("this machine cannot run containers: {missing}");
    }
    let mut run = ContainerKiller::new(Node::start(), program, arguments)?;
    let mut killed = 0;
    while killed < kills {
        setup.step(&format!("{name}: {killed} of {kills} containers killed"))?;
        killed += run.round(kills - killed)?;
    }
    Ok(run.reports)
}
