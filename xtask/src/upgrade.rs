//! `cargo xtask upgrade`: tests upgrades from the releases, and rollbacks to them, on a real node.

use std::process::ExitCode;

use anyhow::Result;

use crate::release::{self, RELEASES, ReleaseBuild};
use crate::setup::{self, Purpose};
use crate::shell::{exit_code, status, testing_cargo};

/// Runs `cargo xtask upgrade`.
pub(crate) fn execute() -> Result<ExitCode> {
    setup::ensure(Purpose::Test)?;
    for commit in RELEASES {
        let mut nextest = testing_cargo();
        // With `CI`, a test that cannot run fails.
        nextest.env("PODS_API_TEST_RELEASE", release::files(commit, ReleaseBuild::Debug)?).env("CI", "true");
        nextest.args(["nextest", "run", "--workspace", "--run-ignored", "only"]);
        // The recorded files and the test of the DaemonSet are those of the first release, which has no handover.
        if commit == RELEASES[0] {
            nextest.arg("cluster::upgrade::");
        } else {
            nextest.arg("cluster::upgrade::each_version").env("PODS_API_TEST_LATER_RELEASE", "true");
        }
        let ended = status(&mut nextest)?;
        if !ended.success() {
            return Ok(exit_code(ended));
        }
    }
    Ok(ExitCode::SUCCESS)
}
