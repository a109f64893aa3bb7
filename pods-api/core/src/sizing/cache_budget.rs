//! One budget of bytes for all copies of pods that only save time: answers with masks, the messages of
//! starting watches, JSON, and the pages for zero-copy.
//!
//! Whoever makes such a copy asks for room first. Without room, the answer is made for its call and not kept,
//! so no cache has to evict another. A copy counts until its last reference is dropped, also while only an
//! old snapshot or a slow client has it.
//!
//! The budget is global, because the memory limit is that of the process. The control thread sets its limit,
//! and any thread takes and returns room. All accesses are relaxed, because no other memory depends on the
//! numbers.
//!
//! Each field mask, and the JSON form, can need one more copy of all pods. A limit for the number of copies
//! would therefore limit no bytes. The budget needs no order of eviction, and no cache knows another one. The
//! price is that the first callers keep the room. The answers for the same pods are evicted together, once
//! none of them is used.
//!
//! An answer to `ListPods` begins with its length. Without room, a call with a wide mask encodes each chunk
//! twice: once for the length, and once when the client is ready for it. The budget is set again each second
//! while a cache has entries. If it has fallen below their size, caches are dropped.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;

/// What a cache needs for an entry beside its bytes: its key, its place in a map, and a reference count.
const ENTRY_BYTES: usize = 256;

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static TEST_BUDGET: std::cell::Cell<Option<&'static CacheBudget>> = const { std::cell::Cell::new(None) };
}

#[derive(Debug)]
pub struct CacheBudget {
    limit_bytes: AtomicUsize,
    used_bytes: AtomicUsize,
    /// How often a copy has found no room.
    refusals: AtomicU64,
}

/// A part of the budget. Dropping it returns the part.
#[derive(Debug)]
pub struct CacheRoom {
    budget: &'static CacheBudget,
    bytes: usize,
}

/// A copy, and its room.
struct CountedCopy<T> {
    copy: T,
    _room: CacheRoom,
}

impl CacheBudget {
    /// A budget without a limit.
    const fn new() -> Self {
        Self {
            limit_bytes: AtomicUsize::new(usize::MAX),
            used_bytes: AtomicUsize::new(0),
            refusals: AtomicU64::new(0),
        }
    }

    pub fn of_process() -> &'static Self {
        static BUDGET: CacheBudget = CacheBudget::new();
        #[cfg(any(test, feature = "testing"))]
        if let Some(budget) = TEST_BUDGET.get() {
            return budget;
        }
        &BUDGET
    }

    /// Gives the calling thread a new budget in place of that of the process, which unit tests share.
    #[cfg(any(test, feature = "testing"))]
    pub fn for_this_test() -> &'static Self {
        let budget = Box::leak(Box::new(Self::new()));
        TEST_BUDGET.set(Some(budget));
        budget
    }

    /// Takes room for a copy of this size. `None` if the budget has too little left.
    pub fn take(&'static self, bytes: usize) -> Option<CacheRoom> {
        let bytes = bytes + ENTRY_BYTES;
        let limit = self.limit_bytes();
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= limit);
        if self.used_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            self.refusals.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(CacheRoom { budget: self, bytes })
    }

    pub fn set_limit(&self, bytes: usize) {
        self.limit_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether the limit has fallen below what the copies use. A sweep then evicts caches that are not idle.
    pub fn is_exceeded(&self) -> bool {
        self.used_bytes() > self.limit_bytes()
    }

    pub fn limit_bytes(&self) -> usize {
        self.limit_bytes.load(Ordering::Relaxed)
    }

    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }
}

impl CacheRoom {
    /// Returns the bytes of `copy`, which keep this room until their last slice is dropped.
    pub fn fill(self, copy: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(CountedCopy { copy, _room: self })
    }
}

impl Drop for CacheRoom {
    fn drop(&mut self) {
        self.budget.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for CountedCopy<T> {
    fn as_ref(&self) -> &[u8] {
        self.copy.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_counts_until_its_last_slice_is_dropped() {
        let budget = CacheBudget::for_this_test();
        budget.set_limit(1_500);
        let copy = budget.take(1_000).unwrap().fill(vec![7; 1_000]);
        let last_byte = copy.slice(999..);
        drop(copy);
        assert!(budget.take(1_000).is_none());
        assert_eq!((budget.used_bytes(), budget.refusals()), (1_000 + ENTRY_BYTES, 1));

        drop(last_byte);
        assert!(budget.take(1_000).is_some());
        assert_eq!(budget.used_bytes(), 0);
    }
}
