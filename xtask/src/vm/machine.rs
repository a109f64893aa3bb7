//! Runs a virtual machine. Its files are in one archive in memory, and its output goes to the serial console.
//! QEMU emulates the processor, which is slow, so tests in the machine must not assert durations.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::kernel::Kernel;
use crate::files::FileTree;
use crate::package::Platform;
use crate::shell::say;

/// Seconds until `timeout` ends a machine. On an idle host, it takes a minute.
const TIMEOUT: &str = "600";
/// The Kubernetes node needs half of this memory. Later arguments of QEMU replace these.
const SIZE: [&str; 4] = ["-smp", "2", "-m", "3072"];
/// `init.sh` prints this at the start, followed by the kernel's release.
const RELEASE: &str = "xtask-vm: Linux ";
/// `init.sh` prints this at the end, followed by the exit code of `/main`.
const EXIT_CODE: &str = "xtask-vm: ended with ";
/// Linux prints this if it meets a breakpoint that it does not expect. It sets breakpoints while it patches
/// its own code, and QEMU before 8.1 can keep one in its translation of that code. Commit deba78709a of QEMU
/// has the fix.
const STALE_BREAKPOINT: &str = " int3: 0000 [#1]";
/// The maximum number of attempts to boot a machine.
const MAX_BOOTS: usize = 3;

/// The result of a machine that powered itself off.
pub(super) struct MachineRun {
    pub(super) output: String,
    /// Whether the exit code of `/main` is 0.
    pub(super) has_passed: bool,
    pub(super) elapsed: Duration,
}

impl MachineRun {
    /// The release of the machine's kernel.
    pub(super) fn release(&self) -> &str {
        let line = self.output.lines().find_map(|line| line.strip_prefix(RELEASE));
        line.unwrap_or("(no release printed)").trim()
    }
}

/// The files of every machine without an own init: busybox, and the script `main` that the machine runs.
pub(super) fn files(platform: &Platform, main: &str) -> Result<FileTree> {
    let files = FileTree::new()?;
    for directory in ["/proc", "/sys", "/dev", "/tmp", "/etc"] {
        fs::create_dir(files.path(directory))?;
    }
    files.add("/init", include_bytes!("init.sh"), 0o755)?;
    files.add("/main", main.as_bytes(), 0o755)?;
    files.copy(platform.busybox(), "/bin/busybox", 0o755)?;
    Ok(files)
}

/// Boots `kernel` with the files of an archive, and waits until the machine powers itself off.
pub(super) fn run(platform: &Platform, kernel: Kernel, files: &[u8]) -> Result<MachineRun> {
    run_with(Command::new("timeout"), TIMEOUT, &["-nic", "none"], "", platform, kernel, files)
}

/// Like [`run`], with a command for the program `timeout`, its seconds, and further arguments of QEMU and of
/// the kernel. A reboot ends the run, too.
pub(super) fn run_with(
    mut timeout: Command,
    seconds: &str,
    devices: &[&str],
    kernel_arguments: &str,
    platform: &Platform,
    kernel: Kernel,
    files: &[u8],
) -> Result<MachineRun> {
    let image = kernel.image(platform.name())?;
    let (qemu, board, cpu, console) = match platform.name() {
        // `max` has pointer authentication, which is slow to emulate.
        "arm64" => ("qemu-system-aarch64", "virt", "neoverse-n1", "ttyAMA0"),
        _ => ("qemu-system-x86_64", "q35", "max", "ttyS0"),
    };
    let directory = tempfile::Builder::new().prefix("pods-api-vm-").tempdir()?;
    let archive = directory.path().join("initramfs");
    let log = directory.path().join("serial.log");
    fs::write(&archive, files).context("writing the machine's files")?;
    timeout
        // Without `--foreground`, Ctrl-C would not reach QEMU.
        .args(["--foreground", seconds, qemu])
        .args(["-accel", "tcg,thread=multi", "-cpu", cpu, "-machine", board])
        .args(SIZE)
        .args(["-display", "none", "-monitor", "none", "-no-reboot"])
        .args(devices)
        .arg("-serial")
        .arg(format!("file:{}", log.display()))
        .arg("-kernel")
        .arg(image)
        .arg("-initrd")
        .arg(archive)
        // With fixed addresses, QEMU translates each program only once.
        .args([
            "-append",
            &format!("console={console} quiet panic=-1 mitigations=off norandmaps {kernel_arguments}"),
        ])
        .stdin(Stdio::null());
    retry_crashed_boot(|| {
        let started = Instant::now();
        let status = timeout.status().with_context(|| format!("starting {qemu}"))?;
        let output = String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()).into_owned();
        ensure!(
            status.code() != Some(124),
            "the machine did not power itself off within {seconds} s:\n{output}"
        );
        ensure!(status.success(), "QEMU ended with {status}:\n{output}");
        let has_passed = output.lines().any(|line| line.trim_end() == format!("{EXIT_CODE}0"));
        Ok(MachineRun { output, has_passed, elapsed: started.elapsed() })
    })
}

/// Boots again if the kernel crashes at a [stale breakpoint](STALE_BREAKPOINT) before the machine's script
/// starts. A later crash fails the test, because our programs could have caused it.
fn retry_crashed_boot(mut boot: impl FnMut() -> Result<MachineRun>) -> Result<MachineRun> {
    for _ in 1..MAX_BOOTS {
        let run = boot()?;
        if run.output.contains(RELEASE) || !run.output.contains(STALE_BREAKPOINT) {
            return Ok(run);
        }
        say(
            "the kernel crashed before the test began, probably through a race in QEMU before 8.1; booting again",
        );
    }
    boot()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stale_breakpoint_before_the_script_causes_another_boot() {
        let crash = "[    3.434759] Oops: int3: 0000 [#1] PREEMPT SMP NOPTI\n";
        let started = "xtask-vm: Linux 6.12.117\n";
        let later_crash = [started, crash].concat();
        let other_crash = "Kernel panic - not syncing: No working init found.\n";
        let cases: [&[&str]; 5] =
            [&[started], &[crash, started], &[&later_crash], &[other_crash], &[crash; MAX_BOOTS]];
        for outputs in cases {
            let mut boots = outputs.iter().copied();
            let run = retry_crashed_boot(|| {
                let output = boots.next().with_context(|| format!("a boot after {outputs:?}"))?.to_owned();
                Ok(MachineRun { output, has_passed: false, elapsed: Duration::ZERO })
            });
            assert_eq!(run.unwrap().output, *outputs.last().unwrap());
            assert_eq!(boots.next(), None, "too few boots of {outputs:?}");
        }
    }
}
