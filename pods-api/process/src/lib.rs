//! What a long-running process needs: its threads and signals, the files that it reads, and the texts and
//! histograms with which it reports.
//!
//! It must not know of pods or of Kubernetes' API.
//!
//! This crate is a part of the program `pods-api`, and has no stable interface. The feature `testing` adds
//! the helpers that the tests of the other crates use.

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

pub mod blocking;
pub mod causes;
pub mod commit;
pub mod durations;
pub mod file_version;
pub mod histogram;
pub mod lifecycle;
pub mod probe;
pub mod scheduling;
pub mod small_file;
pub mod supervisor;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a thread has panicked while it held the lock.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
