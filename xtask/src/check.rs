//! `cargo xtask check`: checks formatting, lints, the Rust docs, and the rules for dependencies.

use std::collections::BTreeSet;
use std::process::{Command, ExitCode};

use anyhow::{Result, ensure};
use clap::Args;

use crate::package::ARM64_TARGET;
use crate::setup::{self, Purpose};
use crate::shell::{cargo, exit_code, go, in_root, read_output, root, status, target};
use crate::test::QUICK_PACKAGES;

/// Files that are older than their check, and do not pass it.
const UNCHECKED_SCRIPTS: [&str; 2] = ["xtask/src/vm/node/main.sh", "xtask/testnode/src/janitor.sh"];
const UNCHECKED_PYTHON: &str = "pods-api/tests/clients/python/client.py";
/// They use the same versions of their dependencies, so that Go reads these once.
const GO_MODULES: [&str; 10] = [
    "bench/caches",
    "bench/enrichers",
    "examples/clients/go",
    "examples/informer",
    "examples/shipper",
    "examples/tracer",
    "pods-api/tests/clients/go",
    "pods-api/tests/clients/kubernetes",
    "pods-api/tests/clients/twins",
    "xtask/testnode/kubernetes",
];

/// The features and the crates that only tests may use.
const TEST_HELPERS: [&str; 4] = ["testing", "test-util", "pods-api-fake-apiserver", "pods-api-testnode"];

/// Separate workspaces, because they are built for another target, or with other flags.
const EBPF: &str = "--manifest-path=pods-api-ebpf/Cargo.toml";
const FUZZ: &str = "--manifest-path=pods-api/fuzz/Cargo.toml";

/// The arguments of `cargo xtask check`.
#[derive(Args)]
pub(crate) struct CheckArguments {
    /// Check only formatting and lints, not the dependencies.
    #[arg(long)]
    lints: bool,
}

/// Runs `cargo xtask check`.
pub(crate) fn execute(arguments: &CheckArguments) -> Result<ExitCode> {
    setup::ensure(if arguments.lints { Purpose::Lints } else { Purpose::Check })?;
    // Run all stages even if one fails, so that one run shows every failure.
    let mut stages = vec![
        status(cargo().args(["fmt", "--all", "--check"]))?,
        status(cargo().args(["fmt", EBPF, "--check"]))?,
        status(cargo().args(["fmt", FUZZ, "--check"]))?,
        status(&mut clippy_for_arm64(&["--workspace", "--lib", "--bins", "--tests", "--bench=*"]))?,
        // `--tests` leaves out `system`, even if the same command names it.
        status(&mut clippy_for_arm64(&["--workspace", "--test=*"]))?,
        // The server without the feature `testing`, as in a release. tokio keeps its features, so that its
        // users are not checked again.
        status(&mut clippy_for_arm64(&["--package=pods-api", "--features=tokio/test-util"]))?,
        // For this machine, because rustup's stable compiler has no `core` for BPF.
        status(&mut clippy(&[EBPF, "--config=profile.dev.panic='abort'"]))?,
        // In these two, `--examples` selects the features of the tests, so that cargo finds the dependencies
        // checked.
        status(&mut clippy_for_arm64(&[FUZZ, "--bins", "--examples"]))?,
        status(
            for_arm64(&mut cargo())
                .args(["doc", "--workspace", "--lib", "--examples", "--no-deps"])
                .env("RUSTDOCFLAGS", "-D warnings"),
        )?,
        status(in_root("shellcheck").arg(".ci/run"))?,
        status(in_root("shellcheck").arg("--shell=sh").args(scripts()?))?,
        status(in_root("ruff").args(["check", "--no-cache", "--extend-exclude", UNCHECKED_PYTHON]))?,
        status(go().args(["run", "github.com/rhysd/actionlint/cmd/actionlint@v1.7.7"]))?,
    ];
    for module in GO_MODULES {
        stages.push(status(go().args(["vet", "./..."]).current_dir(root().join(module)))?);
    }
    // Not in the library's own module, which has older dependencies. Its version of Go still applies, so vet
    // reports each use of a newer standard library.
    let library = ["vet", "pods-api/clients/go/..."];
    stages.push(status(go().args(library).current_dir(root().join("examples/clients/go")))?);
    if !arguments.lints {
        // Not `advisories`, which needs a git repository (see .cargo/deny.toml).
        let rules = ["check", "--hide-inclusion-graph", "bans", "licenses", "sources"];
        stages.push(status(deny().args(rules))?);
        crate::schema::check()?;
    }
    check_shared_build()?;
    check_released_programs()?;
    let failed = stages.iter().find(|status| !status.success());
    Ok(failed.map_or(ExitCode::SUCCESS, |status| exit_code(*status)))
}

/// Checks that `run`, `test --quick` and `test` give each crate of the server the same features. Otherwise,
/// cargo compiles the server once for each of them.
fn check_shared_build() -> Result<()> {
    let server =
        crates("--edges=normal", &["--package=pods-api", crate::run::TEST_FEATURES].map(str::to_owned))?;
    let quick = QUICK_PACKAGES.map(|name| format!("--package={name}"));
    for packages in [&quick[..], &["--workspace".to_owned()]] {
        let different: Vec<_> =
            server.difference(&crates("--edges=normal,dev", packages)?).cloned().collect();
        ensure!(
            different.is_empty(),
            "the tests turn on more features than the server in {different:?}; turn them on in Cargo.toml for both"
        );
    }
    Ok(())
}

/// Checks that a release has no helper of the tests, and that pods-bench, which is built by the same command,
/// turns on no feature in the server.
fn check_released_programs() -> Result<()> {
    let released =
        crates("--edges=normal", &["--package=pods-api", "--package=pods-bench"].map(str::to_owned))?;
    let helpers: Vec<_> = released
        .iter()
        .filter(|line| line.split([' ', '[', ',', ']']).any(|word| TEST_HELPERS.contains(&word)))
        .collect();
    ensure!(helpers.is_empty(), "a release would contain {helpers:?}; make them dev-dependencies");

    let server = crates("--edges=normal", &["--package=pods-api".to_owned()])?;
    let different: Vec<_> = server.difference(&released).collect();
    ensure!(different.is_empty(), "pods-bench turns on more features than the server in {different:?}");
    Ok(())
}

/// Returns a line for each crate that these packages depend on, with its features.
fn crates(edges: &str, packages: &[String]) -> Result<BTreeSet<String>> {
    let mut tree = cargo();
    tree.args(["tree", "--prefix=none", "--format={p} with [{f}]", edges]).args(packages);
    Ok(read_output(&mut tree)?.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}

fn scripts() -> Result<Vec<String>> {
    let scripts = read_output(in_root("git").args(["ls-files", "*.sh"]))?;
    Ok(scripts.lines().filter(|script| !UNCHECKED_SCRIPTS.contains(script)).map(str::to_owned).collect())
}

/// cargo-deny, with the rules of this project.
pub(crate) fn deny() -> Command {
    let mut deny = cargo();
    deny.args(["deny", "--config", ".cargo/deny.toml"]);
    deny
}

fn clippy(arguments: &[&str]) -> Command {
    let mut clippy = cargo();
    // CI checks each crate once, and incremental compilation would only slow that down.
    if std::env::var_os("CI").is_some() {
        clippy.env("CARGO_INCREMENTAL", "0");
    }
    // All workspaces share their compiled dependencies.
    clippy.env("CARGO_TARGET_DIR", target()).arg("clippy").args(arguments).args(["--", "-D", "warnings"]);
    clippy
}

fn clippy_for_arm64(arguments: &[&str]) -> Command {
    let mut clippy = clippy(arguments);
    for_arm64(&mut clippy);
    clippy
}

/// Makes cargo check the code for arm64. No code of ours depends on the architecture, and the build of the
/// tests shows that it compiles for this machine. So the dependencies need to be checked only once.
///
/// A check links nothing, so it needs no C compiler for arm64: `true` replaces the tools that would compile
/// the C code of dependencies.
fn for_arm64(cargo: &mut Command) -> &mut Command {
    cargo.env("CARGO_BUILD_TARGET", ARM64_TARGET);
    cargo.envs(["CC", "CXX", "AR"].map(|tool| (format!("{tool}_aarch64_unknown_linux_gnu"), "true")))
}
