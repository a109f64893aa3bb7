//! `cargo xtask soak`: builds pods-experiments, and runs its soak.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;

use crate::setup::{self, Purpose};
use crate::shell::{cargo, exit_code, in_root, run, status, target};

/// The arguments of `cargo xtask soak`.
#[derive(Args)]
pub(crate) struct SoakArguments {
    /// For how long new faults begin. From 20 on, memory and descriptors must be flat in the second half.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_080))]
    minutes: u32,
    /// Chooses the faults and the changes, to repeat a run [default: a random one].
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Turn the kubelet's Pods API off, so that the server probes pods in an outage.
    #[arg(long)]
    without_kubelet_api: bool,
}

/// Runs `cargo xtask soak`.
pub(crate) fn execute(arguments: &SoakArguments) -> Result<ExitCode> {
    setup::ensure(Purpose::Cluster)?;
    // The build of the tests, because it checks its assertions.
    run(cargo().args(["build", "--workspace", "--tests"]))?;
    // A build during the soak must not change the program of the next server.
    let copy = tempfile::tempdir_in(target())?;
    let program = copy.path().join("pods-api");
    std::fs::copy(target().join("debug/pods-api"), &program)?;
    let mut soak = in_root(target().join("debug/pods-experiments"));
    soak.args(["soak", &format!("--minutes={}", arguments.minutes)]);
    soak.args(arguments.seed.map(|seed| format!("--seed={seed}")));
    soak.args(arguments.without_kubelet_api.then_some("--without-kubelet-api"));
    soak.arg("--ours").arg(program).arg("--results").arg(target().join("soak"));
    Ok(exit_code(status(&mut soak)?))
}
