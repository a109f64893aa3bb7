//! The locks that reserve a place for a node on this machine.

use std::fs::{File, TryLockError};
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::NodeError;
use crate::slot::Slot;

/// The time limit for waiting. Every test takes less time, but `cargo xtask cluster` can hold its lock for
/// hours.
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(50);

/// The lock of one node's files and cgroups. It is released when this is dropped, or when the process ends.
#[derive(Debug)]
pub struct NodeLock {
    file: File,
    pub(crate) slot: Slot,
}

impl NodeLock {
    /// Waits until no other process or thread holds the lock of the main node, and takes it. The holder may
    /// use the cgroup `kubepods` at the root.
    ///
    /// # Errors
    ///
    /// The lock file cannot be opened, or the lock is still held after ten minutes.
    pub fn acquire() -> Result<Self, NodeError> {
        Self::acquire_any(&[Slot::Main])
    }

    /// Waits until one of the slots is free, and takes its lock.
    pub(crate) fn acquire_any(slots: &[Slot]) -> Result<Self, NodeError> {
        let start = Instant::now();
        let mut reported = None;
        loop {
            for slot in slots {
                if let Some(lock) = Self::try_acquire(*slot)? {
                    return Ok(lock);
                }
            }
            let holder = std::fs::read_to_string(slots[0].lock_path()).unwrap_or_default();
            if start.elapsed() > TIMEOUT {
                return Err(NodeError::Busy { holder, seconds: TIMEOUT.as_secs() });
            }
            if !holder.is_empty() && reported.as_ref() != Some(&holder) {
                report(&holder);
                reported = Some(holder);
            }
            thread::sleep(POLL);
        }
    }

    fn try_acquire(slot: Slot) -> Result<Option<Self>, NodeError> {
        let path = slot.lock_path();
        let file = open(&path)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(NodeError::at("locking", &path)(error)),
        }
        let mut lock = Self { file, slot };
        lock.name_holder().map_err(NodeError::at("writing", &path))?;
        Ok(Some(lock))
    }

    /// Returns the locked file for a child process. The lock is then held until that process has ended, too.
    pub(crate) fn share(&self) -> Result<File, NodeError> {
        self.file.try_clone().map_err(NodeError::at("sharing", &self.slot.lock_path()))
    }

    /// Writes the name of this process to the file, so that waiting processes can report it.
    fn name_holder(&mut self) -> std::io::Result<()> {
        let program = std::env::args().next().unwrap_or_default();
        let directory = std::env::current_dir().unwrap_or_default();
        let thread = thread::current();
        // A test's thread has the test's name.
        let name = thread.name().filter(|name| *name != "main").map(|name| format!(", {name}"));
        let holder = format!(
            "process {} ({program}{}) in {}",
            std::process::id(),
            name.unwrap_or_default(),
            directory.display()
        );
        self.file.set_len(0)?;
        self.file.rewind()?;
        self.file.write_all(holder.as_bytes())
    }
}

/// Opens a lock file, and creates it if it is missing.
pub(crate) fn open(path: &Path) -> Result<File, NodeError> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    options.open(path).map_err(NodeError::at("opening", path))
}

#[allow(clippy::print_stderr, reason = "a test or a person who waits must see why")]
fn report(holder: &str) {
    eprintln!("waiting for another test node on this machine, held by {holder}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::unwrap_used, reason = "a test")]
    fn lock_is_exclusive_within_a_process_and_names_its_holder() {
        if !crate::can_run(&[crate::Need::Root]) {
            return;
        }
        let lock = NodeLock::acquire().unwrap();
        let holder = std::fs::read_to_string(Slot::Main.lock_path()).unwrap();
        assert!(holder.contains(&format!("process {} ", std::process::id())), "{holder}");
        let (sender, receiver) = std::sync::mpsc::channel();
        let other = thread::spawn(move || {
            let lock = NodeLock::acquire().unwrap();
            sender.send(()).unwrap();
            drop(lock);
        });
        assert!(receiver.recv_timeout(4 * POLL).is_err(), "the lock is held");
        drop(lock);
        other.join().unwrap();
        receiver.recv().unwrap();
    }
}
