//! Runs the tests of the eBPF programs on other kernels than this machine's.

use std::path::Path;

use anyhow::Result;

use super::{Binaries, machine};

/// Tests whose result can depend on the kernel: events, exits, losses, callers, sends, iowait, capabilities, and
/// the memory limit of old kernels.
const TESTS: &str = "kernel::events:: kernel::storm:: kernel::users:: kernel::maps:: kernel::exits:: \
    kernel::shares::processes kernel::unavailable::small_memory kernel::callers:: kernel::lookups::process \
    kernel::rules:: kernel::pages:: kernel::idle:: kernel::capabilities::";

/// Returns the files of a machine that runs the tests.
pub(super) fn files(binaries: &Binaries) -> Result<Vec<u8>> {
    let tests = binaries.tests.display();
    let main = format!("export CI=1 RUST_BACKTRACE=0\nexec {tests} {TESTS} --test-threads=1\n");
    let files = machine::files(&binaries.platform, &main)?;
    // The tests expect the server at the path where cargo built it.
    for program in [&binaries.tests, &binaries.server] {
        files.add_built_program(&binaries.platform, program, program as &Path)?;
    }
    files.archive()
}
