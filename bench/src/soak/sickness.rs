//! The faults of a sick node: no free PIDs, a frozen file system, and a wrong clock.
//!
//! They affect only the soak's servers. The cgroup and the file system are the soak's own, and libfaketime
//! shifts the clock.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};
use pods_api_testnode::{TestNode, slow_tools};

use crate::cgroup::Cgroup;

/// The file with the offset of the servers' clock.
const OFFSET: &str = "/etc/kubernetes/clock-offset";

/// What the faults need. Dropping it thaws the file system.
pub(super) struct Sickness {
    pids: Cgroup,
    offset: PathBuf,
    /// Thaws the file system when its input closes, so also if the soak is killed.
    freezer: Option<Child>,
}

impl Sickness {
    pub(super) fn new(node: &TestNode) -> anyhow::Result<Self> {
        let pids =
            Cgroup::create("pids", ["pids.max"; 2]).context("creating a cgroup with the pids controller")?;
        let sickness = Self { pids, offset: node.path(OFFSET), freezer: None };
        sickness.shift_clock(0).map(|()| sickness)
    }

    /// Makes a process follow [`Self::shift_clock`].
    pub(super) fn prepare(command: &mut Command) -> anyhow::Result<()> {
        let path = slow_tools::libfaketime();
        let library = path.display();
        ensure!(path.exists(), "{library} is missing; run cargo xtask setup --for cluster");
        command.args([format!("LD_PRELOAD={library}"), format!("FAKETIME_TIMESTAMP_FILE={OFFSET}")]);
        command.args(["FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]);
        Ok(())
    }

    pub(super) fn shift_clock(&self, seconds: i32) -> anyhow::Result<()> {
        let new = self.offset.with_extension("new");
        fs::write(&new, format!("{seconds:+}\n"))?;
        Ok(fs::rename(new, &self.offset)?)
    }

    /// Keeps these processes from starting threads. Without any, ends the shortage.
    pub(super) fn exhaust_pids(&self, processes: &[u32]) -> anyhow::Result<()> {
        for pid in processes {
            self.pids.write("cgroup.procs", &pid.to_string())?;
        }
        self.pids.write("pids.max", if processes.is_empty() { "max" } else { "0" })
    }

    /// Freezes the file system whose root is `directory`.
    pub(super) fn freeze(&mut self, directory: &Path) -> anyhow::Result<()> {
        let script = "trap '' HUP INT TERM; [ -e lost+found ] && fsfreeze --freeze . && echo && read -r _; fsfreeze --unfreeze .";
        let mut freezer = Command::new("sh");
        freezer.args(["-c", script]).current_dir(directory).stdin(Stdio::piped()).stdout(Stdio::piped());
        let output = self.freezer.insert(freezer.spawn()?).stdout.as_mut().expect("it is a pipe");
        output.read_exact(&mut [0]).context("cannot freeze the state directory")
    }

    pub(super) fn thaw(&mut self) -> anyhow::Result<()> {
        // This closes its input first.
        let status = self.freezer.take().map(|mut freezer| freezer.wait()).transpose()?;
        ensure!(status.is_none_or(|status| status.success()), "cannot thaw the state directory");
        Ok(())
    }
}

impl Drop for Sickness {
    fn drop(&mut self) {
        let _ = self.thaw();
    }
}
