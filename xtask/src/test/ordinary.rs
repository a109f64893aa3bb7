//! Runs the blocking tier in a virtual machine with cgroup v2 alone and swap. A test that assumes something
//! else of its machine fails there, whatever this machine has.

use std::fs;

use anyhow::{Context as _, Result};

use super::ALL_TESTS;
use super::tiers::Tier;
use crate::setup::{self, Purpose};
use crate::shell::{cargo, read_output, target};
use crate::vm;

/// The tests that are too slow for the emulator.
const LEFT_OUT: [&str; 6] = [
    // They only compute.
    "test(/_with_more_seeds$/)",
    "binary(=costs)",
    "test(under_the_race_detector)",
    // It exceeds its time limit.
    "test(pods_look_the_same_as_in_kubectl_all_their_lives)",
    // The server waits 3 s for the first request of a client, and 5 s for containerd to report an exit.
    "test(ten_handovers_under_load)",
    "test(five_hundred_exits)",
];

/// Runs the tests that a filterset of nextest selects, or else the blocking tier.
pub(crate) fn run(filterset: Option<&str>) -> Result<()> {
    setup::ensure(Purpose::Test)?;
    let blocking = format!("({}) & not ({})", Tier::Blocking.filter(), LEFT_OUT.join(" | "));

    // With these two descriptions of the build, nextest does not call cargo.
    let directory = tempfile::tempdir_in(target()).context("creating a directory")?;
    let [programs, packages] = ["programs", "packages"].map(|name| directory.path().join(name));
    let mut list = cargo();
    list.args(["nextest", "list", "--workspace", "--list-type=binaries-only", "--message-format=json"]);
    fs::write(&programs, read_output(list.args(ALL_TESTS))?)?;
    fs::write(&packages, read_output(cargo().args(["metadata", "--format-version=1", "--no-deps"]))?)?;

    let mut nextest = cargo();
    nextest.env("CI", "true").args(["nextest", "run", "--profile=ci"]);
    nextest.arg("--binaries-metadata").arg(programs).arg("--cargo-metadata").arg(packages);
    vm::ordinary::run_command(nextest.args(["--filterset", filterset.unwrap_or(&blocking)]))
}
