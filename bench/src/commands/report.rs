//! `pods-experiments report`: shows stored results, and compares them with budgets and older results.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use pods_bench::text::print;

use crate::report::{self, BudgetOutcome, Budgets, Published, Run};

pub(super) const RUN_FILE: &str = "run.json";
const PAGE_FILE: &str = "index.html";

/// Options of `report`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ReportOptions {
    /// Directory of the results.
    directory: PathBuf,
    /// Directory of older results to compare with.
    #[arg(long, value_name = "DIR")]
    against: Option<PathBuf>,
    /// Show only these experiments. The page and the documents still have all.
    #[arg(long, value_name = "EXPERIMENT")]
    only: Vec<String>,
    /// File with budgets. The exit code is 1 if a measurement has failed, or if a result is worse than the
    /// last release's.
    #[arg(long, value_name = "FILE")]
    budgets: Option<PathBuf>,
    /// Markdown document whose tables to replace with those of the results, which must be of one build.
    /// The tables of other experiments stay. Can be repeated. The plot is beside the first document.
    #[arg(long, value_name = "FILE")]
    document: Vec<PathBuf>,
    /// File that chooses the figures of the documents and of the plot.
    #[arg(long, value_name = "FILE", requires = "document")]
    published: Option<PathBuf>,
}

pub(super) fn report(options: &ReportOptions) -> anyhow::Result<ExitCode> {
    let run = Run::read(&options.directory.join(RUN_FILE))?;
    let mut shown = run.clone();
    shown.experiments.retain(|experiment| options.only.is_empty() || options.only.contains(&experiment.name));
    print(&report::summary(&shown));
    let against =
        options.against.as_ref().map(|directory| Run::read(&directory.join(RUN_FILE))).transpose()?;
    let against = against.map(|older| report::compare_runs(&shown, &older));
    if let Some(table) = &against {
        print(&table.to_string());
    }
    let budgets = options.budgets.as_deref().map(Budgets::read).transpose()?.unwrap_or_default();
    let findings = budgets.check(&shown);
    if !findings.is_empty() {
        print("\nBudgets\n");
    }
    for finding in &findings {
        let measured = finding.measured.as_ref().map_or_else(String::new, |measured| format!(": {measured}"));
        print(&format!("{:<32}  {}{measured}\n", finding.outcome, finding.budget));
    }
    let page = options.directory.join(PAGE_FILE);
    std::fs::write(&page, report::page(&run, &budgets.check(&run), against.as_ref())?)
        .with_context(|| format!("writing {}", page.display()))?;
    print(&format!("\nThe same as a page: {}\n", page.display()));
    let mut published = options.published.as_deref().map(Published::read).transpose()?.unwrap_or_default();
    for path in &options.document {
        publish(path, &run, &published).with_context(|| format!("updating {}", path.display()))?;
        published.plot = None;
    }
    let mut totals = BTreeMap::<_, usize>::new();
    for finding in &findings {
        *totals.entry(finding.outcome).or_default() += 1;
    }
    print("\n");
    for (outcome, budgets) in &totals {
        print(&format!("{budgets:>4}  {outcome}\n"));
    }
    let mut has_failed = totals.contains_key(&BudgetOutcome::Regression);
    for experiment in shown.experiments.iter().filter(|experiment| experiment.has_failed()) {
        print(&format!("A part of {} has FAILED. Its note has the error.\n", experiment.name));
        has_failed = true;
    }
    Ok(if has_failed && options.budgets.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Updates a document and its plot, as far as the run has their experiments. Changes neither if one of these
/// experiments lacks a figure.
fn publish(document: &Path, run: &Run, published: &Published) -> anyhow::Result<()> {
    let old_text = std::fs::read_to_string(document)?;
    let updated = report::update_document(&old_text, run, published)?;
    if let Some(plot) = &published.plot
        && plot.is_measured_in(run)
    {
        let path = document.with_file_name(&plot.file);
        std::fs::write(&path, plot.draw(run)?).with_context(|| format!("writing {}", path.display()))?;
    }
    if !updated.kept.is_empty() {
        print(&format!("These places keep the figures of an earlier run: {}\n", updated.kept.join("; ")));
    }
    Ok(std::fs::write(document, updated.text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets_of_the_project_name_existing_workloads() {
        let budgets = Budgets::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("budgets.toml")).unwrap();
        assert!(!budgets.ratio.is_empty() && !budgets.figure.is_empty());
        for workload in budgets.ratio.iter().flat_map(|budget| &budget.workload) {
            assert!(crate::compare::ALL.iter().any(|it| it.id == workload), "{workload}");
        }
    }
}
