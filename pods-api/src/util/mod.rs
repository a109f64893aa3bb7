//! Small parts that several modules use, and that know nothing of pods.

pub(crate) mod blocking;
pub(crate) mod cache_budget;
pub(crate) mod causes;
pub(crate) mod commit;
pub(crate) mod defaults;
pub(crate) mod dial;
pub(crate) mod durations;
pub(crate) mod event_buffer;
pub(crate) mod file_version;
pub(crate) mod histogram;
pub(crate) mod lifecycle;
pub(crate) mod memory;
pub(crate) mod probe;
pub(crate) mod reservation;
pub(crate) mod scheduling;
pub(crate) mod small_file;
pub(crate) mod supervisor;
pub(crate) mod supported_node;
pub(crate) mod tls;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a thread has panicked while it held the lock.
pub(crate) fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
