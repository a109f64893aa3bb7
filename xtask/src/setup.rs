//! `cargo xtask setup`: installs the programs and packages that a command needs and this machine lacks.
//!
//! Debian packages need root. Everything else is installed into the user's directories. If nothing is
//! missing, [`ensure`] prints nothing.

mod apt;
mod bpf_linker;
mod client_builds;
mod clients;
mod conda;
mod crio;
mod current;
mod prerequisites;
mod wheels;

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};

pub(crate) use self::clients::grpcurl;
pub(crate) use self::conda::{install_helm, install_kubernetes};
use self::prerequisites::{Installation, PREREQUISITES, Prerequisite};
use crate::shell::{in_root, run, say};

/// The variable that the quick tests run with. They must work with what [`Purpose::QuickTest`] has installed.
pub(crate) const FORBIDDEN: &str = "XTASK_SETUP_FORBIDDEN";

/// The arguments of `cargo xtask setup`.
#[derive(Args)]
pub(crate) struct SetupArguments {
    /// The command to prepare for.
    #[arg(long = "for", value_enum, default_value_t = Purpose::Test)]
    purpose: Purpose,
}

/// The command that needs the prerequisites.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Purpose {
    /// `cluster`, which runs a Kubernetes node.
    Cluster,
    /// `cluster --prebuilt`.
    PrebuiltCluster,
    /// `test`, with both tiers.
    Test,
    /// `test --tier blocking`, which CI runs.
    BlockingTest,
    /// What `test --runtimes all` needs in addition.
    Crio,
    /// What the step `status` of `release` needs in addition.
    Status,
    /// `test --quick`.
    QuickTest,
    /// `check --lints`, which does not run cargo-deny.
    Lints,
    Check,
    Bench,
    /// `bench` as root, which runs containers.
    Containers,
    /// What `bench chart` needs in addition to a node.
    Chart,
    Fuzz,
    Vm,
    /// What a virtual machine with a whole Debian system needs in addition.
    DebianVm,
    /// `vm --node`.
    Node,
    /// `image` and `deb`.
    Package,
    /// `image` and `deb` with `--arch arm64`, on another machine.
    Arm64,
    /// What `vm --arch arm64` needs in addition.
    Arm64Vm,
    /// The chart and the bills of materials of `release`.
    Release,
    Publish,
    /// The step `interfaces` of `release`.
    Interfaces,
    /// The step `tracer` of `release`.
    Tracer,
    /// The step `newcomer` of `release`.
    Newcomer,
    /// The step `dockerfile` of `release`.
    Dockerfile,
}

/// Runs `cargo xtask setup`.
pub(crate) fn execute(arguments: &SetupArguments) -> Result<ExitCode> {
    ensure(arguments.purpose)?;
    say("all prerequisites are installed");
    Ok(ExitCode::SUCCESS)
}

/// Installs the missing prerequisites of a command.
pub(crate) fn ensure(purpose: Purpose) -> Result<()> {
    // This also fails if nothing is missing, so that a machine with all tools finds the mistake.
    if std::env::var_os(FORBIDDEN).is_some() {
        bail!(
            "a quick test must not run a command that installs tools; move the test to pods-api/tests/system"
        );
    }
    let missing: Vec<_> = needed_for(purpose).filter(|prerequisite| !(prerequisite.is_present)()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    announce(&missing);
    // Install all Debian packages first, because the other installations use programs from them.
    let (debian, others): (Vec<&Prerequisite>, Vec<&Prerequisite>) =
        missing.iter().partition(|prerequisite| matches!(prerequisite.installation, Installation::Debian(_)));
    install_debian_packages(&debian)?;
    for (number, prerequisite) in others.iter().enumerate() {
        say(format_args!("{} of {}: {}", number + 1, others.len(), prerequisite.description));
        match prerequisite.installation {
            Installation::Debian(_) => {}
            Installation::Tool(tool) => wheels::install(tool)?,
            Installation::Component(name) => run(in_root("rustup").args(["component", "add", name]))?,
            Installation::Other(install) => install()?,
        }
        prerequisite.check()?;
    }
    Ok(())
}

fn needed_for(purpose: Purpose) -> impl Iterator<Item = &'static Prerequisite> {
    PREREQUISITES.iter().filter(move |Prerequisite { purposes, .. }| {
        purposes.contains(&purpose) || (purpose == Purpose::Test && purposes.contains(&Purpose::BlockingTest))
    })
}

fn install_debian_packages(missing: &[&Prerequisite]) -> Result<()> {
    let packages: Vec<&str> = missing
        .iter()
        .flat_map(|prerequisite| match prerequisite.installation {
            Installation::Debian(packages) => packages,
            _ => &[],
        })
        .copied()
        .collect();
    if !packages.is_empty() {
        apt::install(&packages)?;
    }
    for prerequisite in missing {
        prerequisite.check()?;
    }
    Ok(())
}

/// Prints the missing prerequisites and an estimate of the time to install them.
fn announce(missing: &[&Prerequisite]) {
    let seconds = missing.iter().map(|prerequisite| prerequisite.seconds).sum();
    say(format_args!("installing missing prerequisites, which takes {}:", format_estimate(seconds)));
    for prerequisite in missing {
        say(format_args!("  - {}", prerequisite.description));
    }
}

fn format_estimate(seconds: u64) -> String {
    match seconds {
        0..45 => "less than a minute".to_owned(),
        45..90 => "about a minute".to_owned(),
        _ => format!("about {} minutes", (seconds + 30) / 60),
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;
    use std::process::Command;

    use pods_api_testnode::slow_tools::BLOCKING_TIER;

    use super::*;

    /// A test finds a tool by the same function as `is_present`. If that function allowed a tool which CI
    /// does not install, a blocking test could pass on a developer's machine and fail on a new one.
    #[test]
    fn blocking_tier_can_reach_exactly_the_tools_that_are_installed_for_it() {
        if std::env::var_os(BLOCKING_TIER).is_none() {
            let mut test = Command::new(std::env::current_exe().unwrap());
            let output = test.arg("blocking_tier_can_reach").env(BLOCKING_TIER, "1").output().unwrap();
            let printed = String::from_utf8_lossy(&output.stdout);
            assert!(printed.contains("ok. 1 passed"), "{printed}");
            return;
        }
        for prerequisite in needed_for(Purpose::Test) {
            // Only xtask runs this one, and installs it first.
            if prerequisite.purposes.contains(&Purpose::DebianVm) {
                continue;
            }
            let is_reachable = catch_unwind(prerequisite.is_present).is_ok();
            let is_installed = prerequisite.purposes.contains(&Purpose::BlockingTest);
            assert_eq!(is_reachable, is_installed, "{}", prerequisite.description);
        }
    }
}
