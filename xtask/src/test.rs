//! `cargo xtask test`: runs the tests of both [`tiers`], or of one.
//!
//! The stages run one after the other, so that no compiler slows down a node or a virtual machine. nextest
//! runs last, so that its summary is at the end of the output.

mod ordinary;
mod quick;
mod skipped;
mod tiers;

use std::process::{Command, ExitCode};
use std::thread;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use pods_api_testnode::programs::{self, KUBELET_VARIABLE, OTHER_KUBELETS, VERSION_VARIABLE};
use pods_api_testnode::slow_tools::BLOCKING_TIER;

pub(crate) use self::ordinary::run as run_on_ordinary_machine;
pub(crate) use self::quick::PACKAGES as QUICK_PACKAGES;
use self::tiers::Tier;
use crate::containerd;
use crate::package::Platform;
use crate::setup::{self, Purpose};
use crate::shell::{cargo, exit_code, read_output, say, status, target};
use crate::vm;

/// How many more tests run at a time than there are cores. `.config/nextest.toml` gives the reason.
const WAITING_TESTS: usize = 2;

/// Selects all test programs. Cargo leaves out `system` unless a command names it, and ignores the names
/// beside `--tests`.
const ALL_TESTS: [&str; 3] = ["--lib", "--bins", "--test=*"];

/// Versions between the oldest and the newest one, whose kubelets have other rules and fields than both.
const OTHER_KUBERNETES: [&str; 2] = ["1.31.4", "1.34.3"];

/// The variable that gives the tests the image of a release.
pub(crate) const IMAGE_VARIABLE: &str = "PODS_API_TEST_IMAGE";

/// The arguments of `cargo xtask test`.
#[derive(Args)]
pub(crate) struct TestArguments {
    /// Run only the tests that need no containers, eBPF, virtual machines or other languages.
    #[arg(long, conflicts_with = "runtimes")]
    quick: bool,
    /// Run only the tests that --quick leaves out.
    #[arg(long, conflicts_with = "quick")]
    remaining: bool,
    /// Run only the tests of this tier.
    #[arg(long, value_enum, conflicts_with = "quick")]
    tier: Option<Tier>,
    /// The container runtimes to test with.
    #[arg(long, value_enum, default_value_t = Runtimes::Installed)]
    runtimes: Runtimes,
    /// Arguments for `cargo nextest run`, such as a filter.
    #[arg(last = true)]
    nextest: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Runtimes {
    /// The installed containerd, and 2.x on nodes with the newest Kubernetes.
    Installed,
    /// Also containerd 1.7 and 2.x without a kubelet, a node with CRI-O, and Kubernetes 1.31 and 1.34.
    All,
}

/// Runs `cargo xtask test`.
pub(crate) fn execute(arguments: &TestArguments) -> Result<ExitCode> {
    if arguments.quick {
        return quick::run(&arguments.nextest);
    }
    let tiers = match &arguments.tier {
        Some(tier) => std::slice::from_ref(tier),
        None => Tier::value_variants(),
    };
    let runs_whole_tiers = arguments.nextest.is_empty();
    if runs_whole_tiers && tiers.contains(&Tier::Slow) {
        say(
            "the slow tier can take an hour on two cores; `cargo xtask test --tier blocking` runs what CI runs",
        );
    }
    let is_blocking_only = arguments.tier == Some(Tier::Blocking);
    setup::ensure(if is_blocking_only { Purpose::BlockingTest } else { Purpose::Test })?;
    check_named_tests()?;

    // Run all stages even if one fails, so that one run shows every failure.
    let mut all_passed = true;
    if runs_whole_tiers {
        for tier in tiers {
            if !run_without_nextest(*tier)? {
                all_passed = false;
            }
        }
    }
    if arguments.runtimes == Runtimes::All
        && let Err(error) = run_with_other_runtimes()
    {
        say(format_args!("{error:#}"));
        all_passed = false;
    }
    if !all_passed {
        // Printed before nextest, whose summary should be the last output.
        say("a stage above failed; the exit status will be a failure even if all tests below pass");
    }

    let mut filters = Vec::new();
    if let Some(tier) = arguments.tier {
        filters.push(format!("({})", tier.filter()));
    }
    if arguments.remaining {
        filters.push(format!("not ({})", quick::filter()));
    }
    let mut nextest = nextest();
    nextest.args(ALL_TESTS);
    if is_blocking_only {
        nextest.env(BLOCKING_TIER, "1");
    }
    if !filters.is_empty() {
        nextest.args(["--filterset", &filters.join(" & ")]);
    }
    let last = skipped::run_and_report(nextest.args(&arguments.nextest))?;
    Ok(if last.success() && !all_passed { ExitCode::FAILURE } else { exit_code(last) })
}

/// Builds the tests, and fails if one that the blocking tier names is missing. Without this check, a renamed
/// test would silently move to the slow tier. And if cargo left out the program `system`, a run would still
/// pass.
fn check_named_tests() -> Result<()> {
    let mut list = cargo();
    list.args(["nextest", "list", "--workspace", "--message-format=oneline"]).args(ALL_TESTS);
    let tests = read_output(&mut list)?;
    for name in tiers::BLOCKING_SYSTEM_TESTS {
        ensure!(
            tests.contains(&format!("pods-api::system {name}")),
            "no test of pods-api/tests/system begins with {name}; correct xtask/src/test/tiers.rs"
        );
    }
    Ok(())
}

/// Runs the tests that `--runtimes all` adds, also after a failure.
pub(crate) fn run_with_other_runtimes() -> Result<()> {
    setup::ensure(Purpose::Test)?;
    setup::ensure(Purpose::Crio)?;
    let mut failed = Vec::new();
    for suite in containerd::SUITES {
        let mut tests = system_tests("containerd::");
        if !status(tests.env("PODS_API_TEST_CONTAINERD", containerd::programs(suite)?))?.success() {
            failed.push(format!("the containerd of Debian {suite}"));
        }
    }
    for test in ["scenarios_have_the_kubelets_status", "broken_upgrade_with_the_defaults"] {
        if !status(system_tests(test).env("PODS_API_TEST_CRIO", "1"))?.success() {
            failed.push(format!("CRI-O in {test}"));
        }
    }
    for version in OTHER_KUBERNETES {
        setup::install_kubernetes(version)?;
        let mut tests = system_tests("pods_look_the_same_as_in_kubectl_on_the_oldest");
        if !status(tests.env(VERSION_VARIABLE, version))?.success() {
            failed.push(format!("Kubernetes {version}"));
        }
    }
    ensure!(failed.is_empty(), "tests failed with {}", failed.join(" and "));
    Ok(())
}

/// Lets each Kubernetes judge the status of 500 generated pods, and runs 100,000 seeds of the model.
pub(crate) fn run_generated_pods() -> Result<()> {
    setup::ensure(Purpose::Test)?;
    setup::ensure(Purpose::Status)?;
    for version in OTHER_KUBERNETES {
        setup::install_kubernetes(version)?;
    }
    // Each node is given by its variables.
    let mut nodes = vec![vec![(VERSION_VARIABLE, programs::OLDEST_VERSION)], Vec::new()];
    nodes.extend(OTHER_KUBERNETES.map(|version| vec![(VERSION_VARIABLE, version)]));
    nodes.extend(OTHER_KUBELETS.map(|version| vec![(KUBELET_VARIABLE, version)]));
    // The Pods API of 1.36 is off by default.
    nodes.push(vec![(KUBELET_VARIABLE, OTHER_KUBELETS[0]), ("ORACLE_WITHOUT_PODS_API", "1")]);

    let mut failed = Vec::new();
    for variables in nodes {
        let mut tests = system_tests("many_generated_pods");
        if !status(tests.arg("--run-ignored=only").envs(variables.iter().copied()))?.success() {
            failed.push(format!("the variables {variables:?}"));
        }
    }
    let mut model = nextest();
    model.args(["--lib", "status_advances"]).env("MODEL_SEEDS", "0..100000");
    if !status(&mut model)?.success() {
        failed.push("the model".to_owned());
    }
    ensure!(failed.is_empty(), "a status is wrong with {}", failed.join(" and "));
    Ok(())
}

/// A command that runs the tests in `pods-api/tests/system` whose names contain `filter`. A test that cannot
/// run fails.
pub(crate) fn system_tests(filter: &str) -> Command {
    let mut nextest = nextest();
    nextest.env("CI", "true").args(["--test", "system", filter]);
    nextest
}

/// Runs the tests that match a filterset of nextest, and are too slow for CI. A test that cannot run fails.
pub(crate) fn run_ignored(filterset: &str) -> Result<()> {
    setup::ensure(Purpose::Test)?;
    crate::shell::run(nextest().env("CI", "true").args(ALL_TESTS).args([
        "--run-ignored",
        "only",
        "--filterset",
        filterset,
    ]))
}

/// Runs the unit tests of the modules with unsafe code under AddressSanitizer.
pub(crate) fn run_with_sanitizer() -> Result<()> {
    let mut tests = cargo();
    // The flag is not stable. With a target, it does not apply to build scripts and macros.
    tests.env("RUSTC_BOOTSTRAP", "1").env("RUSTFLAGS", "-Zsanitizer=address");
    tests.env("CARGO_TARGET_DIR", target().join("sanitizer")).env("CARGO_INCREMENTAL", "0");
    // A ring that has failed leaks its buffers on purpose.
    tests.env("ASAN_OPTIONS", "detect_leaks=0");
    tests.args([
        "test",
        "--package=pods-api-net",
        "--package=pods-api-core",
        "--lib",
        "--target=host-tuple",
        "--",
        "transport::",
        "pages::",
        "http2::",
        "tcp_port::",
        "access::peer::",
    ]);
    crate::shell::run(&mut tests)
}

/// Runs the tests of a tier that nextest cannot run. Returns whether all passed.
fn run_without_nextest(tier: Tier) -> Result<bool> {
    // `--workspace` selects the same features of the dependencies each time, so that cargo builds these once.
    let on_host = status(cargo().args(["test", "--workspace"]).args(tier.cargo_tests()))?.success();
    let in_machines = match vm::Machines::prepare(Platform::Native, tier.machines()) {
        Ok(machines) => machines.run(),
        Err(error) => {
            say(format_args!("cannot run the tests in virtual machines: {error:#}"));
            false
        }
    };
    Ok(on_host && in_machines)
}

fn nextest() -> Command {
    let mut nextest = nextest_run(WAITING_TESTS);
    nextest.arg("--workspace");
    if std::env::var_os("CI").is_some() {
        nextest.env("NEXTEST_PROFILE", "ci");
    }
    nextest
}

/// `cargo nextest run`, with this many more tests at a time than there are cores, unless the user has set a
/// number.
fn nextest_run(waiting_tests: usize) -> Command {
    const THREADS: &str = "NEXTEST_TEST_THREADS";
    let mut nextest = cargo();
    nextest.args(["nextest", "run"]);
    if std::env::var_os(THREADS).is_none() {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        nextest.env(THREADS, (cores + waiting_tests).to_string());
    }
    nextest
}
