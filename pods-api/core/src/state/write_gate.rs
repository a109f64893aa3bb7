//! Stops all writes to the state directory once another server has taken it over.
//!
//! The gate is global, because the directory belongs to the whole process, and so that a module that saves a
//! file cannot forget to ask.

use std::io;
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::Instant;

use pods_api_process::lock;

/// Whether this process may write. Each write holds it for reading, so [`stop_writing`] waits for those that
/// have begun.
static MAY_WRITE: RwLock<bool> = RwLock::new(true);

/// When each thread that writes has begun. Locked for a moment by these threads, and by those that report the
/// status.
static WRITING: Mutex<Vec<Instant>> = Mutex::new(Vec::new());

/// Runs `write`, which changes the state directory. After [`stop_writing`], does nothing and reports success,
/// because the new server saves its own state. `write` must not call this function again.
pub fn unless_replaced(write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let may_write = MAY_WRITE.read().unwrap_or_else(PoisonError::into_inner);
    if *may_write { timed(write) } else { Ok(()) }
}

/// Like [`unless_replaced`], but no other write runs at the same time.
#[allow(clippy::readonly_write_lock, reason = "the lock keeps other writes out")]
pub(super) fn alone_unless_replaced(write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let may_write = MAY_WRITE.write().unwrap_or_else(PoisonError::into_inner);
    if *may_write { timed(write) } else { Ok(()) }
}

/// Waits for the writes that have begun, and prevents all later ones.
pub fn stop_writing() {
    *MAY_WRITE.write().unwrap_or_else(PoisonError::into_inner) = false;
}

/// Runs a call that can wait for the disk, so that [`oldest_write`] includes it.
pub(super) fn timed<T>(call: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    lock(&WRITING).push(begun);
    let result = call();
    let mut writing = lock(&WRITING);
    if let Some(own) = writing.iter().position(|other| *other == begun) {
        writing.swap_remove(own);
    }
    result
}

/// When the oldest write that has not ended has begun.
pub fn oldest_write() -> Option<Instant> {
    lock(&WRITING).iter().min().copied()
}
