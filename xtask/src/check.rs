//! `cargo xtask check`: checks formatting, lints, and the rules for dependencies.

use std::process::{Command, ExitCode};

use anyhow::Result;
use clap::Args;
use pods_api_testnode::twins;

use crate::package::ARM64_TARGET;
use crate::setup::{self, Purpose};
use crate::shell::{cargo, exit_code, in_root, read_output, root, status};

/// Files that are older than their check, and do not pass it.
const UNCHECKED_SCRIPTS: [&str; 2] = ["xtask/src/vm/node/main.sh", "xtask/testnode/src/janitor.sh"];
const UNCHECKED_PYTHON: &str = "pods-api/tests/clients/python/client.py";
/// They use the same versions of their dependencies, so that Go reads these once.
const GO_MODULES: [&str; 4] =
    ["bench/caches", "clients/go", "examples/clients/go", "pods-api/tests/clients/kubernetes"];

/// The arguments of `cargo xtask check`.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Check only formatting and lints, not the dependencies.
    #[arg(long)]
    lints: bool,
}

/// Runs `cargo xtask check`.
pub(crate) fn execute(arguments: &Arguments) -> Result<ExitCode> {
    setup::ensure(if arguments.lints { Purpose::Lints } else { Purpose::Check })?;
    // Run all stages even if one fails, so that one run shows every failure.
    let mut stages = vec![
        status(cargo().args(["fmt", "--all", "--check"]))?,
        // The eBPF programs are a separate workspace, because they are built for another target.
        status(cargo().args(["fmt", "--manifest-path", "pods-api-ebpf/Cargo.toml", "--check"]))?,
        status(cargo().args(["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]))?,
        status(&mut clippy_for_arm64())?,
        status(in_root("shellcheck").arg("--shell=sh").args(scripts()?))?,
        status(in_root("ruff").args(["check", "--no-cache", "--extend-exclude", UNCHECKED_PYTHON]))?,
        // Without cgo, as in their build, so that Go compiles the packages once.
        status(
            in_root("go")
                .args(["vet", "./..."])
                .env("CGO_ENABLED", "0")
                .current_dir(root().join(twins::MODULE)),
        )?,
    ];
    for module in GO_MODULES {
        stages.push(status(in_root("go").args(["vet", "./..."]).current_dir(root().join(module)))?);
    }
    if !arguments.lints {
        // Not `advisories`, which needs a git repository (see .cargo/deny.toml).
        let rules = ["check", "--hide-inclusion-graph", "bans", "licenses", "sources"];
        stages.push(status(cargo().args(["deny", "--config", ".cargo/deny.toml"]).args(rules))?);
    }
    let failed = stages.iter().find(|status| !status.success());
    Ok(failed.map_or(ExitCode::SUCCESS, |status| exit_code(*status)))
}

fn scripts() -> Result<Vec<String>> {
    let scripts = read_output(in_root("git").args(["ls-files", "*.sh"]))?;
    Ok(scripts.lines().filter(|script| !UNCHECKED_SCRIPTS.contains(script)).map(str::to_owned).collect())
}

/// Checks that the server compiles for arm64. A check links nothing, so it needs no C compiler for arm64: `true`
/// replaces the tools that would compile the C code of dependencies.
fn clippy_for_arm64() -> Command {
    let mut clippy = cargo();
    clippy.args(["clippy", "--package", "pods-api", "--target", ARM64_TARGET, "--", "-D", "warnings"]);
    clippy.envs([("CC_aarch64_unknown_linux_gnu", "true"), ("AR_aarch64_unknown_linux_gnu", "true")]);
    clippy
}
