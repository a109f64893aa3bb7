//! Writes figures of a run into a Markdown document.
//!
//! The document marks each place with `<!-- bench NAME -->` before it, and `<!-- end -->` after it. The name is that of
//! a block of [`Published`], or `EXPERIMENT: TITLE` for a whole table. The title is that of a table of the experiment,
//! the ID of a workload, `costs` for the CPU time by workload and server, `p50` or `p99` for the latency, or
//! `conditions` for the machine and its load.

use anyhow::{Context as _, ensure};

use super::published::{Published, experiment, fill};
use super::ratio::ComparedFigure;
use super::results::{Experiment, Run};
use super::units::Unit;

const BEGIN: &str = "<!-- bench ";
const END: &str = "<!-- end -->";

/// Replaces all marked places. Fails unless the run has each figure, and has measured only one build.
pub(crate) fn update_document(document: &str, run: &Run, published: &Published) -> anyhow::Result<String> {
    ensure_one_build(run)?;
    let mut parts = document.split(BEGIN);
    let mut updated = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (marker, rest) = part.split_once(" -->\n").context("a marker has no end")?;
        let (_, rest) = rest.split_once(END).with_context(|| format!("{marker:?} has no {END}"))?;
        let new = match marker.split_once(": ") {
            Some((name, title)) => whole_table(run, experiment(run, name)?, title)?,
            None => {
                let block = published.blocks.get(marker);
                fill(block.with_context(|| format!("the file of --published has no block {marker:?}"))?, run)?
            }
        };
        updated.extend([BEGIN, marker, " -->\n", &new, END, rest]);
    }
    Ok(updated)
}

fn ensure_one_build(run: &Run) -> anyhow::Result<()> {
    let newest = run.experiments.iter().filter_map(|experiment| experiment.conditions.built).max();
    let older = run.experiments.iter().filter(|experiment| experiment.conditions.built != newest);
    let older: Vec<_> = older.map(|experiment| experiment.name.as_str()).collect();
    ensure!(
        older.is_empty(),
        "these experiments have measured an older build, so run them again: {}",
        older.join(" ")
    );
    Ok(())
}

fn whole_table(run: &Run, experiment: &Experiment, title: &str) -> anyhow::Result<String> {
    if title == "conditions" {
        let notes: String = experiment.all_notes().into_iter().map(|note| format!("; {note}")).collect();
        return Ok(format!("{}. {}{notes}.\n", experiment.title, run.machine));
    }
    let table = match title {
        "costs" => Some(experiment.table_of(ComparedFigure::Cpu)),
        "p50" => Some(experiment.table_of(ComparedFigure::P50)),
        "p99" => Some(experiment.table_of(ComparedFigure::P99)),
        _ => match experiment.workload(title) {
            Some(workload) => Some(workload.table()),
            None => experiment
                .tables
                .iter()
                .find(|figures| figures.title == title)
                .map(|figures| figures.table_with(Unit::format_rounded)),
        },
    };
    let table = table.with_context(|| format!("{} has no table {title:?}", experiment.name))?;
    ensure!(!table.rows.is_empty(), "{}: the table {title:?} is empty", experiment.name);
    Ok(table.markdown())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::report::testing::example;

    #[test]
    fn marked_places_are_replaced_and_all_else_stays() {
        let published = toml::from_str(r#"blocks.rest = "{cluster; no clients; CPU}\n""#).unwrap();
        let document = "a\n<!-- bench cluster: At rest -->\nold\n<!-- end -->\nb\n\
                        <!-- bench rest -->\nold\n<!-- end -->\nc\n";
        let updated = update_document(document, &example(), &published).unwrap();
        let table = "|  | CPU | watches |\n|---|---|---|\n| no clients | 0.10% | 1 |\n";
        assert!(updated.starts_with(&format!("a\n<!-- bench cluster: At rest -->\n{table}")), "{updated}");
        assert!(updated.ends_with("b\n<!-- bench rest -->\n0.10%\n<!-- end -->\nc\n"), "{updated}");
        assert_eq!(update_document(&updated, &example(), &published).unwrap(), updated);
    }

    #[test]
    fn figures_of_another_run_are_not_kept() {
        for marker in ["cluster: No such table", "other: costs", "no such block"] {
            let document = format!("<!-- bench {marker} -->\nold\n<!-- end -->");
            assert!(update_document(&document, &example(), &Published::default()).is_err(), "{marker}");
        }
    }

    #[test]
    fn results_of_mixed_builds_are_refused() {
        let [old, new] = [1, 2].map(|seconds| Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)));
        let update = |built| {
            let mut run = example();
            (run.experiments[0].conditions.built, run.experiments[1].conditions.built) = (new, built);
            update_document("", &run, &Published::default())
        };
        assert!(update(new).is_ok());
        for built in [old, None] {
            assert!(update(built).unwrap_err().to_string().ends_with("again: cluster"));
        }
    }

    #[test]
    fn page_of_the_project_has_each_block_once() {
        let page = include_str!("../../../docs/performance.md");
        let published: Published = toml::from_str(include_str!("../../published.toml")).unwrap();
        let markers = page.lines().filter_map(|line| line.strip_prefix(BEGIN)?.strip_suffix(" -->"));
        let mut names: Vec<_> = markers.filter(|marker| !marker.contains(": ")).collect();
        names.sort_unstable();
        assert_eq!(names, published.blocks.keys().collect::<Vec<_>>());
    }
}
