//! Fills the texts and draws the plot of `bench/published.toml`, which also describes how they name a figure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use minijinja::Environment;
use minijinja::value::Serde;
use pods_bench::measure::Spread;
use pods_bench::units::Unit;
use serde::Deserialize;
use serde_json::json;

use super::ratio::ComparedFigure;
use super::results::{Experiment, PODS_API, Run, WorkloadResult};

/// Begins the name of a run in a text without figures. The experiments follow, as in
/// `{run of compare, chart}`.
const RUN_OF: &str = "run of ";

/// The figures that a document shows.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Published {
    pub(crate) plot: Option<BarPlot>,
    /// Texts by name, with the names of figures in braces.
    pub(super) blocks: BTreeMap<String, String>,
}

/// Panels of bars. Each panel has its own scale.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BarPlot {
    /// The name of the SVG file, which is beside the document.
    pub(crate) file: PathBuf,
    panels: Vec<BarPanel>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BarPanel {
    title: String,
    /// The label of each bar, and the name of its figure.
    bars: Vec<[String; 2]>,
}

impl Published {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        toml::from_str(&text).with_context(|| format!("decoding {}", path.display()))
    }
}

impl BarPlot {
    /// Whether the run has the experiments of all bars.
    pub(crate) fn is_measured_in(&self, run: &Run) -> bool {
        let mut bars = self.panels.iter().flat_map(|panel| &panel.bars);
        bars.all(|[_, name]| has_experiments_of(name, run))
    }

    /// Returns the plot as SVG.
    pub(crate) fn draw(&self, run: &Run) -> anyhow::Result<String> {
        let mut panels = Vec::new();
        for BarPanel { title, bars } in &self.panels {
            let figures =
                bars.iter().map(|[_, name]| figure(run, name)).collect::<anyhow::Result<Vec<_>>>()?;
            let longest = figures.iter().map(|(_, spread)| spread.median).fold(f64::MIN_POSITIVE, f64::max);
            let bars = bars.iter().zip(figures).map(|([label, _], (unit, Spread { median, .. }))| {
                // The shortest bar is still visible.
                let length = format!("{:.1}%", (median / longest * 1e2).max(0.5));
                json!({"label": label, "value": unit.format_two_digits(median), "length": length})
            });
            panels.push(json!({"title": title, "bars": bars.collect::<Vec<_>>()}));
        }
        let plot = Serde(json!({"panels": panels}));
        Ok(Environment::new().render_named_str("bars.xml", include_str!("bars.xml"), plot)? + "\n")
    }
}

/// Whether the run has each experiment that the text names in braces.
pub(super) fn is_measured(text: &str, run: &Run) -> bool {
    let mut names = text.split('{').skip(1).filter_map(|part| Some(part.split_once('}')?.0));
    names.all(|name| has_experiments_of(name, run))
}

fn has_experiments_of(name: &str, run: &Run) -> bool {
    if name == "run" {
        return true;
    }
    let experiments = match name.strip_prefix(RUN_OF) {
        Some(experiments) => experiments,
        None => name.split(';').next().unwrap_or(name),
    };
    experiments.split(", ").all(|experiment| run.experiment(experiment).is_some())
}

/// Replaces each name in braces with its value.
pub(super) fn fill(text: &str, run: &Run) -> anyhow::Result<String> {
    let mut parts = text.split('{');
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').with_context(|| format!("{part:?} has no closing brace"))?;
        let value = if name == "run" || name.starts_with(RUN_OF) {
            describe(run)?
        } else if name.contains(';') {
            let (unit, spread) = figure(run, name)?;
            upper_bound(unit, &spread, |value| unit.format_two_digits(value))
                .unwrap_or_else(|| unit.format_rounded(&spread))
        } else {
            let Experiment { title, notes, .. } = experiment(run, name)?;
            notes.iter().fold(title.clone(), |text, note| format!("{text}; {note}"))
        };
        filled.extend([&value, rest]);
    }
    Ok(filled)
}

/// Describes a cost that was negative in a round, because the load that is subtracted from it varies by more.
/// Noise also decides a ratio that is twice as high in one round as in another.
fn upper_bound(unit: Unit, cost: &Spread, format: impl Fn(f64) -> String) -> Option<String> {
    let is_noisy_ratio = unit == Unit::Factor && cost.max > 2.0 * cost.min;
    let is_noise = cost.min < 0.0 || is_noisy_ratio;
    if !is_noise {
        return None;
    }
    Some(if cost.max > 0.0 { format!("at most {}", format(cost.max)) } else { "too small to measure".into() })
}

/// Names the version, the commit and the machine. Fails unless the bench was a release build.
fn describe(run: &Run) -> anyhow::Result<String> {
    let conditions = || run.experiments.iter().map(|experiment| &experiment.conditions);
    let commit = conditions().find_map(|conditions| conditions.commit.as_ref());
    let commit = commit.filter(|_| conditions().all(|conditions| conditions.is_optimised));
    let commit = commit
        .context("the results are not of a release build of a known commit: use `cargo xtask bench`")?;
    let version =
        conditions().find_map(|conditions| conditions.version.as_deref()).unwrap_or("an unknown version");
    Ok(format!(
        "a release build of {version} (commit {commit}), on {}, with {}",
        run.machine, run.machine.settings
    ))
}

fn experiment<'a>(run: &'a Run, name: &str) -> anyhow::Result<&'a Experiment> {
    run.experiment(name).with_context(|| format!("the results lack {name}: run that experiment, too"))
}

fn figure(run: &Run, name: &str) -> anyhow::Result<(Unit, Spread)> {
    let parts = <[&str; 3]>::try_from(name.split("; ").collect::<Vec<_>>()).ok();
    let [source, row, column] = parts.with_context(|| format!("{name:?} is not EXPERIMENT; ROW; COLUMN"))?;
    let experiment = experiment(run, source)?;
    let mut cells = experiment.tables.iter().flat_map(|table| &table.cells);
    let found = match cells.find(|cell| cell.row == row && cell.column == column) {
        Some(cell) => Spread::of(&cell.values).map(|spread| (cell.unit, spread)),
        None => experiment.workload(row).and_then(|workload| figure_of_workload(workload, column)),
    };
    found.with_context(|| format!("the results lack the figure {name:?}"))
}

fn figure_of_workload(workload: &WorkloadResult, column: &str) -> Option<(Unit, Spread)> {
    let (name, rest) = column.split_once(' ')?;
    let of = |server| workload.servers.iter().find(|result| result.server == server);
    if name == "rate" {
        return Some((Unit::Count, of(rest.strip_prefix("of ")?)?.spread(|sample| sample.per_second)?));
    }
    let compared = ComparedFigure::ALL.into_iter().find(|compared| compared.name() == name)?;
    match rest.split_once(' ')? {
        ("of", server) => Some((Unit::Micros, of(server)?.spread(|sample| compared.micros(sample))?)),
        ("over", server) => Some((Unit::Factor, workload.ratio(PODS_API, server, compared)?.spread)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::testing::example;

    #[test]
    fn names_are_replaced_by_their_figures() {
        for (text, filled) in [
            ("{cluster}: {cluster; 100 clients; CPU}.", "On a Kubernetes node: 0.20%."),
            ("{compare; get; CPU of pods-api}", "20 µs (16 µs to 24 µs)"),
            ("{compare; get; p99 of tonic}", "30 µs"),
            ("{compare; get; CPU over tonic}", "0.50 (0.40 to 0.60)"),
        ] {
            assert_eq!(fill(text, &example()).unwrap(), filled);
        }
        for text in
            ["{other}", "{cluster; 7 clients; CPU}", "{compare; get; CPU of x}", "{compare; get}", "{cluster"]
        {
            assert!(fill(text, &example()).is_err(), "{text}");
        }
    }

    #[test]
    fn noisy_figure_is_an_upper_bound() {
        let ratio = Spread::of(&[0.01, 0.04, 0.08]).unwrap();
        assert_eq!(upper_bound(Unit::Factor, &ratio, |it| it.to_string()).unwrap(), "at most 0.08");
        let mut run = example();
        for (values, filled) in [([-0.1, 0.3], "at most 0.30%"), ([-0.2, -0.1], "too small to measure")] {
            run.experiments[1].tables[0].cells[0].values = values.into();
            assert_eq!(fill("{cluster; no clients; CPU}", &run).unwrap(), filled);
        }
    }

    #[test]
    fn only_a_release_build_of_a_known_commit_is_described() {
        let described = |commit: Option<&str>, is_optimised| {
            let mut run = example();
            for Experiment { conditions, .. } in &mut run.experiments {
                (conditions.commit, conditions.is_optimised) = (commit.map(str::to_owned), is_optimised);
                conditions.version = Some("1.2.3".to_owned());
            }
            fill("{run}", &run)
        };
        assert!(described(Some("abc"), true).unwrap().contains("1.2.3 (commit abc)"));
        assert!(described(Some("abc"), false).is_err() && described(None, true).is_err());
    }

    #[test]
    fn bar_is_as_long_as_its_figure() {
        let bars = ["pods-api", "tonic"].map(|it| [format!("<{it}"), format!("compare; get; CPU of {it}")]);
        let panels = vec![BarPanel { title: String::new(), bars: bars.into() }];
        let svg = BarPlot { file: PathBuf::new(), panels }.draw(&example()).unwrap();
        for part in ["&lt;tonic", r#"width="50.0%""#, r#"width="100.0%""#, ">20 µs<"] {
            assert!(svg.contains(part), "{part} is missing in\n{svg}");
        }
    }
}
