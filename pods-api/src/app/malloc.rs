//! Makes the allocator of glibc return memory to the kernel. Does nothing with another C library.
//!
//! glibc keeps the free pages between allocations. Even so, mimalloc and jemalloc have a much larger heap
//! with their default settings, and save little CPU time.

#![allow(unsafe_code, reason = "the C library has the only interface")]

use procfs::process::Process;

/// How many checks pass between two reads of the number of page faults.
const CHECKS_PER_LOOK: u32 = 10;

/// With fewer new pages than this, there is too little free memory to search for.
const MIN_NEW_PAGES: u64 = 256;

/// Sets from which size on the allocator returns memory at once. Call this before any other thread starts.
/// Smaller allocations are reused, because new memory costs more time.
///
/// By default, glibc raises this size to that of the largest freed allocation. After it has read a list of
/// all pods, the server would then keep such an amount of free memory. With 500 pods, this is a quarter of
/// its memory.
///
/// The free end of a heap can hold the buffers for one part of a list. With the default of 128 KiB, glibc
/// would return them after each part.
pub(super) fn return_large_allocations() {
    #[cfg(target_env = "gnu")]
    for (parameter, bytes) in [(libc::M_MMAP_THRESHOLD, 1 << 20), (libc::M_TRIM_THRESHOLD, 384 << 10)] {
        // SAFETY: `mallopt` must not run while other threads allocate. There are none yet.
        let is_set = unsafe { libc::mallopt(parameter, bytes) };
        debug_assert_eq!(is_set, 1);
    }
}

/// Returns the free pages between allocations, which glibc would keep for ever. A start leaves many, and so
/// does each list of a source.
#[derive(Debug, Default)]
pub(super) struct FreeMemory {
    checks: u32,
    /// The page faults of the process when memory was last returned.
    faults: u64,
    /// Whether the process had grown at the last look. It may have freed that memory only since then.
    had_grown: bool,
}

impl FreeMemory {
    /// Returns free memory if the process has grown. Call this each second.
    pub(super) fn check(&mut self) {
        self.checks = (self.checks + 1) % CHECKS_PER_LOOK;
        if self.checks != 0 {
            return;
        }
        let Ok(status) = Process::myself().and_then(|process| process.stat()) else { return };
        let has_grown = status.minflt >= self.faults + MIN_NEW_PAGES;
        if has_grown || self.had_grown {
            self.faults = status.minflt;
            return_free_pages();
        }
        self.had_grown = has_grown;
    }
}

/// Returns the free pages between allocations now.
pub(super) fn return_free_pages() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` has no preconditions. It locks each arena, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}
