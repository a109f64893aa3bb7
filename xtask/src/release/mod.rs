//! `cargo xtask release`: runs the checks that CI leaves out, and writes the files of a release.

mod dockerfile;
mod earlier;
mod interfaces;
mod libraries;
mod newcomer;

use std::process::ExitCode;
use std::time::Instant;

use anyhow::Result;
use clap::{Args, ValueEnum};

pub(crate) use self::earlier::{RELEASES, files, last_optimised};
pub(crate) use self::interfaces::install_semver_checks;
use crate::setup::{self, Purpose};
use crate::shell::{bold, say, status};
use crate::vm::{Kernel, MachineTest};
use crate::{check, fuzz, package, test, upgrade, vm};

/// The arguments of `cargo xtask release`.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Run only these steps, for example after a failure [default: all].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "STEP")]
    only: Vec<Step>,
    #[command(flatten)]
    package: package::Arguments,
}

/// The steps, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Looks for crates with known vulnerabilities, if their database can be fetched.
    Advisories,
    /// Looks for breaks of the Rust and Go interfaces since the last release, whatever the version number allows.
    Interfaces,
    /// Tests upgrades from each earlier release, and rollbacks to it.
    Upgrade,
    /// Tests with containerd 1.7 and 2.x, and with CRI-O.
    Runtimes,
    /// Installs and upgrades the chart in a virtual machine with systemd and AppArmor, and reboots it. Fails on iowait,
    /// denials or warnings.
    Node,
    /// Runs the server on the largest supported node, in virtual machines with full preemption.
    Dense,
    /// Runs the example tracer on a busy node, and `annotate` with real tools. No other node may run.
    Tracer,
    /// Runs the tests of the transport on Linux 6.1 and 6.12.
    Kernels,
    /// Runs the tests of the unsafe code with AddressSanitizer.
    Sanitizer,
    /// Runs the two commands of the README in a fresh clone, in an ordinary container, as root and as another user.
    Newcomer,
    /// Runs the commands of the manual that build with the release profile.
    Builds,
    /// Builds the Dockerfile, and starts the server in its image.
    Dockerfile,
    /// Runs a short form of each experiment of the bench that needs a Kubernetes node.
    Bench,
    /// Adds the Go library to agents with the oldest and the newest client-go.
    Libraries,
    /// Tests the eBPF programs and the packaged program on an emulated machine.
    Arm64,
    /// Runs each fuzz target for a minute.
    Fuzz,
    /// Writes the image, the package, the chart, the bills of materials and their checksums.
    Files,
}

/// How a step has ended, unless it failed.
enum Outcome {
    Passed,
    Skipped(&'static str),
}

/// Runs `cargo xtask release`.
pub(crate) fn execute(arguments: &Arguments) -> ExitCode {
    let (summary, code) = run_steps(&arguments.only, |step| step.run(&arguments.package));
    say(bold("results:"));
    summary.iter().for_each(say);
    code
}

/// Runs the steps, also after a failure. Returns one line for each, and the exit code.
fn run_steps(only: &[Step], run: impl Fn(Step) -> Result<Outcome>) -> (Vec<String>, ExitCode) {
    let steps = Step::value_variants();
    let (mut summary, mut code) = (Vec::new(), ExitCode::SUCCESS);
    for (number, step) in (1..).zip(steps) {
        let name = format!("{step:?}").to_lowercase();
        if !only.is_empty() && !only.contains(step) {
            summary.push(format!("{name}: SKIPPED: --only does not name it"));
            continue;
        }
        say(bold(format_args!("step {number} of {}: {name}", steps.len())));
        let start = Instant::now();
        let line = match run(*step) {
            Ok(Outcome::Passed) => format!("{name}: passed"),
            Ok(Outcome::Skipped(reason)) => format!("{name}: SKIPPED: {reason}"),
            Err(error) => {
                code = ExitCode::FAILURE;
                format!("{name}: FAILED: {error:#}")
            }
        };
        say(format_args!("{line} (after {} s)", start.elapsed().as_secs()));
        summary.push(line);
    }
    (summary, code)
}

impl Step {
    fn run(self, package: &package::Arguments) -> Result<Outcome> {
        match self {
            Self::Advisories => return check_advisories(),
            Self::Upgrade
            | Self::Runtimes
            | Self::Node
            | Self::Tracer
            | Self::Newcomer
            | Self::Builds
            | Self::Dockerfile
            | Self::Bench
                if !rustix::process::geteuid().is_root() =>
            {
                return Ok(Outcome::Skipped("it needs root"));
            }
            Self::Interfaces => interfaces::run()?,
            Self::Upgrade => upgrade::run()?,
            Self::Runtimes => test::run_with_other_runtimes()?,
            Self::Node => vm::run(&[MachineTest::ChartNode])?,
            Self::Dense => vm::run(&MachineTest::supported_nodes())?,
            Self::Tracer => {
                setup::ensure(Purpose::Tracer)?;
                test::run_ignored("test(cluster::tracer::)")?;
            }
            Self::Kernels => vm::run(&[Kernel::V6_1, Kernel::V6_12].map(MachineTest::Transport))?,
            Self::Sanitizer => test::run_with_sanitizer()?,
            Self::Newcomer => newcomer::run()?,
            Self::Builds => test::run_ignored("test(/^(checkout|cluster::printed)::/)")?,
            Self::Dockerfile => dockerfile::run()?,
            Self::Bench => test::run_ignored("package(pods-bench) & test(kubernetes_node)")?,
            Self::Libraries => libraries::run()?,
            Self::Arm64 => vm::run_on_arm64()?,
            Self::Fuzz => fuzz::run(&[], fuzz::SECONDS)?,
            Self::Files => package::create_all(package)?,
        }
        Ok(Outcome::Passed)
    }
}

fn check_advisories() -> Result<Outcome> {
    setup::ensure(Purpose::Check)?;
    if !status(check::deny().args(["fetch", "db"]).env("GIT_TERMINAL_PROMPT", "0"))?.success() {
        return Ok(Outcome::Skipped("cargo-deny cannot fetch the database of RustSec"));
    }
    crate::shell::run(check::deny().args(["check", "advisories"]))?;
    Ok(Outcome::Passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_go_on_after_a_failure_and_each_has_its_reason() {
        let run = |step| match step {
            Step::Advisories => Ok(Outcome::Skipped("no database")),
            Step::Upgrade => anyhow::bail!("no rollback"),
            _ => Ok(Outcome::Passed),
        };
        let (summary, code) = run_steps(&[], run);
        let first = [
            "advisories: SKIPPED: no database",
            "interfaces: passed",
            "upgrade: FAILED: no rollback",
            "runtimes: passed",
        ];
        assert_eq!(summary[..4], first);
        assert_eq!(code, ExitCode::FAILURE);

        let (summary, code) = run_steps(&[Step::Advisories, Step::Files], run);
        assert_eq!(summary[summary.len() - 2..], ["fuzz: SKIPPED: --only does not name it", "files: passed"]);
        assert_eq!(code, ExitCode::SUCCESS);
    }
}
