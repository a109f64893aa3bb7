//! Boots the largest node that the manual supports, and runs `kernel::supported_node` with an optimised
//! server on it.

use std::process::Command;

use anyhow::Result;

use super::machine::{self, MachineRun};
use super::{Binaries, Kernel};
use crate::shell::{self, in_root};

/// Only the first can preempt eBPF programs. Only the second accepts more possible CPUs than QEMU emulates.
pub(super) const KERNELS: [Kernel; 2] = [Kernel::Newest, Kernel::V6_1];

/// The kernel allows 100,000 processes only with so many CPUs and so much memory. The machine starts two of
/// the CPUs, and touches about a third of the memory.
const HARDWARE: [&str; 6] = ["-smp", "128", "-m", "14336", "-nic", "none"];
/// The kernel patches its code while it boots, which in QEMU before 8.1 can crash a second CPU. So that one
/// starts afterwards.
const KERNEL_ARGUMENTS: &str = "maxcpus=1 possible_cpus=512 preempt=full";
const START_CPU: &str = "echo 1 >/sys/devices/system/cpu/cpu1/online || exit";
const SECONDS: &str = "2400";

pub(super) fn run(binaries: &Binaries, kernel: Kernel) -> Result<MachineRun> {
    let Binaries { platform, tests, server, .. } = binaries;
    let main = format!("CI=1 exec {} kernel::supported_node:: --ignored --nocapture\n", tests.display());
    let files = machine::files(platform, &format!("{START_CPU}\nexport PATH=/usr/bin:$PATH\n{main}"))?;
    files.add_built_program(platform, tests, tests)?;
    let optimised = if let Some(release) = &binaries.release {
        let package = release.find(&format!("{}.deb", platform.name()))?;
        shell::run(in_root("dpkg-deb").arg("--extract").args([package, files.path("/")]))?;
        files.path("/usr/bin/pods-api")
    } else {
        platform.build("release")?
    };
    // The test expects the server at the path of the debug build.
    files.add_built_program(platform, &optimised, server)?;
    for program in ["/usr/bin/nsenter", "/usr/bin/unshare", "/usr/bin/setpriv"] {
        files.add_program(program.as_ref(), program)?;
    }
    let timeout = Command::new("timeout");
    machine::run_with(timeout, SECONDS, &HARDWARE, KERNEL_ARGUMENTS, platform, kernel, &files.archive()?)
}
