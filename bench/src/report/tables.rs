//! The results as tables of text, for the terminal, the page and documents.

use pods_bench::measure::{Sample, Spread};
use pods_bench::text::TextTable;
use pods_bench::units::{Unit, count, micros, significant, with_range};

use super::ratio::ComparedFigure;
use super::results::{Experiment, Figures, Run, ServerResult, WorkloadResult};

/// Returns all tables of a run as text.
pub(crate) fn summary(run: &Run) -> String {
    let experiments = run.experiments.iter().map(|experiment| {
        let notes = experiment.all_notes().into_iter().map(|note| format!("note: {note}\n"));
        let tables = experiment.tables().into_iter().map(|table| table.to_string());
        let text: String = notes.chain(tables).collect();
        format!("\n{}\n{}\n{text}", experiment.title, "=".repeat(experiment.title.chars().count()))
    });
    format!("{}\n{}", run.machine, experiments.collect::<String>())
}

impl Experiment {
    /// The notes about the machine and those of the experiment.
    pub(super) fn all_notes(&self) -> Vec<String> {
        let failures = self.workloads.iter().flat_map(|workload| {
            let failed =
                workload.servers.iter().filter_map(|result| Some((result, result.failure.as_ref()?)));
            failed.map(|(result, why)| format!("{} failed under {}: {why}", result.server, workload.id))
        });
        self.conditions.notes().into_iter().chain(self.notes.clone()).chain(failures).collect()
    }

    pub(super) fn tables(&self) -> Vec<TextTable> {
        let workloads = self.workloads.iter().map(WorkloadResult::table);
        workloads.chain(self.tables.iter().map(Figures::table)).collect()
    }

    /// A figure with a row for each workload, and a column for each server. After the figure of another
    /// server is the ratio of the first one to it.
    pub(super) fn table_of(&self, compared: ComparedFigure) -> TextTable {
        let head = match compared {
            ComparedFigure::Cpu => "CPU time of the server",
            ComparedFigure::P50 => "Latency, p50",
            ComparedFigure::P99 => "Latency, p99",
        };
        let figure = |sample: &Sample| compared.micros(sample);
        let mut servers: Vec<&str> = Vec::new();
        for result in self.workloads.iter().flat_map(|workload| &workload.servers) {
            if !servers.contains(&result.server.as_str()) {
                servers.push(&result.server);
            }
        }
        let mut table = TextTable::new("", &[&[head], &servers[..]].concat());
        for workload in &self.workloads {
            let cell = |server: &&str| {
                let result = workload.servers.iter().find(|result| result.server == **server);
                let cost = result.map_or_else(String::new, |result| median(result, figure, cost));
                let ratio = workload.ratio(servers[0], server, compared);
                // A cost that is too small to measure can be negative, and so can its ratio.
                let ratio = ratio.filter(|ratio| *server != servers[0] && ratio.spread.median > 0.0);
                ratio.map_or(cost.clone(), |ratio| format!("{cost} ({ratio})"))
            };
            let title = match compared {
                ComparedFigure::Cpu => format!("{}, per {}", workload.title, workload.operation),
                ComparedFigure::P50 | ComparedFigure::P99 => workload.title.clone(),
            };
            table.row([title].into_iter().chain(servers.iter().map(cell)).collect());
        }
        table
    }
}

impl WorkloadResult {
    pub(crate) fn table(&self) -> TextTable {
        let title = format!("{} ({}, per {})", self.title, self.id, self.operation);
        let first = self.servers.first().map(|result| result.server.as_str()).unwrap_or_default();
        let ratio_to = format!("{first} over it");
        let head = ["", "CPU", &ratio_to, "p50", "p99", "per second", "switches", "client"];
        let mut table = TextTable::new(&title, &head);
        for result in self.servers.iter().filter(|result| !result.samples.is_empty()) {
            let cpu = result.spread(|sample| sample.cpu_micros);
            let ratio = self.ratio(first, &result.server, ComparedFigure::Cpu);
            let ratio = ratio.filter(|_| result.server != first);
            table.row(vec![
                result.server.clone(),
                cpu.map_or_else(String::new, |spread| with_range(&spread, micros)),
                ratio.map_or_else(String::new, |ratio| ratio.to_string()),
                median(result, |sample| sample.latency.p50 as f64 / 1e3, micros),
                median(result, |sample| sample.latency.p99 as f64 / 1e3, micros),
                median(result, |sample| sample.per_second, count),
                median(result, |sample| sample.context_switches, significant),
                median(
                    result,
                    |sample| sample.client_utilisation,
                    |share| format!("{:.0}%{}", share * 1e2, if share > 0.9 { "!" } else { "" }),
                ),
            ]);
        }
        table
    }
}

/// Formats a cost. If more was subtracted from it than was measured, it is too small to measure.
fn cost(value: f64) -> String {
    if value > 0.0 { micros(value) } else { "too small".to_owned() }
}

fn median(result: &ServerResult, figure: impl Fn(&Sample) -> f64, format: impl Fn(f64) -> String) -> String {
    result.spread(figure).map_or_else(String::new, |spread| format(spread.median))
}

impl Figures {
    pub(super) fn table(&self) -> TextTable {
        self.table_with(|unit, spread| with_range(spread, |value| unit.format(value)))
    }

    pub(super) fn table_with(&self, format: fn(Unit, &Spread) -> String) -> TextTable {
        let mut rows: Vec<&str> = Vec::new();
        let mut columns: Vec<&str> = Vec::new();
        for cell in &self.cells {
            for (names, name) in [(&mut rows, &cell.row), (&mut columns, &cell.column)] {
                if !names.contains(&name.as_str()) {
                    names.push(name);
                }
            }
        }
        let mut table = TextTable::new(&self.title, &[&[""], &columns[..]].concat());
        for row in rows {
            let value = |column: &&str| {
                let cell = self.cells.iter().find(|cell| cell.row == row && cell.column == **column);
                let spread = cell.and_then(|cell| Some((cell.unit, Spread::of(&cell.values)?)));
                spread.map_or_else(String::new, |(unit, spread)| format(unit, &spread))
            };
            table.row([row.to_owned()].into_iter().chain(columns.iter().map(value)).collect());
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::testing::example;

    #[test]
    fn every_result_is_shown() {
        let text = summary(&example());
        for part in
            ["GetPod <1 x 1>", "20.0 µs (16.0 µs to 24.0 µs)", "0.500 ~", "At rest", "0.200%", "100 clients"]
        {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }

    #[test]
    fn cost_table_has_a_column_for_each_server() {
        let table = example().experiments[0].table_of(ComparedFigure::Cpu);
        assert_eq!(table.head, ["CPU time of the server", "pods-api", "tonic"]);
        assert_eq!(table.rows, [["GetPod <1 x 1>, per request", "20.0 µs", "40.0 µs (0.500 ~)"]]);
    }

    #[test]
    fn negative_ratio_is_computed_but_not_printed() {
        let mut run = example();
        let workload = &mut run.experiments[0].workloads[0];
        workload.servers[0].samples.iter_mut().for_each(|sample| sample.cpu_micros = -1.0);
        assert!(workload.ratio("pods-api", "tonic", ComparedFigure::Cpu).is_some(), "budgets need it");
        assert_eq!(run.experiments[0].table_of(ComparedFigure::Cpu).rows[0][1..], ["too small", "40.0 µs"]);
    }
}
