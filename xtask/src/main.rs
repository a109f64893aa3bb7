//! `cargo xtask`: the commands for developers. Each first installs the tools that it needs and this machine
//! lacks, then runs them (cargo, nextest, clippy, cargo-deny).

#![forbid(unsafe_code)]
// This is a command-line tool, whose output is for the user.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod bench;
mod cache;
mod check;
mod cluster;
mod containerd;
mod debian;
mod files;
mod fuzz;
mod package;
mod release;
mod run;
mod schema;
mod setup;
mod shell;
mod soak;
mod test;
mod tools;
mod upgrade;
mod vm;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Sets up, runs, tests and checks pods-api.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Only check the arguments. The test of the manual's commands uses this.
    #[arg(long, hide = true)]
    parse_only: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Installs the tools that a command needs. The other commands do this themselves.
    Setup(setup::SetupArguments),
    /// Serves a recording of a node and a manifest that you can edit, and shows the changes of the pods.
    Run(run::RunArguments),
    /// Runs pods-api on a real Kubernetes node, to try it by hand.
    Cluster(cluster::ClusterArguments),
    /// Runs every test.
    Test(test::TestArguments),
    /// Tests the upgrade from the last release, and the rollback to it. Builds that release first.
    Upgrade,
    /// Checks on a real node with random faults that no client has a wrong pod, and that the server does not
    /// grow.
    Soak(soak::SoakArguments),
    /// Checks formatting, lints and dependencies.
    Check(check::CheckArguments),
    /// Updates the schema of a pod from a version of k8s.io/api.
    Schema(schema::SchemaArguments),
    /// Runs the tests of the eBPF programs on other kernels, in virtual machines.
    Vm(vm::VmArguments),
    /// Runs the fuzz targets: parsers of untrusted bytes with random input.
    Fuzz(fuzz::FuzzArguments),
    /// Compares pods-api with other servers and checks its performance budgets.
    Bench(bench::BenchArguments),
    /// Creates a container image, as an archive that needs no registry.
    ///
    /// Without git, set PODS_API_BUILD_COMMIT to the commit that `pods-api version` should show. With
    /// PODS_API_BUILD_EBPF=PATH, the image has that eBPF object, and the build needs no compiler for BPF.
    Image(package::PackageArguments),
    /// Creates a Debian package.
    Deb(package::PackageArguments),
    /// Writes the files of a release, and tests them.
    Release(release::ReleaseArguments),
    /// Pushes the image and the chart of a release to an OCI registry.
    Publish(package::publish::PublishArguments),
}

fn main() -> ExitCode {
    let Arguments { command, parse_only } = Arguments::parse();
    let outcome = match command {
        _ if parse_only => Ok(ExitCode::SUCCESS),
        Command::Setup(arguments) => setup::execute(&arguments),
        Command::Run(arguments) => run::execute(&arguments),
        Command::Cluster(arguments) => cluster::execute(&arguments),
        Command::Test(arguments) => test::execute(&arguments),
        Command::Upgrade => upgrade::run(None).map(|()| ExitCode::SUCCESS),
        Command::Soak(arguments) => soak::execute(&arguments),
        Command::Check(arguments) => check::execute(&arguments),
        Command::Schema(arguments) => schema::execute(&arguments).map(|()| ExitCode::SUCCESS),
        Command::Vm(arguments) => vm::execute(&arguments),
        Command::Fuzz(arguments) => fuzz::execute(&arguments),
        Command::Bench(arguments) => bench::execute(&arguments),
        Command::Image(arguments) => package::execute_image(&arguments),
        Command::Deb(arguments) => package::execute_deb(&arguments),
        Command::Release(arguments) => Ok(release::execute(&arguments)),
        Command::Publish(arguments) => package::publish::execute(&arguments).map(|()| ExitCode::SUCCESS),
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}
