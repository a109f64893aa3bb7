//! Cgroups with names like those of pods, below a separate root for each test.

use std::fs;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use pods_api_testnode::cgroups::{command_in, mount};

use crate::harness::{TIMEOUT, eventually};

/// The cgroup driver of the kubelet, which decides how cgroups are named.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CgroupDriver {
    Cgroupfs,
    Systemd,
}

/// The cgroups of one test. Dropping this kills the processes in them and removes them.
pub(crate) struct Cgroups {
    root: PathBuf,
    mount: PathBuf,
}

impl Cgroups {
    /// Creates a root in the cgroup2 hierarchy.
    pub(crate) fn new() -> Self {
        Self::in_hierarchy(mount().unwrap())
    }

    /// Creates a root in the v1 hierarchy of the pids controller. Returns `None` if it is not mounted.
    pub(crate) fn in_v1() -> Option<Self> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let line = mounts.lines().find(|line| line.contains(",pids"))?;
        Some(Self::in_hierarchy(line.split(' ').nth(4).unwrap().into()))
    }

    fn in_hierarchy(mount: PathBuf) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let root = mount.join(format!("pods-api-test-{}-{number}", std::process::id()));
        fs::create_dir(&root).unwrap();
        Self { root, mount }
    }

    /// The directory of the root.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The path of a cgroup in its hierarchy, as the kernel shows it.
    pub(crate) fn path_of(&self, cgroup: &Path) -> String {
        format!("/{}", cgroup.strip_prefix(&self.mount).unwrap().display())
    }

    /// The argument that makes a server look for pods below the root.
    pub(crate) fn argument(&self) -> String {
        format!("--cgroup-root={}", self.path_of(&self.root))
    }

    /// Creates the cgroup of a container.
    pub(crate) fn container(&self, driver: CgroupDriver, pod: &str, container: &str) -> PathBuf {
        let path = match driver {
            CgroupDriver::Cgroupfs => format!("kubepods/burstable/pod{pod}/{container}"),
            CgroupDriver::Systemd => {
                let slice = format!("kubepods-burstable-pod{}.slice", pod.replace('-', "_"));
                format!("kubepods.slice/kubepods-burstable.slice/{slice}/cri-containerd-{container}.scope")
            }
        };
        self.create(&path)
    }

    /// Creates a cgroup with any path below the root.
    pub(crate) fn create(&self, path: &str) -> PathBuf {
        let path = self.root.join(path);
        fs::create_dir_all(&path).unwrap();
        path
    }

    /// Removes the cgroups when the last process in them has ended.
    pub(crate) fn remove(&self) {
        eventually("the cgroups to be empty", TIMEOUT, || remove(&self.root).ok());
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        // This kills the processes that the test has started. It needs Linux 5.14.
        let _ = fs::write(self.root.join("cgroup.kill"), "1");
        if std::thread::panicking() {
            // A second panic would abort the process.
            let start = std::time::Instant::now();
            while remove(&self.root).is_err() && start.elapsed() < TIMEOUT {
                std::thread::yield_now();
            }
        } else {
            self.remove();
        }
    }
}

/// Removes a cgroup and those below it. Fails while there are processes in them.
pub(crate) fn remove(cgroup: &Path) -> Result<()> {
    let entries = match fs::read_dir(cgroup) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove(&entry.path())?;
        }
    }
    fs::remove_dir(cgroup)
}

/// Wraps a command, so that its process joins a cgroup before it executes the program, as in a container
/// runtime.
pub(crate) fn within(cgroup: &Path, command: &Command) -> Command {
    let mut moved = command_in(cgroup);
    moved.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => moved.env(name, value),
            None => moved.env_remove(name),
        };
    }
    moved
}
