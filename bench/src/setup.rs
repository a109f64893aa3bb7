//! What the command line gives to each experiment.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_bench::process::{STEP, catch_signals};
use pods_bench::text::progress;

use crate::generate::PodPlan;
use crate::launch::{self, ServerProgram, SimulatedNode};

/// The program to measure, the CPUs to use, and the state of the signal handler.
pub(crate) struct ExperimentSetup {
    pods_api: Option<PathBuf>,
    /// The program of the last release.
    pub(crate) release: Option<PathBuf>,
    pub(crate) is_quick: bool,
    /// A CPU for the server and another one for the client. `None` if this process may use only one.
    cpus: Option<(usize, usize)>,
    /// Set by SIGINT and SIGTERM. Their default action would end the process without removing servers and
    /// files.
    interrupted: Arc<AtomicBool>,
}

impl ExperimentSetup {
    pub(crate) fn new(
        pods_api: Option<&Path>,
        release: Option<&Path>,
        is_quick: bool,
    ) -> anyhow::Result<Self> {
        let absolute = |path: &Path| {
            path.canonicalize().with_context(|| format!("looking for the program {}", path.display()))
        };
        Ok(Self {
            pods_api: pods_api.map(absolute).transpose()?,
            release: release.map(absolute).transpose()?,
            is_quick,
            cpus: launch::cpus()?,
            interrupted: catch_signals()?,
        })
    }

    /// The path of pods-api. Fails if the command line does not name it.
    pub(crate) fn pods_api(&self) -> anyhow::Result<&Path> {
        self.pods_api.as_deref().context("--ours is missing: this experiment needs the pods-api program")
    }

    /// pods-api with additional arguments. `name` is its name in results.
    pub(crate) fn program(
        &self,
        name: &'static str,
        arguments: &'static [&'static str],
    ) -> anyhow::Result<ServerProgram> {
        Ok(ServerProgram { name, pods_api: Some((self.pods_api()?.to_owned(), arguments)) })
    }

    /// Creates a simulated node. Its servers use one CPU, and this thread and its later children use another
    /// one.
    pub(crate) fn simulated_node(
        &self,
        plan: PodPlan,
        cpu_quota: Option<f64>,
    ) -> anyhow::Result<SimulatedNode> {
        if let Some((_, client)) = self.cpus {
            launch::pin(client)?;
        }
        SimulatedNode::new(plan, self.cpus.map(|(server, _)| server), cpu_quota)
    }

    /// Shows what is measured next. Fails after a signal.
    pub(crate) fn step(&self, text: &str) -> anyhow::Result<()> {
        progress(text);
        self.check_for_signal()
    }

    /// Sleeps. Fails after a signal.
    pub(crate) fn wait(&self, period: Duration) -> anyhow::Result<()> {
        self.wait_until(Instant::now() + period)
    }

    pub(crate) fn wait_until(&self, end: Instant) -> anyhow::Result<()> {
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            self.check_for_signal()?;
            std::thread::sleep(left.min(STEP));
        }
        Ok(())
    }

    /// Fails after a signal.
    pub(crate) fn check_for_signal(&self) -> anyhow::Result<()> {
        ensure!(!self.interrupted.load(Ordering::Relaxed), "interrupted");
        Ok(())
    }
}
