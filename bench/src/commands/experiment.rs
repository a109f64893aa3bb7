//! Runs an experiment, stores its results and prints them.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use pods_bench::text::{print, print_json, progress_done};

use super::report::RUN_FILE;
use crate::report::{ConditionsClock, Experiment, Machine, Run, summary};
use crate::setup::ExperimentSetup;

/// The options of an experiment, and those that all experiments have.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ExperimentCommand<O: clap::Args> {
    #[command(flatten)]
    options: O,
    /// The pods-api program to measure. Some experiments can measure the comparison servers without it.
    #[arg(long, value_name = "PROGRAM")]
    ours: Option<PathBuf>,
    /// The commit from which that program was built.
    #[arg(long)]
    commit: Option<String>,
    /// The pods-api of the last release, with which `compare` compares CPU times, and `kernel` the memory.
    #[arg(long, value_name = "PROGRAM")]
    release: Option<PathBuf>,
    /// Measure less, in a fraction of the time.
    #[arg(long)]
    quick: bool,
    /// Store the results in DIR/DATE-CPU-KERNEL. Results of other experiments there are kept.
    #[arg(long, value_name = "DIR")]
    results: Option<PathBuf>,
    /// Print the results as JSON.
    #[arg(long)]
    json: bool,
}

impl<O: clap::Args> ExperimentCommand<O> {
    pub(super) fn execute(
        &self,
        experiment: impl FnOnce(&O, &ExperimentSetup) -> anyhow::Result<Experiment>,
    ) -> anyhow::Result<()> {
        let setup = ExperimentSetup::new(self.ours.as_deref(), self.release.as_deref(), self.quick)?;
        // Call this before the experiment pins this thread to one CPU, which would then be the only one it
        // sees.
        let machine = Machine::this()?;
        let clock = ConditionsClock::start(self.ours.as_deref(), self.commit.clone())?;
        let results = experiment(&self.options, &setup);
        progress_done();
        let results = Experiment { conditions: clock.finish()?, ..results? };
        let mut run = Run::new(machine.clone());
        run.add(results.clone());
        if self.json {
            print_json(&run)?;
        } else {
            print(&summary(&run));
        }
        if let Some(parent) = &self.results {
            store(results, machine, parent, &clock.date())?;
        }
        Ok(())
    }
}

fn store(results: Experiment, machine: Machine, parent: &Path, date: &str) -> anyhow::Result<()> {
    let directory = parent.join(machine.directory_name(date));
    std::fs::create_dir_all(&directory).with_context(|| format!("creating {}", directory.display()))?;
    let path = directory.join(RUN_FILE);
    let mut run = if path.exists() { Run::read(&path)? } else { Run::new(machine) };
    run.add(results);
    run.write(&path)
}
