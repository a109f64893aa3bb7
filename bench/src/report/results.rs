//! The results of the experiments, as run.json stores them.
//!
//! All experiments use the same types: loads under which servers took turns, and tables of other figures. So
//! a new experiment needs no code here, and each figure can have a budget.

use std::path::Path;

use anyhow::{Context as _, ensure};
use pods_bench::measure::{LatencySummary, Sample, Spread};
use pods_bench::units::Unit;
use serde::{Deserialize, Serialize};

use super::machine::{Conditions, Machine};

/// Increase this with each change after which older files cannot be read.
const FORMAT: u32 = 2;

/// The name of the server under test.
pub(crate) const PODS_API: &str = "pods-api";
/// The name of the last release of pods-api, where it takes turns with the other servers.
pub(crate) const LAST_RELEASE: &str = "last-release";

/// The results of one machine on one day.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Run {
    format: u32,
    pub(crate) machine: Machine,
    pub(crate) experiments: Vec<Experiment>,
}

/// The results of one experiment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Experiment {
    /// The name in budgets and documents.
    pub(crate) name: String,
    pub(crate) title: String,
    pub(crate) conditions: Conditions,
    /// Notes about the figures, for example why one is missing.
    pub(crate) notes: Vec<String>,
    /// Whether a part has failed. A note has its error.
    #[serde(default)]
    pub(crate) is_incomplete: bool,
    pub(crate) workloads: Vec<WorkloadResult>,
    pub(crate) tables: Vec<Figures>,
    pub(crate) plots: Vec<Plot>,
}

/// Servers that took turns under the same load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct WorkloadResult {
    /// The name in budgets.
    pub(crate) id: String,
    pub(crate) title: String,
    /// What one operation is, for example "request".
    pub(crate) operation: String,
    /// The server under test comes first.
    pub(crate) servers: Vec<ServerResult>,
}

/// One server under a load.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ServerResult {
    pub(crate) server: String,
    /// One for each round. Samples of the same round are compared.
    pub(crate) samples: Vec<Sample>,
    /// Why samples are missing.
    pub(crate) failure: Option<String>,
}

/// Figures in rows and columns.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figures {
    pub(crate) title: String,
    pub(crate) cells: Vec<Figure>,
}

/// A measured value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    pub(crate) row: String,
    pub(crate) column: String,
    pub(crate) unit: Unit,
    /// One for each repetition.
    pub(crate) values: Vec<f64>,
}

/// Lines over two logarithmic axes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Plot {
    pub(crate) title: String,
    pub(crate) x: PlotAxis,
    pub(crate) unit: Unit,
    pub(crate) lines: Vec<PlotLine>,
}

/// What the horizontal axis shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PlotAxis {
    /// The value of a percentile q is 1 / (1 - q), so that 90%, 99% and 99.9% have equal distances.
    Percentile,
    Pods,
}

/// A line with its points.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PlotLine {
    pub(crate) label: String,
    pub(crate) points: Vec<(f64, f64)>,
}

impl Run {
    pub(crate) fn new(machine: Machine) -> Self {
        Self { format: FORMAT, machine, experiments: Vec::new() }
    }

    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let text = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        let decoding = || format!("decoding {}", path.display());
        let Format { format } = serde_json::from_slice(&text).with_context(decoding)?;
        ensure!(format == FORMAT, "{} has format {format}, not {FORMAT}", path.display());
        serde_json::from_slice(&text).with_context(decoding)
    }

    pub(crate) fn write(&self, path: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_vec(self).context("encoding the results")?;
        std::fs::write(path, text).with_context(|| format!("writing {}", path.display()))
    }

    /// Adds an experiment, or replaces its older results.
    pub(crate) fn add(&mut self, experiment: Experiment) {
        match self.experiments.iter_mut().find(|other| other.name == experiment.name) {
            Some(older) => *older = experiment,
            None => self.experiments.push(experiment),
        }
    }

    pub(crate) fn experiment(&self, name: &str) -> Option<&Experiment> {
        self.experiments.iter().find(|experiment| experiment.name == name)
    }
}

impl Experiment {
    /// Whether a part of the experiment has failed, or pods-api under one of its loads.
    pub(crate) fn has_failed(&self) -> bool {
        let mut servers = self.workloads.iter().flat_map(|workload| &workload.servers);
        self.is_incomplete || servers.any(|it| it.server.starts_with(PODS_API) && it.failure.is_some())
    }

    pub(crate) fn new(name: &str, title: String) -> Self {
        Self { name: name.to_owned(), title, ..Self::default() }
    }

    pub(crate) fn workload(&self, id: &str) -> Option<&WorkloadResult> {
        self.workloads.iter().find(|workload| workload.id == id)
    }
}

impl WorkloadResult {
    pub(crate) fn new<'a>(
        id: &str,
        title: &str,
        operation: &str,
        servers: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let server = |name: &str| ServerResult { server: name.to_owned(), ..ServerResult::default() };
        Self {
            id: id.to_owned(),
            title: title.to_owned(),
            operation: operation.to_owned(),
            servers: servers.into_iter().map(server).collect(),
        }
    }
}

impl ServerResult {
    /// The median and range of one figure over all rounds.
    pub(crate) fn spread(&self, figure: impl Fn(&Sample) -> f64) -> Option<Spread> {
        Spread::of(&self.samples.iter().map(figure).collect::<Vec<_>>())
    }
}

impl Figures {
    pub(crate) fn new(title: &str) -> Self {
        Self { title: title.to_owned(), cells: Vec::new() }
    }

    /// Adds a value. Several values of the same row and column are repetitions.
    pub(crate) fn add(&mut self, row: &str, column: &str, unit: Unit, value: f64) {
        match self.cells.iter_mut().find(|cell| cell.row == row && cell.column == column) {
            Some(cell) => cell.values.push(value),
            None => self.cells.push(Figure {
                row: row.to_owned(),
                column: column.to_owned(),
                unit,
                values: vec![value],
            }),
        }
    }

    /// Adds the percentiles of a latency.
    pub(crate) fn add_latency(&mut self, row: &str, latency: &LatencySummary) {
        let percentiles =
            [("p50", latency.p50), ("p90", latency.p90), ("p99", latency.p99), ("max", latency.max)];
        for (column, nanos) in percentiles {
            self.add(row, column, Unit::Micros, nanos as f64 / 1e3);
        }
    }
}

impl PlotLine {
    /// The percentiles of a latency in microseconds.
    pub(crate) fn percentiles(label: &str, latency: &LatencySummary) -> Self {
        let point = |(percentile, nanos): &(f64, u64)| (1.0 / (1.0 - percentile / 1e2), *nanos as f64 / 1e3);
        Self { label: label.to_owned(), points: latency.curve.iter().map(point).collect() }
    }
}
