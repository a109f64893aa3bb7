//! `cargo xtask fuzz`: runs each fuzz target for a while, with the same stable compiler as all other builds.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use crate::setup::{self, Purpose};
use crate::shell::{self, cargo, in_root, read_output, root, say};

const DIRECTORY: &str = "pods-api/fuzz";

/// The default time for each target.
pub(crate) const SECONDS: u32 = 60;

/// These targets start from the example manifests. From nothing, they would hardly find a valid pod.
const READ_MANIFESTS: [&str; 4] = ["inject", "json_text", "manifest", "yaml_text"];

/// The arguments of `cargo xtask fuzz`.
#[derive(Args)]
pub(crate) struct FuzzArguments {
    /// Targets to run [default: all].
    targets: Vec<String>,
    /// Seconds for each target.
    #[arg(long, default_value_t = SECONDS, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
}

/// Runs `cargo xtask fuzz`.
pub(crate) fn execute(arguments: &FuzzArguments) -> Result<ExitCode> {
    run(&arguments.targets, arguments.seconds).map(|()| ExitCode::SUCCESS)
}

/// Runs the targets, or all if none is named, one on each core. Goes on after a failure.
pub(crate) fn run(targets: &[String], seconds: u32) -> Result<()> {
    setup::ensure(Purpose::Fuzz)?;
    let known = read_output(cargo().args(["fuzz", "list", "--fuzz-dir", DIRECTORY]))?;
    let known: Vec<String> = known.lines().map(str::to_owned).collect();
    for target in targets {
        ensure!(known.contains(target), "there is no fuzz target {target}; there are: {}", known.join(", "));
    }
    let targets = if targets.is_empty() { &known } else { targets };
    let programs = &build()?;
    let batches = targets.chunks(thread::available_parallelism().map_or(1, usize::from));
    let count = batches.len();
    let mut failed = Vec::new();
    for (number, batch) in (1..).zip(batches) {
        say(format_args!("{number} of {count}, for {seconds} s: {}", batch.join(", ")));
        thread::scope(|scope| {
            let runs: Vec<_> =
                batch.iter().map(|target| scope.spawn(move || fuzz(programs, target, seconds))).collect();
            for (target, run) in batch.iter().zip(runs) {
                if let Err(error) = run.join().expect("the thread does not panic") {
                    say(format_args!("{target} FAILED: {error:#}"));
                    failed.push(target.as_str());
                }
            }
        });
    }
    ensure!(failed.is_empty(), "{} failed; the inputs are in {DIRECTORY}/artifacts", failed.join(", "));
    Ok(())
}

/// Builds all targets. Returns the directory of their programs.
fn build() -> Result<PathBuf> {
    let host = read_output(in_root("rustc").args(["--print", "host-tuple"]))?;
    let directory = root().join(DIRECTORY).join("target");
    let mut build = cargo();
    // Sanitizers need a nightly compiler, and the code under test contains no unsafe code.
    build.args(["fuzz", "build", "--fuzz-dir", DIRECTORY, "--sanitizer", "none", "--codegen-units", "256"]);
    shell::run(build.args(["--target", host.trim(), "--target-dir"]).arg(&directory))?;
    Ok(directory.join(host.trim()).join("release"))
}

/// Runs one target. `cargo fuzz run` would build it again whenever a file has changed.
fn fuzz(programs: &Path, target: &str, seconds: u32) -> Result<()> {
    let [corpus, artifacts] = ["corpus", "artifacts"].map(|kind| format!("{DIRECTORY}/{kind}/{target}/"));
    for directory in [&corpus, &artifacts] {
        fs::create_dir_all(root().join(directory)).with_context(|| format!("creating {directory}"))?;
    }
    let program = programs.join(target);
    let output = in_root(&program)
        // By default, one input may take 20 minutes.
        .args(["-timeout=30", "-verbosity=0", "-print_funcs=0", "-print_final_stats=1"])
        .args([format!("-max_total_time={seconds}"), format!("-artifact_prefix={artifacts}")])
        // libFuzzer writes only to the first directory.
        .arg(corpus)
        .args(READ_MANIFESTS.contains(&target).then_some("examples/manifests"))
        .output()
        .with_context(|| format!("starting {}", program.display()))?;
    let log = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}\n{log}To repeat it: {} INPUT", output.status, program.display());
    let inputs = log.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
    say(format_args!("{target} passed {} inputs", inputs.context("libFuzzer printed no count")?.trim()));
    Ok(())
}
