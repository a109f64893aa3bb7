//! The tools that only the slow tier of the tests has.
//!
//! CI does not install them, but a developer's machine usually has them. So each function that finds such a
//! tool fails in the blocking tier, whether or not the tool is there. `cargo xtask setup` uses the same
//! functions.

use std::path::PathBuf;
use std::process::Command;

use crate::programs::clients_directory;

/// The variable that `cargo xtask test` sets if it runs only tests of the blocking tier.
pub const BLOCKING_TIER: &str = "XTASK_BLOCKING_TIER";

/// The directory with kopf and kr8s.
pub fn kopf() -> PathBuf {
    assert_slow_tier("kopf");
    clients_directory().join("kopf")
}

/// The directory with stern.
pub fn stern() -> PathBuf {
    assert_slow_tier("stern");
    clients_directory().join("stern")
}

/// The directory with vmagent.
pub fn vmagent() -> PathBuf {
    assert_slow_tier("vmagent");
    clients_directory().join("vmagent")
}

/// The library that shifts the clock of a process.
pub fn libfaketime() -> PathBuf {
    assert_slow_tier("libfaketime");
    format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH).into()
}

/// Whether Ruby is installed with kubeclient.
pub fn has_ruby() -> bool {
    assert_slow_tier("Ruby");
    let ruby = Command::new("/usr/bin/ruby").args(["-e", "gem 'kubeclient'"]).output();
    ruby.is_ok_and(|output| output.status.success())
}

pub(crate) fn assert_slow_tier(tool: &str) {
    assert!(
        std::env::var_os(BLOCKING_TIER).is_none(),
        "CI does not install {tool}; move this test to the slow tier in xtask/src/test/tiers.rs"
    );
}
