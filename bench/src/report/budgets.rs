//! Budgets: the goals for ratios and figures. A budget that the last release misses also has a ceiling, which
//! guards against a regression.

use std::fmt;
use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::ratio::ComparedFigure;
use super::results::{PODS_API, Run};
use super::units::{Unit, significant};
use crate::measure::Spread;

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
    pub(crate) workload: String,
    /// The other server.
    over: String,
    compared: ComparedFigure,
    at_most: f64,
    ceiling: Option<f64>,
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
    ceiling: Option<f64>,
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
    /// The budget is missed, but its ceiling is not.
    BelowCeiling,
    Missed,
    NotMeasured,
}

impl BudgetOutcome {
    fn new(values: &[f64], spread: &Spread, at_most: f64, ceiling: Option<f64>, is_exact: bool) -> Self {
        match (spread.median <= at_most, spread.max <= at_most, spread.min > at_most) {
            (_, true, _) => Self::Kept,
            (true, ..) => Self::ProbablyKept,
            (_, _, true) if ceiling.is_some_and(|ceiling| spread.min <= ceiling) => Self::BelowCeiling,
            (_, _, true) if values.len() > 1 || is_exact => Self::Missed,
            _ => Self::ProbablyMissed,
        }
    }
}

impl fmt::Display for BudgetOutcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Kept => "kept",
            Self::ProbablyKept => "unclear (noise), probably kept",
            Self::ProbablyMissed => "unclear (noise), probably missed",
            Self::BelowCeiling => "missed, but no regression",
            Self::Missed => "MISSED",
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
        ratios.map(|budget| budget.check(run)).chain(figures.flat_map(|budget| budget.check(run))).collect()
    }
}

impl RatioBudget {
    fn check(&self, run: &Run) -> Finding {
        let Self { experiment, workload, over, compared, at_most, ceiling, why } = self;
        let compared_name = compared.name();
        let mut finding = Finding {
            outcome: BudgetOutcome::NotMeasured,
            budget: format!(
                "{experiment}, {workload}: {compared_name} over {over} at most {at_most}{}",
                with_ceiling(*ceiling)
            ),
            measured: None,
            why: why.clone(),
        };
        let workload = run.experiment(experiment).and_then(|experiment| experiment.workload(workload));
        if let Some(ratio) = workload.and_then(|workload| workload.ratio(PODS_API, over, *compared)) {
            finding.outcome = BudgetOutcome::new(&ratio.rounds, &ratio.spread, *at_most, *ceiling, false);
            finding.measured = Some(with_range(&ratio.spread, significant));
        }
        finding
    }
}

impl FigureBudget {
    fn check(&self, run: &Run) -> Vec<Finding> {
        let Self { experiment, row, column, at_most, ceiling, why } = self;
        let finding = |outcome, row: &str, limit: String, measured| Finding {
            outcome,
            budget: format!("{experiment}, {row}: {column} at most {limit}{}", with_ceiling(*ceiling)),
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
            let outcome = BudgetOutcome::new(&figure.values, &spread, *at_most, *ceiling, unit.is_exact());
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

fn with_ceiling(ceiling: Option<f64>) -> String {
    ceiling.map(|ceiling| format!(", ceiling {ceiling}")).unwrap_or_default()
}

/// Formats the median, and the range if its ends differ.
pub(super) fn with_range(spread: &Spread, format: impl Fn(f64) -> String) -> String {
    let [median, min, max] = [spread.median, spread.min, spread.max].map(format);
    if min == max { median } else { format!("{median} ({min} to {max})") }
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
    fn figure_is_compared_in_its_unit() {
        let outcome = |rest: &str| outcomes(&format!("[[figure]]\nexperiment='cluster'\nwhy='w'\n{rest}"));
        assert_eq!(outcome("column='watches'\nat_most=1"), [BudgetOutcome::Kept, BudgetOutcome::Kept]);
        assert_eq!(outcome("column='watches'\nat_most=0"), [BudgetOutcome::Missed, BudgetOutcome::Missed]);
        assert_eq!(outcome("column='watches'\nat_most=0\nceiling=1"), [BudgetOutcome::BelowCeiling; 2]);
        assert_eq!(outcome("column='watches'\nat_most=0\nceiling=0.5"), [BudgetOutcome::Missed; 2]);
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
