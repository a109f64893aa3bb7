//! `cargo xtask release`: writes the files of a release, and tests them. With `--scheduled`, it runs the slow
//! checks of the source instead.

mod dockerfile;
mod earlier;
mod figures;
mod interfaces;
mod libraries;
mod newcomer;

use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use pods_api_testnode::architecture;

pub(crate) use self::earlier::{last_agent, last_files, last_optimised};
pub(crate) use self::interfaces::install_semver_checks;
use crate::debian::Release;
use crate::setup::{self, Purpose};
use crate::shell::{bold, lower_priority, say, status};
use crate::vm::{Kernel, MachineTest};
use crate::{check, fuzz, package, test, upgrade, vm};

/// The arguments of `cargo xtask release`.
#[derive(Args)]
pub(crate) struct ReleaseArguments {
    /// Run only these steps, for example after a failure. A step that cannot run then fails.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "STEP")]
    only: Vec<Step>,
    /// Run the slow checks of the source instead of the steps that write and test the files.
    #[arg(long, conflicts_with = "only")]
    scheduled: bool,
    #[command(flatten)]
    package: package::PackageArguments,
}

/// The steps, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, ValueEnum)]
enum Step {
    /// Checks that the tables which the README and its plot repeat were measured with this version.
    Figures,
    /// Writes the image, the package, the chart, the bills of materials and their checksums.
    Files,
    /// Looks for crates with known vulnerabilities, if their database can be fetched.
    Advisories,
    /// Looks for breaks of the Rust and Go interfaces since the last release, whatever the version number
    /// allows.
    Interfaces,
    /// Publishes the image and the chart to a registry on a test node, and installs them from there.
    Registry,
    /// Tests the upgrade from the last release to the image, the rollback, and Helm 3.
    Upgrade,
    /// Installs the package and the chart in virtual machines with systemd, upgrades and reboots. Fails on
    /// iowait, denials of AppArmor or warnings.
    Node,
    /// Runs the packaged program on an emulated machine: that of the files if --arch has arm64, or else a
    /// debug build.
    Arm64,
    /// Adds the Go library to agents with the oldest and the newest client-go.
    Libraries,
    /// Runs the packaged program on the largest supported node, in virtual machines with full preemption.
    /// They need 14 GiB. This is the first step of --scheduled.
    Dense,
    /// Tests with containerd 1.7 and 2.x, with CRI-O, and with more versions of Kubernetes.
    Runtimes,
    /// Compares the status of generated pods with that of each Kubernetes, and runs many seeds of the model.
    Status,
    /// Runs the example tracer on a busy node, and `annotate` with real tools. No other node may run.
    Tracer,
    /// Runs the tests of the transport on Linux 6.1 and 6.12, and those of the eBPF programs on arm64.
    Kernels,
    /// Runs the blocking tier in a virtual machine with cgroup v2 alone and swap.
    Ordinary,
    /// Runs the tests of the unsafe code with AddressSanitizer.
    Sanitizer,
    /// Runs the two commands of the README in a fresh clone, in an ordinary container, as root and as another
    /// user.
    Newcomer,
    /// Runs the commands of the manual that build with the release profile.
    Builds,
    /// Builds the Dockerfile twice, and starts the server in its image.
    Dockerfile,
    /// Runs a short form of each experiment of the bench that needs a Kubernetes node.
    Bench,
    /// Runs each fuzz target for a minute.
    Fuzz,
}

/// How a step has ended, unless it failed.
enum Outcome {
    Passed,
    Skipped(&'static str),
}

/// Runs `cargo xtask release`.
pub(crate) fn execute(arguments: &ReleaseArguments) -> ExitCode {
    let (summary, code) = std::thread::scope(|scope| {
        // The optimised builds leave cores idle, so the tests compile beside them. A step repeats and reports
        // what fails here.
        if arguments.only.is_empty() && !arguments.scheduled && setup::ensure(Purpose::Vm).is_ok() {
            scope.spawn(|| lower_priority().and_then(|()| vm::Binaries::build(package::Platform::Native)));
        }
        run_steps(&arguments.only, arguments.scheduled, |step| step.run(&arguments.package))
    });
    say(bold("results:"));
    for line in &summary {
        say(line);
    }
    code
}

/// Runs the steps, also after a failure. Returns one line for each, and the exit code.
fn run_steps(
    only: &[Step],
    is_scheduled: bool,
    run: impl Fn(Step) -> Result<Outcome>,
) -> (Vec<String>, ExitCode) {
    let mut steps = Step::value_variants().to_vec();
    steps.retain(|step| only.contains(step) || only.is_empty() && (*step >= Step::Dense) == is_scheduled);
    let mut summary = Vec::new();
    let mut code = ExitCode::SUCCESS;
    for (number, step) in (1..).zip(&steps) {
        let name = format!("{step:?}").to_lowercase();
        say(bold(format_args!("step {number} of {}: {name}", steps.len())));
        let start = Instant::now();
        let outcome = run(*step).and_then(|outcome| match outcome {
            Outcome::Skipped(reason) if only.contains(step) => bail!(reason),
            outcome => Ok(outcome),
        });
        let line = match outcome {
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
    fn run(self, package: &package::PackageArguments) -> Result<Outcome> {
        match self {
            Self::Advisories => return check_advisories(),
            Self::Upgrade
            | Self::Registry
            | Self::Runtimes
            | Self::Status
            | Self::Node
            | Self::Tracer
            | Self::Ordinary
            | Self::Newcomer
            | Self::Builds
            | Self::Dockerfile
            | Self::Bench
                if !rustix::process::geteuid().is_root() =>
            {
                return Ok(Outcome::Skipped("it needs root"));
            }
            Self::Figures => figures::run()?,
            Self::Interfaces => interfaces::run()?,
            Self::Upgrade => upgrade::run(Some(&package.files()?.find(".tar")?))?,
            Self::Registry => check_registry(&package.files()?)?,
            Self::Runtimes => test::run_with_other_runtimes()?,
            Self::Status => test::run_generated_pods()?,
            Self::Node => vm::run(&[MachineTest::ChartNode, MachineTest::Package], Some(package.files()?))?,
            Self::Dense => vm::run(&MachineTest::supported_nodes(), Some(package.files()?))?,
            Self::Tracer => {
                setup::ensure(Purpose::Tracer)?;
                test::run_ignored("test(cluster::tracer::)")?;
            }
            Self::Kernels => {
                // Both run, even if the first fails.
                let native = vm::run(&[Kernel::V6_1, Kernel::V6_12].map(MachineTest::Transport), None);
                let arm64 = vm::run_on_arm64(None);
                native?;
                arm64?;
            }
            Self::Ordinary => test::run_on_ordinary_machine(None)?,
            Self::Sanitizer => test::run_with_sanitizer()?,
            Self::Newcomer => newcomer::run()?,
            Self::Builds => test::run_ignored("test(/^(checkout|cluster::printed)::/)")?,
            Self::Dockerfile => dockerfile::run()?,
            Self::Bench => test::run_ignored("package(pods-experiments) & test(kubernetes_node)")?,
            Self::Libraries => libraries::run()?,
            Self::Arm64 => vm::run_on_arm64(package.files()?.find("arm64.deb").ok())?,
            Self::Fuzz => fuzz::run(&[], fuzz::SECONDS)?,
            Self::Files => package::create_all(package)?,
        }
        Ok(Outcome::Passed)
    }
}

fn check_registry(files: &package::ReleaseFiles) -> Result<()> {
    setup::ensure(Purpose::Test)?;
    setup::ensure(Purpose::Publish)?;
    // An installation of the package would start a registry on this machine.
    let scratch = tempfile::tempdir()?;
    Release::fetch("bookworm", architecture(), scratch.path())?
        .unpack(&["docker-registry"], scratch.path())?;
    let mut test = test::system_tests("cluster::registry::");
    test.env("PODS_API_TEST_REGISTRY", scratch.path().join("usr/bin/docker-registry"));
    crate::shell::run(test.arg("--run-ignored=only").env(test::IMAGE_VARIABLE, files.find(".tar")?))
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
            Step::Upgrade => bail!("no rollback"),
            _ => Ok(Outcome::Passed),
        };
        let (summary, code) = run_steps(&[], false, run);
        assert_eq!(summary[..3], ["figures: passed", "files: passed", "advisories: SKIPPED: no database"]);
        assert_eq!(summary[5..7], ["upgrade: FAILED: no rollback", "node: passed"]);
        let (scheduled, scheduled_code) = run_steps(&[], true, run);
        assert_eq!((code, scheduled_code), (ExitCode::FAILURE, ExitCode::SUCCESS));
        assert_eq!(summary.len() + scheduled.len(), Step::value_variants().len());

        let (summary, code) = run_steps(&[Step::Fuzz, Step::Advisories], false, run);
        assert_eq!(summary, ["advisories: FAILED: no database", "fuzz: passed"]);
        assert_eq!(code, ExitCode::FAILURE);
    }
}
