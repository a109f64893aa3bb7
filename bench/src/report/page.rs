//! The results as one HTML page that needs no other file. Its colours follow the theme of the reader's
//! browser.

use minijinja::Environment;
use minijinja::value::Serde;
use pods_bench::text::TextTable;
use pods_bench::units::Unit;
use serde::Serialize;

use super::budgets::Finding;
use super::plot::{Bar, DrawnPlot, bars};
use super::results::{Experiment, Plot, PlotAxis, PlotLine, Run, WorkloadResult};

#[derive(Serialize)]
struct Page<'a> {
    machine: String,
    findings: &'a [Finding],
    against: Option<&'a TextTable>,
    experiments: Vec<PageSection>,
}

/// An experiment, or a workload in it.
#[derive(Serialize)]
struct PageSection {
    title: String,
    notes: Vec<String>,
    bars: Vec<Bar>,
    tables: Vec<TextTable>,
    plots: Vec<DrawnPlot>,
    sections: Vec<PageSection>,
}

/// Returns the page. `against` is a comparison with an older run.
pub(crate) fn page(run: &Run, findings: &[Finding], against: Option<&TextTable>) -> anyhow::Result<String> {
    let experiments = run.experiments.iter().map(PageSection::of_experiment).collect();
    let page = Page { machine: run.machine.to_string(), findings, against, experiments };
    Ok(Environment::new().render_named_str("page.html", include_str!("page.html"), Serde(page))?)
}

impl PageSection {
    fn of_experiment(experiment: &Experiment) -> Self {
        let started = format!("started at {}", experiment.conditions.started);
        Self {
            title: experiment.title.clone(),
            notes: [started].into_iter().chain(experiment.all_notes()).collect(),
            bars: Vec::new(),
            tables: experiment.tables.iter().map(super::results::Figures::table).collect(),
            plots: experiment.plots.iter().cloned().filter_map(DrawnPlot::new).collect(),
            sections: experiment.workloads.iter().map(Self::of_workload).collect(),
        }
    }

    fn of_workload(workload: &WorkloadResult) -> Self {
        let lines = workload.servers.iter().filter_map(|result| {
            // The round with the median of all median latencies.
            let mut latencies: Vec<_> = result.samples.iter().map(|sample| &sample.latency).collect();
            latencies.sort_by_key(|latency| latency.p50);
            Some(PlotLine::percentiles(&result.server, latencies.get(latencies.len() / 2)?))
        });
        let latency = Plot {
            title: "Latency by percentile".to_owned(),
            x: PlotAxis::Percentile,
            unit: Unit::Micros,
            lines: lines.collect(),
        };
        Self {
            title: workload.title.clone(),
            notes: Vec::new(),
            bars: bars(workload),
            tables: vec![workload.table()],
            plots: DrawnPlot::new(latency).into_iter().collect(),
            sections: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Budgets, compare_runs, testing::example};

    #[test]
    fn page_shows_everything_and_loads_nothing() {
        let budget = "[[figure]]\nexperiment='cluster'\ncolumn='watches'\nat_most=0\nwhy='a <reason>'\n";
        let findings = toml::from_str::<Budgets>(budget).unwrap().check(&example());
        let html = page(&example(), &findings, Some(&compare_runs(&example(), &example()))).unwrap();
        for part in [
            "GetPod &lt;1 x 1&gt;",
            "a &lt;reason&gt;",
            "missed",
            "within noise",
            "width:50.0%",
            "<polyline",
            "0.200%",
            "prefers-color-scheme",
        ] {
            assert!(html.contains(part), "{part} is missing in\n{html}");
        }
        for part in ["http", "<script", "src=", "@import", "url("] {
            assert!(!html.contains(part), "{part} would load something");
        }
    }
}
