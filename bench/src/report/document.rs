//! Writes figures of a run into a Markdown document.
//!
//! The document marks each place with `<!-- bench NAME -->` before it, and `<!-- end -->` after it. The name
//! is that of a block of [`Published`], or `EXPERIMENT: TITLE` for a whole table. The title is that of a
//! table of the experiment, the ID of a workload, `costs` for the CPU time by workload and server, `p50` or
//! `p99` for the latency, or `conditions` for the machine and its load.
//!
//! A place stays as it is unless the run has all its experiments. So the tables of a document can be from
//! different runs, and each block should name its own in a footnote.

use anyhow::{Context as _, ensure};
use pods_bench::units::Unit;

use super::footnotes;
use super::published::{Published, fill, is_measured};
use super::ratio::ComparedFigure;
use super::results::{Experiment, Run};

const BEGIN: &str = "<!-- bench ";
const END: &str = "<!-- end -->";

/// A document with the figures of a run.
#[derive(Debug)]
pub(crate) struct UpdatedDocument<'a> {
    pub(crate) text: String,
    /// The markers of the places that need an experiment which the run lacks.
    pub(crate) kept: Vec<&'a str>,
}

/// Replaces the marked places whose experiments the run has. Fails if an experiment lacks a figure, or
/// if the run has measured more than one build.
pub(crate) fn update_document<'a>(
    document: &'a str,
    run: &Run,
    published: &Published,
) -> anyhow::Result<UpdatedDocument<'a>> {
    ensure_one_build(run)?;
    let mut parts = document.split(BEGIN);
    let mut text = parts.next().unwrap_or_default().to_owned();
    let mut kept = Vec::new();
    for part in parts {
        let (marker, rest) = part.split_once(" -->\n").context("a marker has no end")?;
        let (old, rest) = rest.split_once(END).with_context(|| format!("{marker:?} has no {END}"))?;
        let new = new_text(marker, run, published)?;
        if new.is_none() {
            kept.push(marker);
        }
        text.extend([BEGIN, marker, " -->\n", new.as_deref().unwrap_or(old), END, rest]);
    }
    Ok(UpdatedDocument { text: footnotes::share(&text), kept })
}

/// Returns the text for a marked place, or `None` if the run lacks one of its experiments.
fn new_text(marker: &str, run: &Run, published: &Published) -> anyhow::Result<Option<String>> {
    if let Some((name, title)) = marker.split_once(": ") {
        return run.experiment(name).map(|experiment| whole_table(run, experiment, title)).transpose();
    }
    let block = published.blocks.get(marker);
    let block = block.with_context(|| format!("the file of --published has no block {marker:?}"))?;
    if !is_measured(block, run) {
        return Ok(None);
    }
    fill(block, run).map(Some)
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
        let updated = update_document(document, &example(), &published).unwrap().text;
        let table = "|  | CPU | watches |\n|---|---|---|\n| no clients | 0.10% | 1 |\n";
        assert!(updated.starts_with(&format!("a\n<!-- bench cluster: At rest -->\n{table}")), "{updated}");
        assert!(updated.ends_with("b\n<!-- bench rest -->\n0.10%\n<!-- end -->\nc\n"), "{updated}");
        assert_eq!(update_document(&updated, &example(), &published).unwrap().text, updated);
    }

    #[test]
    fn place_stays_unless_the_run_has_all_its_experiments() {
        let blocks = r#"blocks.new = "{cluster}\n"
                        blocks.mixed = "{cluster} {other; row; column}"
                        blocks.caption = "{run of cluster, other}""#;
        let place = |marker, text| format!("<!-- bench {marker} -->\n{text}\n<!-- end -->\n");
        let kept = ["mixed", "caption", "other: costs"];
        let old_places = kept.map(|marker| place(marker, "old")).concat();
        let document = place("new", "old") + &old_places;
        let updated = update_document(&document, &example(), &toml::from_str(blocks).unwrap()).unwrap();
        assert_eq!(updated.text, place("new", "On a Kubernetes node") + &old_places);
        assert_eq!(updated.kept, kept);
    }

    #[test]
    fn document_that_the_run_cannot_update_is_an_error() {
        for marker in ["cluster: No such table", "no such block"] {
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
            update_document("", &run, &Published::default()).map(|updated| updated.text)
        };
        assert!(update(new).is_ok());
        for built in [old, None] {
            assert!(update(built).unwrap_err().to_string().ends_with("again: cluster"));
        }
    }

    #[test]
    fn pages_of_the_project_have_each_block_once() {
        let pages =
            [include_str!("../../../docs/concepts/performance.md"), include_str!("../../README.md")].concat();
        let published: Published = toml::from_str(include_str!("../../published.toml")).unwrap();
        let markers = pages.lines().filter_map(|line| line.strip_prefix(BEGIN)?.strip_suffix(" -->"));
        let mut names: Vec<_> = markers.filter(|marker| !marker.contains(": ")).collect();
        names.sort_unstable();
        assert_eq!(names, published.blocks.keys().collect::<Vec<_>>());
        for (name, block) in &published.blocks {
            assert!(block.contains("{run"), "{name} does not name its commit and its machine");
        }
    }
}
