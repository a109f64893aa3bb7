//! `cargo xtask upgrade`: tests upgrades from the releases, and rollbacks to them, on a real node.

use anyhow::{Result, ensure};

use crate::release::{self, RELEASES};
use crate::setup::{self, Purpose};
use crate::shell::status;
use crate::test::system_tests;

/// Runs the tests with each release, also after a failure.
pub(crate) fn run() -> Result<()> {
    setup::ensure(Purpose::Test)?;
    let mut failed = Vec::new();
    for commit in RELEASES {
        let mut tests = system_tests("cluster::upgrade::");
        tests.args(["--run-ignored", "only"]).env("PODS_API_TEST_RELEASE", release::files(commit)?);
        if !status(&mut tests)?.success() {
            failed.push(commit);
        }
    }
    ensure!(failed.is_empty(), "tests failed with the release {}", failed.join(" and "));
    Ok(())
}
