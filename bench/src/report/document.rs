//! Writes tables of a run into a Markdown document.
//!
//! The document marks the place of each table: `<!-- bench EXPERIMENT: TITLE -->` before it, and `<!-- end -->` after
//! it. The title is that of a table of the experiment, the ID of a workload, `costs` for the CPU time by workload and
//! server, `p50` or `p99` for the latency, or `conditions` for the machine and its load.

use anyhow::{Context as _, bail, ensure};

use super::ratio::ComparedFigure;
use super::results::{Experiment, Figures, Run};

const BEGIN: &str = "<!-- bench ";
const END: &str = "<!-- end -->";

/// Replaces the tables of all experiments that the run contains. The others stay as they are.
pub(crate) fn update_document(document: &str, run: &Run) -> anyhow::Result<String> {
    let mut parts = document.split(BEGIN);
    let mut updated = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (marker, rest) = part.split_once(" -->\n").context("a marker has no end")?;
        let (old, rest) = rest.split_once(END).with_context(|| format!("{marker:?} has no {END}"))?;
        let (name, title) = marker.split_once(": ").with_context(|| format!("{marker:?} has no title"))?;
        let new = match run.experiment(name) {
            Some(experiment) => block(run, experiment, title)?,
            None if old.trim().is_empty() => {
                bail!("the results contain no {name:?} for the empty {marker:?}")
            }
            None => old.to_owned(),
        };
        updated.extend([BEGIN, marker, " -->\n", &new, END, rest]);
    }
    Ok(updated)
}

fn block(run: &Run, experiment: &Experiment, title: &str) -> anyhow::Result<String> {
    if title == "conditions" {
        let notes: String = experiment.all_notes().into_iter().map(|note| format!("; {note}")).collect();
        return Ok(format!("\n{}. {}{notes}.\n\n", experiment.title, run.machine));
    }
    let table = match title {
        "costs" => Some(experiment.table_of(ComparedFigure::Cpu)),
        "p50" => Some(experiment.table_of(ComparedFigure::P50)),
        "p99" => Some(experiment.table_of(ComparedFigure::P99)),
        _ => match experiment.workload(title) {
            Some(workload) => Some(workload.table()),
            None => experiment.tables.iter().find(|figures| figures.title == title).map(Figures::table),
        },
    };
    let table = table.with_context(|| format!("{} has no table {title:?}", experiment.name))?;
    ensure!(!table.rows.is_empty(), "{}: the table {title:?} is empty", experiment.name);
    Ok(format!("\n{}\n", table.markdown()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::testing::example;

    #[test]
    fn tables_of_the_run_are_replaced_and_all_else_stays() {
        let document = "a\n<!-- bench cluster: At rest -->\nold\n<!-- end -->\nb\n\
                        <!-- bench other: costs -->\nkept\n<!-- end -->\nc\n";
        let updated = update_document(document, &example()).unwrap();
        let table = "|  | CPU | watches |\n|---|---|---|\n| no clients | 0.100% | 1 |\n";
        assert!(updated.starts_with(&format!("a\n<!-- bench cluster: At rest -->\n\n{table}")), "{updated}");
        assert!(updated.ends_with("b\n<!-- bench other: costs -->\nkept\n<!-- end -->\nc\n"), "{updated}");
        assert_eq!(update_document(&updated, &example()).unwrap(), updated);
    }

    #[test]
    fn missing_table_is_an_error() {
        for marker in ["cluster: No such table", "other: costs"] {
            let document = format!("<!-- bench {marker} -->\n<!-- end -->");
            assert!(update_document(&document, &example()).is_err(), "{marker}");
        }
    }
}
