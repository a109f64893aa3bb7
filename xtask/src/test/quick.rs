//! `cargo xtask test --quick`: runs the tests that need no other tools than the README names, and compiles no
//! others.
//!
//! These tests are a part of the blocking tier. `--remaining` runs all others.

use std::process::ExitCode;

use anyhow::Result;
use pods_api_testnode::slow_tools::BLOCKING_TIER;

use super::{nextest_run, skipped};
use crate::setup::{self, Purpose};
use crate::shell::exit_code;

/// How many more tests run at a time than there are cores. Many of them wait for a timer of the server.
const WAITING_TESTS: usize = 4;

/// The packages whose unit tests are quick.
pub(crate) const PACKAGES: [&str; 13] = [
    "pods-api",
    "pods-api-cli",
    "pods-api-core",
    "pods-api-kubernetes",
    "pods-api-net",
    "pods-api-process",
    "pods-api-proxy",
    "pods-api-sources",
    "pods-api-wire",
    "pods-api-client",
    "pods-api-common",
    "pods-api-proto",
    "xtask",
];
/// The test programs of these packages that are quick.
const TESTS: [&str; 3] = ["cache", "integration", "run"];
/// The tests of these packages and programs that are not quick.
const LEFT_OUT: [&str; 5] = [
    // They need the eBPF programs, or busybox.
    "test(kernel::ebpf_maps::)",
    "test(/^files::tests::archive_/)",
    // It needs a program in Go.
    "test(prober::oracle::)",
    // They need half a minute each.
    "test(/_with_more_seeds$/)",
    "test(ten_handovers_under_load)",
];

/// Runs the quick tests, with these arguments for nextest.
pub(super) fn run(arguments: &[String]) -> Result<ExitCode> {
    setup::ensure(Purpose::QuickTest)?;
    let mut nextest = nextest_run(WAITING_TESTS);
    nextest.envs([(setup::FORBIDDEN, "1"), (BLOCKING_TIER, "1")]);
    nextest.args(["--profile=quick", "--lib", "--bin=xtask"]);
    nextest.args(PACKAGES.map(|name| format!("--package={name}")));
    nextest.args(TESTS.map(|name| format!("--test={name}")));
    nextest.args(["--filterset", &format!("not ({})", LEFT_OUT.join(" | "))]).args(arguments);
    Ok(exit_code(skipped::run_and_report(&mut nextest)?))
}

/// The filterset of nextest that selects the same tests as [`run`] in the whole workspace.
pub(super) fn filter() -> String {
    let packages = PACKAGES.map(|name| format!("package(={name})")).join(" | ");
    let left_out = LEFT_OUT.join(" | ");
    format!("({packages}) & (kind(lib) | binary_id(=xtask::bin/xtask) | {}) & not ({left_out})", programs())
}

/// The filterset of nextest that selects all tests of [`TESTS`].
pub(super) fn programs() -> String {
    TESTS.map(|name| format!("binary(={name})")).join(" | ")
}
