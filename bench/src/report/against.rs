//! Compares a run with an older one. It compares ratios, because times depend on the machine and the day.

use pods_bench::text::TextTable;
use pods_bench::units::significant;

use super::ratio::{ComparedFigure, Ratio};
use super::results::Run;

/// Smaller changes than this share are neither better nor worse.
const NOTABLE: f64 = 0.1;

/// Returns the ratios of the first server to the others that both runs contain.
pub(crate) fn compare_runs(new: &Run, old: &Run) -> TextTable {
    let mut table =
        TextTable::new("Against the older run", &["workload", "figure", "ratio", "old", "new", "change"]);
    for experiment in &new.experiments {
        let Some(older) = old.experiment(&experiment.name) else { continue };
        for workload in &experiment.workloads {
            let Some(older) = older.workload(&workload.id) else { continue };
            let Some((first, others)) = workload.servers.split_first() else { continue };
            for (other, compared) in
                others.iter().flat_map(|other| ComparedFigure::ALL.map(|each| (other, each)))
            {
                let ratios = older.ratio(&first.server, &other.server, compared).zip(workload.ratio(
                    &first.server,
                    &other.server,
                    compared,
                ));
                let Some((then, now)) = ratios else { continue };
                table.row(vec![
                    format!("{}, {}", experiment.name, workload.id),
                    compared.name().to_owned(),
                    format!("{} over {}", first.server, other.server),
                    significant(then.spread.median),
                    significant(now.spread.median),
                    change(&then, &now),
                ]);
            }
        }
    }
    table
}

/// Describes a change if the ranges of both runs do not overlap.
fn change(old: &Ratio, new: &Ratio) -> String {
    let old = old.spread;
    let new = new.spread;
    if new.min <= old.max && old.min <= new.max {
        return "within noise".to_owned();
    }
    let share = new.median / old.median - 1.0;
    let word = match share {
        share if share.abs() < NOTABLE => "",
        share if share > 0.0 => " worse",
        _ => " better",
    };
    format!("{:+.0}%{word}", share * 1e2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::testing::example;

    #[test]
    fn only_ranges_that_do_not_overlap_are_a_change() {
        let (old, mut new) = (example(), example());
        let change = |new: &Run, old: &Run| compare_runs(new, old).rows[0].last().unwrap().clone();
        assert_eq!(change(&new, &old), "within noise");
        for sample in &mut new.experiments[0].workloads[0].servers[0].samples {
            sample.cpu_micros *= 2.0;
        }
        assert_eq!(change(&new, &old), "+100% worse");
        assert_eq!(change(&old, &new), "-50% better");
    }

    #[test]
    fn workloads_of_one_run_are_left_out() {
        let mut old = example();
        old.experiments.remove(0);
        assert!(compare_runs(&example(), &old).rows.is_empty());
    }
}
