//! Stops all writes to the state directory once another server has taken it over.
//!
//! The gate is global, because the directory belongs to the whole process, and so that a module that saves a file cannot
//! forget to ask.

use std::io;
use std::sync::{PoisonError, RwLock};

/// Whether this process may write. Each write holds it for reading, so [`stop_writing`] waits for those that have begun.
static MAY_WRITE: RwLock<bool> = RwLock::new(true);

/// Runs `write`, which changes the state directory. After [`stop_writing`], does nothing and reports success, because
/// the new server saves its own state. `write` must not call this function again.
pub(crate) fn unless_replaced(write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let may_write = MAY_WRITE.read().unwrap_or_else(PoisonError::into_inner);
    if *may_write { write() } else { Ok(()) }
}

/// Like [`unless_replaced`], but no other write runs at the same time.
#[allow(clippy::readonly_write_lock, reason = "the lock keeps other writes out")]
pub(super) fn alone_unless_replaced(write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let may_write = MAY_WRITE.write().unwrap_or_else(PoisonError::into_inner);
    if *may_write { write() } else { Ok(()) }
}

/// Waits for the writes that have begun, and prevents all later ones.
pub(crate) fn stop_writing() {
    *MAY_WRITE.write().unwrap_or_else(PoisonError::into_inner) = false;
}
