//! `cargo xtask upgrade`: tests upgrades from the releases, and rollbacks to them, on a real node.

use anyhow::{Result, ensure};
use pods_api_testnode::programs::HELM_VARIABLE;

use crate::release::{self, RELEASES};
use crate::setup::{self, Purpose};
use crate::shell::status;
use crate::test::system_tests;

const HELM_3: &str = "3.19.0";

/// Runs the tests with each release, and the test of the chart with Helm 3, also after a failure.
pub(crate) fn run() -> Result<()> {
    setup::ensure(Purpose::Test)?;
    let mut failed = Vec::new();
    for commit in RELEASES {
        let mut tests = system_tests("cluster::upgrade::");
        tests.args(["--run-ignored", "only"]).env("PODS_API_TEST_RELEASE", release::files(commit)?);
        if !status(&mut tests)?.success() {
            failed.push(format!("the release {commit}"));
        }
    }
    setup::install_helm(HELM_3)?;
    if !status(system_tests("cluster::helm::").env(HELM_VARIABLE, HELM_3))?.success() {
        failed.push(format!("Helm {HELM_3}"));
    }
    ensure!(failed.is_empty(), "tests failed with {}", failed.join(" and "));
    Ok(())
}
