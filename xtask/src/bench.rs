//! `cargo xtask bench`: builds and runs pods-experiments, and checks the performance budgets.
//!
//! Results are stored in target/bench/ with a description of the machine. Compare only ratios within one run:
//! absolute values depend on the machine.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Instant, SystemTime};

use anyhow::{Context as _, Result};
use clap::Args;

use crate::package::Platform;
use crate::release;
use crate::setup::{self, Purpose};
use crate::shell::{exit_code, in_root, read_output, say, status, target};

const DOCUMENTS: [&str; 2] = ["docs/concepts/performance.md", "bench/README.md"];

/// The experiments, and whether each needs root: it creates cgroups or containers, enters namespaces, or
/// needs several callers that the server can distinguish.
const EXPERIMENTS: [(&str, bool); 19] = [
    ("compare", false),
    ("density", false),
    ("namespaces", true),
    ("new-pods", true),
    ("peaks", true),
    ("quota", true),
    ("neighbour", true),
    ("detect", true),
    ("kernel", true),
    ("lookups", true),
    ("socket", true),
    ("cluster", true),
    ("agent", true),
    ("dense", true),
    ("informers", true),
    ("shipper", true),
    ("fleet", true),
    ("moved", true),
    ("chart", true),
];

/// The arguments of `cargo xtask bench`.
#[derive(Args)]
pub(crate) struct BenchArguments {
    /// Experiments to run. Results of the others from the same day are kept [default: all].
    #[arg(value_parser = EXPERIMENTS.map(|(name, _)| name))]
    experiments: Vec<String>,
    /// Take less than half of the time. Shows large changes, but is not precise enough to publish, and leaves
    /// out the last release.
    #[arg(long)]
    quick: bool,
    /// Write the results into docs/concepts/performance.md, its plot and bench/README.md. All results of the
    /// day must be of one build. The tables of other experiments stay.
    #[arg(long)]
    publish: bool,
    /// Compare with the older results in this directory.
    #[arg(long, value_name = "DIR")]
    against: Option<PathBuf>,
}

/// Runs the experiments and prints a report. Fails if an experiment fails, or if the report shows a
/// regression.
pub(crate) fn execute(arguments: &BenchArguments) -> Result<ExitCode> {
    let is_root = rustix::process::geteuid().is_root();
    let is_wanted = |name: &'static str| {
        arguments.experiments.is_empty() || arguments.experiments.iter().any(|wanted| wanted == name)
    };
    setup::ensure(Purpose::Bench)?;
    if is_root && is_wanted("detect") {
        setup::ensure(Purpose::Containers)?;
    }
    if is_root
        && [
            "namespaces",
            "new-pods",
            "socket",
            "cluster",
            "agent",
            "dense",
            "informers",
            "shipper",
            "fleet",
            "moved",
            "chart",
        ]
        .into_iter()
        .any(is_wanted)
    {
        setup::ensure(Purpose::Cluster)?;
    }
    if is_root && is_wanted("chart") {
        setup::ensure(Purpose::Chart)?;
    }
    // The Dockerfile builds with this profile.
    let server = Platform::Native.build("release")?;
    let experiments = Platform::Native.build_experiments()?;
    // Sources without git can be measured, but not published.
    let commit =
        read_output(in_root("git").args(["describe", "--always", "--dirty", "--abbrev=8", "--exclude=*"]));
    let commit = if arguments.publish { Some(commit?) } else { commit.ok() };
    let has_comparison = is_wanted("compare") || (is_root && is_wanted("kernel"));
    let needs_last_release = has_comparison && commit.is_some() && !arguments.quick;
    if has_comparison && !needs_last_release {
        say("with --quick or without git, the last release is not measured, so no slowdown fails this run");
    }
    let release = if needs_last_release { Some(release::last_optimised()?) } else { None };

    let started = SystemTime::now();
    let mut failed = None;
    for (name, needs_root) in EXPERIMENTS.into_iter().filter(|(name, _)| is_wanted(name)) {
        if needs_root && !is_root {
            say(format_args!("skipping {name}, which needs root"));
            continue;
        }
        let start = Instant::now();
        let mut command = in_root(&experiments);
        match name {
            "quota" => command.args(["compare", "--cpu-quota", "0.2", "--rounds", "3"]),
            _ => command.arg(name),
        };
        command.arg("--ours").arg(&server).arg("--results").arg(results());
        if let Some(commit) = &commit {
            command.args(["--commit", commit.trim()]);
        }
        if let Some(release) = &release {
            command.arg("--release").arg(release);
        }
        if arguments.quick {
            command.arg("--quick");
            if name == "quota" {
                command.args(["--only", "get-at-rate"]);
            }
        }
        // Run the other experiments even if one fails.
        let ended = status(&mut command)?;
        say(format_args!("{name} took {} s", start.elapsed().as_secs()));
        if !ended.success() {
            failed = Some(ended);
        }
    }
    let mut report = in_root(&experiments);
    report.arg("report").arg(newest_results(started)?);
    report.args(["--budgets", "bench/budgets.toml"]);
    report.args(
        EXPERIMENTS.into_iter().filter(|(name, _)| is_wanted(name)).flat_map(|(name, _)| ["--only", name]),
    );
    if arguments.publish {
        report.args(DOCUMENTS.into_iter().flat_map(|document| ["--document", document]));
        report.args(["--published", "bench/published.toml"]);
    }
    if let Some(old) = &arguments.against {
        report.arg("--against").arg(old);
    }
    let reported = status(&mut report)?;
    Ok(exit_code(if reported.success() { failed.unwrap_or(reported) } else { reported }))
}

/// Returns the directory that has the results of all runs.
fn results() -> PathBuf {
    target().join("bench")
}

/// Returns the directory of the newest results. Fails if none were written since `started`.
fn newest_results(started: SystemTime) -> Result<PathBuf> {
    let entries = std::fs::read_dir(results()).context("reading the results")?;
    let newest = entries.flatten().filter_map(|entry| {
        let written = std::fs::metadata(entry.path().join("run.json")).ok()?.modified().ok()?;
        Some((written, entry.path()))
    });
    let newest = newest.max().filter(|(written, _)| *written >= started);
    newest.map(|(_, directory)| directory).context("pods-experiments stored no result")
}
