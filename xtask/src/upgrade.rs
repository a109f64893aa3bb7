//! `cargo xtask upgrade`: tests the upgrade from the last release, and the rollback to it, on a real node.

use std::path::Path;

use anyhow::{Result, ensure};
use pods_api_testnode::programs::HELM_VARIABLE;

use crate::release;
use crate::setup::{self, Purpose};
use crate::shell::status;
use crate::test::{IMAGE_VARIABLE, system_tests};

const HELM_3: &str = "3.19.0";

/// Runs the tests with the last release, and then those of the chart with Helm 3, also after a failure. The
/// pods run `image`, or else the build of the tests.
pub(crate) fn run(image: Option<&Path>) -> Result<()> {
    setup::ensure(Purpose::Test)?;
    let mut failed = Vec::new();
    let image = image.map(|path| (IMAGE_VARIABLE, path));
    let mut tests = system_tests("cluster::upgrade::");
    tests.args(["--run-ignored", "only"]).env("PODS_API_TEST_RELEASE", release::last_files()?);
    tests.env("PODS_API_TEST_RELEASE_AGENT", release::last_agent()?);
    if !status(tests.envs(image))?.success() {
        failed.push("the last release".to_owned());
    }
    setup::install_helm(HELM_3)?;
    if !status(system_tests("cluster::helm::").envs(image).env(HELM_VARIABLE, HELM_3))?.success() {
        failed.push(format!("Helm {HELM_3}"));
    }
    ensure!(failed.is_empty(), "tests failed with {}", failed.join(" and "));
    Ok(())
}
