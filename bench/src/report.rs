//! Stores results, shows them as text and as an HTML page, and compares them with budgets and older results.

mod against;
mod budgets;
mod document;
mod footnotes;
mod machine;
mod page;
mod plot;
mod published;
mod ratio;
mod results;
mod tables;
#[cfg(test)]
mod testing;

pub(crate) use against::compare_runs;
pub(crate) use budgets::{BudgetOutcome, Budgets};
pub(crate) use document::update_document;
pub(crate) use machine::{ConditionsClock, Machine};
pub(crate) use page::page;
pub(crate) use published::Published;
pub(crate) use ratio::ComparedFigure;
pub(crate) use results::{
    Experiment, Figures, LAST_RELEASE, PODS_API, Plot, PlotAxis, PlotLine, Run, WorkloadResult,
};
pub(crate) use tables::summary;
