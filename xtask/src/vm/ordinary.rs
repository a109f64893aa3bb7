//! Runs tests of nextest in a machine with cgroup v2 alone and with swap, as most machines have them.
//!
//! The machine sees the files of this one, so it needs no compiler. What it writes goes to a disk of its own.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context as _, Result, ensure};

use super::{Kernel, machine, report};
use crate::package::Platform;
use crate::shell::{in_root, root, run};

const KERNEL: Kernel = Kernel::V6_12;
/// The time limit of the machine.
const SECONDS: &str = "10800";
const MEMORY: &str = "8G";
const DISK: &str = "20G";
const SWAP_BYTES: u64 = 4 << 30;
/// Serves the files to the machine. It comes with QEMU.
const VIRTIOFSD: &str = "/usr/lib/qemu/virtiofsd";
/// The variables by which tests find their tools.
const VARIABLES: [&str; 8] =
    ["HOME", "PATH", "XDG_CACHE_HOME", "CARGO_HOME", "RUSTUP_HOME", "GOPATH", "GOCACHE", "GOMODCACHE"];

/// Runs `command` in the checkout, with `CI` set. Prints its output at once.
pub(crate) fn run_command(command: &Command) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "sharing the files with a virtual machine needs root");
    let scratch = tempfile::tempdir().context("creating a scratch directory")?;
    let [disk, swap, socket] = ["disk", "swap", "files.sock"].map(|name| scratch.path().join(name));
    File::create(&disk).context("creating the disk")?;
    run(in_root("mkfs.ext4").arg("-q").arg(&disk).arg(DISK))?;
    File::create(&swap).and_then(|file| file.set_len(SWAP_BYTES)).context("creating the swap")?;
    let files = files(command)?;

    let drive = |file: &Path| format!("file={},format=raw,if=virtio,cache=unsafe", file.display());
    #[rustfmt::skip]
    let devices = [
        "-nic", "none",
        "-drive", &drive(&disk),
        "-drive", &drive(&swap),
        // virtiofsd reads and writes the memory of the machine.
        "-m", MEMORY,
        "-object", &format!("memory-backend-memfd,id=memory,size={MEMORY},share=on"),
        "-numa", "node,memdev=memory",
        "-chardev", &format!("socket,id=files,path={}", socket.display()),
        "-device", "vhost-user-fs-pci,chardev=files,tag=host",
        // The second serial port has the output of the command.
        "-chardev", "stdio,id=output",
        "-device", "isa-serial,chardev=output,index=1",
    ];
    let mut server = share_files(&socket)?;
    let outcome =
        machine::run_with(Command::new("timeout"), SECONDS, &devices, "", &Platform::Native, KERNEL, &files);
    // It ends with its client, unless QEMU has never connected.
    let _ = server.kill();
    server.wait().context("waiting for virtiofsd")?;
    ensure!(report(&outcome?, "run the tests with cgroup v2 alone and swap"), "tests failed, see above");
    Ok(())
}

fn share_files(socket: &Path) -> Result<Child> {
    // QEMU can connect at once to a socket that listens already.
    let listener = UnixListener::bind(socket).context("creating the socket of virtiofsd")?;
    let mut server = Command::new(VIRTIOFSD);
    server.args(["--fd=0", "-o", "source=/,sandbox=chroot,cache=always,log_level=err"]);
    server.stdin(OwnedFd::from(listener)).spawn().with_context(|| format!("starting {VIRTIOFSD}"))
}

fn files(command: &Command) -> Result<Vec<u8>> {
    let main =
        format!("CHECKOUT={}\nset -- {}\n{}", quote(root()), words(command), include_str!("ordinary.sh"));
    let files = machine::files(&Platform::Native, &main)?;
    // The kernel loads modules on demand, for example for the network of a node.
    let modules = KERNEL.modules()?;
    let release = modules.file_name().context("the modules have no directory")?;
    fs::create_dir_all(files.path("/lib/modules"))?;
    run(in_root("cp").arg("-r").arg(&modules).arg(files.path("/lib/modules")))?;
    run(in_root("/bin/busybox").args(["depmod", "-b"]).arg(files.path("/")).arg(release))?;
    files.archive()
}

/// Returns the arguments of `env` that run the command, for a shell.
fn words(command: &Command) -> String {
    let inherited = VARIABLES.iter().filter_map(|name| Some((name.into(), std::env::var_os(name)?)));
    let own = command.get_envs().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
    let variables = inherited.chain(own).map(|(name, value)| quote([name, value].join(OsStr::new("="))));
    let arguments = [command.get_program()].into_iter().chain(command.get_args()).map(quote);
    variables.chain(arguments).collect::<Vec<_>>().join(" ")
}

fn quote(word: impl AsRef<OsStr>) -> String {
    format!("'{}'", word.as_ref().to_string_lossy().replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::read_output;

    #[test]
    fn shell_passes_on_arguments_and_variables_unchanged() {
        let text = "test(/^it's $HOME|\"a\"/)\n";
        let mut command = Command::new("sh");
        command.env("PATH", "/bin").env("TEXT", text).args(["-c", "printf %s \"$0$TEXT$PATH\"", text]);
        let output = read_output(in_root("sh").arg("-c").arg(format!("env -i {}", words(&command))));
        assert_eq!(output.unwrap(), format!("{text}{text}/bin"));
    }
}
