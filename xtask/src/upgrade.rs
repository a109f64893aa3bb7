//! `cargo xtask upgrade`: tests upgrades from the release, and rollbacks to it, on a real node.

use std::process::ExitCode;

use anyhow::Result;

use crate::release::{self, ReleaseBuild};
use crate::setup::{self, Purpose};
use crate::shell::{exit_code, status, testing_cargo};

/// Runs `cargo xtask upgrade`.
pub(crate) fn execute() -> Result<ExitCode> {
    setup::ensure(Purpose::Test)?;
    let mut nextest = testing_cargo();
    // With `CI`, a test that cannot run fails.
    nextest.env("PODS_API_TEST_RELEASE", release::files(ReleaseBuild::Debug)?).env("CI", "true");
    nextest.args(["nextest", "run", "--workspace", "--run-ignored", "only", "cluster::upgrade::"]);
    Ok(exit_code(status(&mut nextest)?))
}
