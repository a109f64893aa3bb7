//! Budgets: the goals for ratios and figures. A missed goal is only reported, because it can depend on the
//! machine. A budget that compares with the last release in the same run finds a regression.

use std::fmt;
use std::path::Path;

use anyhow::Context as _;
use pods_bench::measure::Spread;
use pods_bench::units::{Unit, significant, with_range};
use serde::{Deserialize, Serialize};

use super::ratio::ComparedFigure;
use super::results::{LAST_RELEASE, PODS_API, Run};

/// The contents of a budget file.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Budgets {
    #[serde(default)]
    pub(crate) ratio: Vec<RatioBudget>,
    #[serde(default)]
    pub(crate) figure: Vec<FigureBudget>,
}

/// The most that pods-api may take, as a multiple of what another server takes.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RatioBudget {
    pub(crate) experiment: String,
    /// Without a workload, the budget applies to each one that both servers have run.
    pub(crate) workload: Option<String>,
    /// The other server.
    over: String,
    compared: ComparedFigure,
    at_most: f64,
    /// What the budget protects.
    why: String,
}

/// The largest value of a figure, in its unit.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FigureBudget {
    experiment: String,
    /// Without a row, the budget applies to each row with the column.
    row: Option<String>,
    column: String,
    at_most: f64,
    /// Whether the figure is a ratio to the last release.
    #[serde(default)]
    against_release: bool,
    why: String,
}

/// Whether a run keeps a budget.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Finding {
    pub(crate) outcome: BudgetOutcome,
    /// The figure and its limit.
    pub(crate) budget: String,
    pub(crate) measured: Option<String>,
    why: String,
}

/// Whether a budget is kept. Ordered from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "String")]
pub(crate) enum BudgetOutcome {
    Kept,
    /// The median is within the budget, but not every round.
    ProbablyKept,
    /// The median exceeds the budget, but not every round, or there was only one.
    ProbablyMissed,
    Missed,
    /// A budget that compares with the last release is missed.
    Regression,
    NotMeasured,
}

impl BudgetOutcome {
    fn new(values: &[f64], spread: &Spread, at_most: f64, is_exact: bool) -> Self {
        match (spread.median <= at_most, spread.max <= at_most, spread.min > at_most) {
            (_, true, _) => Self::Kept,
            (true, ..) => Self::ProbablyKept,
            (_, _, true) if values.len() > 1 || is_exact => Self::Missed,
            _ => Self::ProbablyMissed,
        }
    }

    /// Turns a miss into a regression if the budget compares with the last release.
    fn against_release_if(self, is_against_release: bool) -> Self {
        if self == Self::Missed && is_against_release { Self::Regression } else { self }
    }
}

impl fmt::Display for BudgetOutcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Kept => "kept",
            Self::ProbablyKept => "unclear (noise), probably kept",
            Self::ProbablyMissed => "unclear (noise), probably missed",
            Self::Missed => "missed",
            Self::Regression => "REGRESSION",
            Self::NotMeasured => "not measured",
        })
    }
}

impl From<BudgetOutcome> for String {
    fn from(outcome: BudgetOutcome) -> Self {
        outcome.to_string()
    }
}

impl Budgets {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        toml::from_str(&text).with_context(|| format!("decoding {}", path.display()))
    }

    /// Compares a run with the budgets of its experiments.
    pub(crate) fn check(&self, run: &Run) -> Vec<Finding> {
        let ratios = self.ratio.iter().filter(|budget| run.experiment(&budget.experiment).is_some());
        let figures = self.figure.iter().filter(|budget| run.experiment(&budget.experiment).is_some());
        ratios
            .flat_map(|budget| budget.check(run))
            .chain(figures.flat_map(|budget| budget.check(run)))
            .collect()
    }
}

impl RatioBudget {
    fn check(&self, run: &Run) -> Vec<Finding> {
        let Self { experiment, workload, over, compared, at_most, why } = self;
        let finding = |outcome, workload: &str, measured| Finding {
            outcome,
            budget: format!("{experiment}, {workload}: {} over {over} at most {at_most}", compared.name()),
            measured,
            why: why.clone(),
        };

        let mut findings = Vec::new();
        let results = run.experiment(experiment).into_iter().flat_map(|experiment| &experiment.workloads);
        for result in results.filter(|result| workload.as_ref().is_none_or(|id| result.id == *id)) {
            let Some(ratio) = result.ratio(PODS_API, over, *compared) else { continue };
            let outcome = BudgetOutcome::new(&ratio.rounds, &ratio.spread, *at_most, false);
            let measured = with_range(&ratio.spread, significant);
            findings.push(finding(
                outcome.against_release_if(over == LAST_RELEASE),
                &result.id,
                Some(measured),
            ));
        }
        if findings.is_empty() {
            return vec![finding(
                BudgetOutcome::NotMeasured,
                workload.as_deref().unwrap_or("each workload"),
                None,
            )];
        }
        findings
    }
}

impl FigureBudget {
    fn check(&self, run: &Run) -> Vec<Finding> {
        let Self { experiment, row, column, at_most, against_release, why } = self;
        let finding = |outcome, row: &str, limit: String, measured| Finding {
            outcome,
            budget: format!("{experiment}, {row}: {column} at most {limit}"),
            measured,
            why: why.clone(),
        };
        let tables = run.experiment(experiment).into_iter().flat_map(|experiment| &experiment.tables);
        let figures = tables
            .flat_map(|table| &table.cells)
            .filter(|figure| figure.column == *column && row.as_ref().is_none_or(|row| figure.row == *row));
        let findings = figures.filter_map(|figure| {
            let unit: Unit = figure.unit;
            let spread = Spread::of(&figure.values)?;
            let outcome = BudgetOutcome::new(&figure.values, &spread, *at_most, unit.is_exact())
                .against_release_if(*against_release);
            let measured = with_range(&spread, |value| unit.format(value));
            Some(finding(outcome, &figure.row, unit.format(*at_most), Some(measured)))
        });
        let findings: Vec<_> = findings.collect();
        if findings.is_empty() {
            let row = row.as_deref().unwrap_or("each row");
            return vec![finding(BudgetOutcome::NotMeasured, row, at_most.to_string(), None)];
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::testing::example;

    fn outcomes(budgets: &str) -> Vec<BudgetOutcome> {
        let budgets: Budgets = toml::from_str(budgets).unwrap();
        budgets.check(&example()).into_iter().map(|finding| finding.outcome).collect()
    }

    #[test]
    fn ratio_is_compared_by_median_and_range() {
        let outcome = |workload: &str, at_most: f64| {
            outcomes(&format!(
                "[[ratio]]\nexperiment='compare'\nworkload='{workload}'\nover='tonic'\ncompared='cpu'\n\
                 at_most={at_most}\nwhy='w'\n"
            ))
        };
        // The example's ratio is 0.5, from 0.4 to 0.6.
        assert_eq!(outcome("get", 0.6), [BudgetOutcome::Kept]);
        assert_eq!(outcome("get", 0.55), [BudgetOutcome::ProbablyKept]);
        assert_eq!(outcome("get", 0.45), [BudgetOutcome::ProbablyMissed]);
        assert_eq!(outcome("get", 0.35), [BudgetOutcome::Missed]);
        assert_eq!(outcome("list", 0.35), [BudgetOutcome::NotMeasured]);
    }

    #[test]
    fn regression_is_a_miss_against_the_last_release_in_every_round() {
        let mut run = example();
        let servers =
            run.experiments.iter_mut().flat_map(|it| &mut it.workloads).flat_map(|it| &mut it.servers);
        for server in servers.filter(|server| server.server == "tonic") {
            server.server = LAST_RELEASE.to_owned();
        }
        // The ratio of the first workload is 0.5, from 0.4 to 0.6.
        for (at_most, expected) in [(0.45, BudgetOutcome::ProbablyMissed), (0.35, BudgetOutcome::Regression)]
        {
            let budget = format!(
                "[[ratio]]\nexperiment='compare'\nover='last-release'\ncompared='cpu'\nat_most={at_most}\nwhy='w'"
            );
            assert_eq!(toml::from_str::<Budgets>(&budget).unwrap().check(&run)[0].outcome, expected);
        }
    }

    #[test]
    fn figure_is_compared_in_its_unit() {
        let outcome = |rest: &str| outcomes(&format!("[[figure]]\nexperiment='cluster'\nwhy='w'\n{rest}"));
        assert_eq!(outcome("column='watches'\nat_most=1"), [BudgetOutcome::Kept, BudgetOutcome::Kept]);
        assert_eq!(outcome("column='watches'\nat_most=0"), [BudgetOutcome::Missed, BudgetOutcome::Missed]);
        assert_eq!(
            outcome("column='watches'\nat_most=0\nagainst_release=true"),
            [BudgetOutcome::Regression; 2]
        );
        assert_eq!(outcomes("[[figure]]\nexperiment='not run'\nwhy='w'\ncolumn='CPU'\nat_most=1"), []);
        // Measured once, with 0.1% and 0.2%.
        assert_eq!(
            outcome("column='CPU'\nat_most=0.15"),
            [BudgetOutcome::Kept, BudgetOutcome::ProbablyMissed]
        );
        assert_eq!(outcome("column='CPU'\nrow='100 clients'\nat_most=0.2"), [BudgetOutcome::Kept]);
        assert_eq!(outcome("column='CPU'\nrow='7 clients'\nat_most=0.2"), [BudgetOutcome::NotMeasured]);
    }

    #[test]
    fn misspelt_budget_is_an_error() {
        assert!(toml::from_str::<Budgets>("[[ratios]]\n").is_err());
    }
}
