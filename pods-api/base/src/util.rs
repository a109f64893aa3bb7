//! Small parts that several modules use, and that know nothing of pods.

pub mod blocking;
pub mod cache_budget;
pub mod causes;
pub mod commit;
pub mod defaults;
pub mod dial;
pub mod durations;
pub mod event_buffer;
pub mod file_version;
pub mod histogram;
pub mod lifecycle;
pub mod memory;
pub mod probe;
pub mod scheduling;
pub mod small_file;
pub mod supervisor;
pub mod supported_node;
pub mod tls;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a thread has panicked while it held the lock.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
