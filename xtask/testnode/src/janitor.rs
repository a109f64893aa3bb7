//! Starts a process that removes the node.
//!
//! `Drop` does not run when a process is killed, and test runners kill tests. So a shell script in a separate
//! process group waits until the owner closes a pipe or ends, and then removes the node. `Drop` uses the same
//! script.

use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use crate::namespaces::{MOUNT_POINTS, MOUNT_POINTS_LOCK};
use crate::{NodeError, NodeLock, cgroups};

const SCRIPT: &str = include_str!("janitor.sh");

/// Removes the node when it is dropped or its process ends.
#[derive(Debug)]
pub(crate) struct Janitor {
    process: Option<Child>,
}

impl Janitor {
    /// Starts the script. It also holds the lock until it ends.
    pub(crate) fn start(lock: &NodeLock) -> Result<Self, NodeError> {
        let process = Command::new("sh")
            .args(["-c", SCRIPT, "janitor.sh"])
            .arg(lock.slot.state())
            .arg(cgroups::mount()?)
            .args([lock.slot.name(), lock.slot.pods()])
            .args([MOUNT_POINTS, MOUNT_POINTS_LOCK])
            // Ctrl-C and test runners send signals to the whole process group.
            .process_group(0)
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(lock.share()?)
            .stderr(Stdio::piped())
            .spawn()
            .map_err(NodeError::at("starting", "sh"))?;
        Ok(Self { process: Some(process) })
    }

    /// Removes the node, and waits until it is removed.
    pub(crate) fn finish(&mut self) -> Result<(), NodeError> {
        let Some(process) = self.process.take() else { return Ok(()) };
        // This closes the pipe first.
        let output = process.wait_with_output().map_err(NodeError::at("waiting for", "sh"))?;
        if output.status.success() && output.stderr.is_empty() {
            return Ok(());
        }
        let problem = String::from_utf8_lossy(&output.stderr);
        Err(NodeError::Command { command: "removing the test node".to_owned(), output: problem.into_owned() })
    }
}

impl Drop for Janitor {
    #[allow(clippy::print_stderr, reason = "a destructor cannot return an error")]
    fn drop(&mut self) {
        if let Err(error) = self.finish() {
            eprintln!("{error}");
        }
    }
}
