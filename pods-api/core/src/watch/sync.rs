//! Synchronization primitives. The feature `loom` replaces them with those of loom, which explores all
//! interleavings.

#[cfg(feature = "loom")]
pub(super) use loom::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
#[cfg(feature = "loom")]
pub(super) use loom::sync::{Mutex, MutexGuard};
#[cfg(not(feature = "loom"))]
pub(super) use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
#[cfg(not(feature = "loom"))]
pub(super) use std::sync::{Mutex, MutexGuard};

/// A value that one thread sets once and other threads read without waiting.
#[derive(Debug)]
pub(super) struct LogSlot<T> {
    value: std::sync::OnceLock<T>,
    /// Represents the state of `value`, because loom cannot observe a `OnceLock`.
    #[cfg(feature = "loom")]
    is_set: AtomicBool,
}

impl<T> LogSlot<T> {
    pub(super) fn new() -> Self {
        Self {
            value: std::sync::OnceLock::new(),
            #[cfg(feature = "loom")]
            is_set: AtomicBool::new(false),
        }
    }

    /// Returns the value if it is set. Takes one acquire load, which pairs with the release store in
    /// [`LogSlot::set`].
    pub(super) fn get(&self) -> Option<&T> {
        #[cfg(feature = "loom")]
        if !self.is_set.load(Ordering::Acquire) {
            return None;
        }
        self.value.get()
    }

    /// Sets the value. Panics if it is already set.
    pub(super) fn set(&self, value: T) {
        assert!(self.value.set(value).is_ok(), "a log has one writer, which sets each slot once");
        #[cfg(feature = "loom")]
        self.is_set.store(true, Ordering::Release);
    }

    /// Removes the value.
    pub(super) fn take(&mut self) -> Option<T> {
        self.value.take()
    }
}
