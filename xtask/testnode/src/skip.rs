//! Reports the tests that cannot run on this machine.

use std::fs::File;
use std::io::{self, Write as _};

/// The variable that names a file, to which each test that cannot run appends a line: the ID of its process,
/// a space, and the reason. The test runner hides the output of such a test, so `cargo xtask test` reads this
/// file.
pub const SKIPPED_TESTS: &str = "XTASK_SKIPPED_TESTS";

/// Reports that the calling test cannot run on this machine.
///
/// # Panics
///
/// In CI, which must run every test.
#[track_caller]
pub fn cannot_run(why: &str) {
    assert!(
        std::env::var_os("CI").is_none(),
        "cannot run: {why}; `cargo xtask setup` installs missing tools"
    );
    let _ = writeln!(io::stderr(), "skipped: {why}");
    if let Some(path) = std::env::var_os(SKIPPED_TESTS) {
        // One write, because other tests append at the same time.
        let line = format!("{} {}\n", std::process::id(), why.lines().next().unwrap_or_default());
        let written =
            File::options().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
        written.expect("xtask has created the file");
    }
}
