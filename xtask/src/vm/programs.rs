//! Runs the tests of the eBPF programs on other kernels than this machine's.

use std::path::Path;

use anyhow::Result;

use super::{Binaries, machine};
use crate::package::Platform;

/// Tests whose result can depend on the kernel: events, exits, losses, callers, sends, iowait, capabilities,
/// and the memory limit of old kernels.
const TESTS: &str = "kernel::events:: kernel::storm:: kernel::users:: kernel::maps:: kernel::exits:: \
    kernel::shares::processes kernel::unavailable::small_memory kernel::callers:: kernel::lookups::process kernel::lookups::slot \
    kernel::rules:: kernel::pages:: kernel::idle:: kernel::capabilities::";

/// Returns the files of a machine that runs the tests.
pub(super) fn files(binaries: &Binaries) -> Result<Vec<u8>> {
    let tests = binaries.tests.display();
    // These tests need programs that busybox lacks, and that this machine has only for its own architecture.
    let is_native = matches!(binaries.platform, Platform::Native);
    let nested = if is_native { "kernel::nested_node::node_in" } else { "" };
    let main = format!("export CI=1 RUST_BACKTRACE=0\nexec {tests} {TESTS} {nested} --test-threads=1\n");
    let files = machine::files(&binaries.platform, &main)?;
    // The tests expect the server at the path where cargo built it.
    for program in [&binaries.tests, &binaries.server] {
        files.add_built_program(&binaries.platform, program, program as &Path)?;
    }
    for program in ["/usr/bin/nsenter", "/usr/bin/unshare"].into_iter().filter(|_| is_native) {
        files.add_program(program.as_ref(), program)?;
    }
    files.archive()
}

/// Returns the files of a machine that runs the unit tests of both drivers.
pub(super) fn transport_files(binaries: &Binaries) -> Result<Vec<u8>> {
    let main = "ulimit -n 8192\nCI=1 exec /tests transport::tests:: --test-threads=1\n";
    let files = machine::files(&binaries.platform, main)?;
    files.add_built_program(&binaries.platform, &binaries.unit_tests, "/tests")?;
    files.archive()
}
