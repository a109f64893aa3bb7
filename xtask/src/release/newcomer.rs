//! Runs the two commands of the README as a newcomer does: in a fresh clone of the last commit, in a Debian
//! system that has only Rust and the packages that the README names. The system is a container with the
//! restrictions of Docker's.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::debian::create_system;
use crate::setup::{self, Purpose};
use crate::shell::{self, in_root, read_output, root, say, target};

/// The commands, as the README prints them.
const COMMANDS: [&str; 2] = ["cargo xtask run --once", "cargo xtask test --quick"];
/// What precedes the packages in the README.
const INSTALL: &str = "`apt install ";
/// The user `nobody`, and root. The second one reuses the build of the first.
const USERS: [u32; 2] = [65534, 0];
/// The capabilities that Docker leaves to root.
const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW SETFCAP \
    SETGID SETPCAP SETUID SYS_CHROOT";
/// The system calls of the server and its tests that Docker refuses.
const REFUSED: [&str; 7] =
    ["bpf", "io_uring_enter", "io_uring_register", "io_uring_setup", "mount", "setns", "unshare"];

pub(super) fn run() -> Result<()> {
    setup::ensure(Purpose::Newcomer)?;
    let readme = fs::read_to_string(root().join("README.md")).context("reading the README")?;
    let packages = packages(&readme)?;
    let scratch = tempfile::tempdir_in(target()).context("creating a scratch directory")?;
    let system = scratch.path().join("rootfs");
    create_system(&system, &packages)?;
    shell::run(
        in_root("git").args(["clone", "--quiet", "--no-hardlinks", "."]).arg(system.join("home/pods-api")),
    )?;
    for user in USERS {
        shell::run(
            in_root("chown").args(["--recursive", &format!("{user}:{user}")]).arg(system.join("home")),
        )?;
        for command in COMMANDS {
            say(format_args!("as user {user}: {command}"));
            run_in_container(scratch.path(), user, command)
                .with_context(|| format!("running `{command}` as user {user}"))?;
        }
    }
    run_in_container(scratch.path(), 0, "cargo test --quiet --no-fail-fast").context("running `cargo test`")
}

/// Runs a command in the clone, and prints its time. The container has the network of this machine.
fn run_in_container(bundle: &Path, user: u32, command: &str) -> Result<()> {
    let toolchain = read_output(in_root("rustc").args(["--print", "sysroot"]))?;
    let proxies = std::env::vars().filter(|(name, _)| name.to_lowercase().ends_with("_proxy"));
    let mut variables: Vec<_> = proxies.map(|(name, value)| format!("{name}={value}")).collect();
    variables.extend(["HOME=/home", "PATH=/opt/rust/bin:/usr/bin:/bin"].map(str::to_owned));
    let bounding: Vec<_> = CAPABILITIES.split(' ').map(|name| format!("CAP_{name}")).collect();
    let held = if user == 0 { &bounding[..] } else { &[] };
    let mount = |kind: &str, path: &str, option: &str| -> Value {
        json!({"type": kind, "source": kind, "destination": path, "options": [option]})
    };
    let configuration = json!({
        "ociVersion": "1.0.2",
        "root": {"path": "rootfs"},
        "process": {
            "args": ["bash", "-c", format!("time {command}")],
            "cwd": "/home/pods-api",
            "env": variables,
            "user": {"uid": user, "gid": user},
            "capabilities": {"bounding": bounding, "effective": held, "permitted": held},
        },
        "mounts": [
            mount("proc", "/proc", "rw"),
            mount("tmpfs", "/dev", "mode=755"),
            mount("devpts", "/dev/pts", "ptmxmode=0666"),
            mount("tmpfs", "/dev/shm", "size=64m"),
            mount("sysfs", "/sys", "ro"),
            mount("cgroup", "/sys/fs/cgroup", "ro"),
            {"source": toolchain.trim(), "destination": "/opt/rust", "options": ["bind", "ro"]},
        ],
        "linux": {
            "cgroupsPath": "/pods-api-newcomer",
            "namespaces": [{"type": "pid"}, {"type": "mount"}, {"type": "ipc"}, {"type": "cgroup"}],
            "readonlyPaths": ["/proc/sys"],
            "seccomp": {
                "defaultAction": "SCMP_ACT_ALLOW",
                "syscalls": [{"names": REFUSED, "action": "SCMP_ACT_ERRNO"}],
            },
        },
    });
    fs::write(bundle.join("config.json"), configuration.to_string()).context("writing config.json")?;
    shell::run(in_root("runc").args(["--root=state", "run", "newcomer"]).current_dir(bundle))
}

/// Returns the Debian packages that the README names for the commands.
fn packages(readme: &str) -> Result<Vec<&str>> {
    for command in COMMANDS {
        ensure!(readme.contains(command), "the README does not have `{command}`");
    }
    let list = readme.split_once(INSTALL).and_then(|(_, rest)| rest.split_once('`'));
    Ok(list.context("the README names no packages")?.0.split_whitespace().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readme_has_the_commands_and_their_packages() {
        let readme = fs::read_to_string(root().join("README.md")).unwrap();
        assert!(packages(&readme).unwrap().contains(&"gcc"));
    }
}
