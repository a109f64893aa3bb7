//! Memory that a socket can send without a copy.
//!
//! A socket that has a reference to a page reads it when the client reads, and nothing reports when that was.
//! The allocator could have given the memory to the answer for another caller by then. So such bytes are in
//! mappings of their own, in which **each byte is written only once**. After a mapping is removed, the kernel
//! keeps each page until no socket refers to it. So it keeps up to 64 KiB of unread data for a closed
//! connection until the client closes it, too, and nothing here limits the number of such sockets.
//!
//! The bytes travel as ordinary [`Bytes`], which other modules can slice and queue. The transport recognizes
//! them by their address, with [`SealedPages`].

#![allow(unsafe_code, reason = "maps memory")]

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

/// For fewer bytes, a mapping costs more than it saves.
pub const MIN_SEALED_BYTES: usize = 32 * 1024;

/// The most sealed mappings. Linux allows a process about 65,000 mappings, and the allocator needs some.
const MAX_SEALED: usize = 8192;

/// The addresses of each [`SealedMapping`], sorted. Any thread adds and removes them, and workers read them.
static SEALED: LazyLock<ArcSwap<Vec<Range<usize>>>> = LazyLock::new(ArcSwap::default);

/// The sum of the lengths in [`SEALED`]. Relaxed, because it is independent of other memory.
static SEALED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A mapping to which bytes can only be appended.
#[derive(Debug)]
pub(super) struct AppendOnlyPages {
    start: *mut u8,
    length: usize,
    capacity: usize,
}

/// A complete mapping, which is in [`SEALED`] until it is dropped.
struct SealedMapping(AppendOnlyPages);

/// Recognizes the bytes that [`concat_in_pages`] has put into a mapping.
pub(super) struct SealedPages(Guard<Arc<Vec<Range<usize>>>>);

// SAFETY: the value owns its mapping as a `Vec` owns its memory, and any thread can remove a mapping.
unsafe impl Send for AppendOnlyPages {}

impl AppendOnlyPages {
    /// Returns `None` if the kernel refuses.
    pub(super) fn new(capacity: usize) -> Option<Self> {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: without an address, the kernel chooses one that is not in use.
        let start =
            unsafe { mmap_anonymous(std::ptr::null_mut(), capacity, access, MapFlags::PRIVATE) }.ok()?;
        // A reference to one byte would keep a whole huge page. This fails if the kernel has no such pages.
        // SAFETY: the range is the new mapping, and this advice changes no content.
        let _ = unsafe { madvise(start, capacity, Advice::LinuxNoHugepage) };
        Some(Self { start: start.cast(), length: 0, capacity })
    }

    /// Allocates all pages at once, which costs less than a fault for each. Does nothing before Linux 5.14.
    fn populate(&self) {
        // SAFETY: the range is this mapping, and this advice changes no content.
        let _ = unsafe { madvise(self.start.cast(), self.capacity, Advice::LinuxPopulateWrite) };
    }

    pub(super) fn free_bytes(&self) -> usize {
        self.capacity - self.length
    }

    /// Appends a copy of `bytes`, and returns it. `None` if it does not fit.
    pub(super) fn append(&mut self, bytes: &[u8]) -> Option<&[u8]> {
        if bytes.len() > self.free_bytes() {
            return None;
        }
        let offset = self.length;
        // SAFETY: the target is within the mapping, as just checked. No slice refers to the bytes after
        // `length`, so they do not overlap the source.
        unsafe { self.start.wrapping_add(offset).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.length += bytes.len();
        Some(&self.written()[offset..])
    }

    fn written(&self) -> &[u8] {
        // SAFETY: these bytes are mapped while `self` lives, and nothing writes them again.
        unsafe { std::slice::from_raw_parts(self.start, self.length) }
    }
}

impl Drop for AppendOnlyPages {
    fn drop(&mut self) {
        // SAFETY: the range is this mapping, and each slice of it has borrowed `self`.
        let _ = unsafe { munmap(self.start.cast(), self.capacity) };
    }
}

impl SealedMapping {
    /// Joins the parts in a new mapping. `None` if there are too many mappings, or the kernel refuses.
    fn new(parts: &[impl AsRef<[u8]>]) -> Option<Self> {
        let length = parts.iter().map(|part| part.as_ref().len()).sum();
        if SEALED.load().len() >= MAX_SEALED {
            return None;
        }
        let mut pages = AppendOnlyPages::new(length)?;
        pages.populate();
        for part in parts {
            pages.append(part.as_ref())?;
        }

        let start = pages.start.addr();
        SEALED.rcu(|sealed| {
            let mut sealed = sealed.to_vec();
            let index = sealed.partition_point(|other| other.start < start);
            sealed.insert(index, start..start + length);
            sealed
        });
        SEALED_BYTES.fetch_add(length, Ordering::Relaxed);
        Some(Self(pages))
    }
}

impl AsRef<[u8]> for SealedMapping {
    fn as_ref(&self) -> &[u8] {
        self.0.written()
    }
}

impl Drop for SealedMapping {
    fn drop(&mut self) {
        SEALED_BYTES.fetch_sub(self.0.length, Ordering::Relaxed);
        // This comes before `munmap`, after which the allocator can get the same addresses.
        let start = self.0.start.addr();
        SEALED.rcu(|sealed| sealed.iter().filter(|other| other.start != start).cloned().collect::<Vec<_>>());
    }
}

impl SealedPages {
    /// Loads the current mappings. The result is valid only for bytes that already exist.
    pub(super) fn load() -> Self {
        Self(SEALED.load())
    }

    pub(super) fn contains(&self, bytes: &[u8]) -> bool {
        let address = bytes.as_ptr().addr();
        let index = self.0.partition_point(|mapping| mapping.end <= address);
        self.0.get(index).is_some_and(|mapping| mapping.contains(&address))
    }
}

/// Joins the parts in a mapping of their own. If they are too short for that, or it fails, uses the
/// allocator.
pub fn concat_in_pages(parts: &[impl AsRef<[u8]>]) -> Bytes {
    if parts.iter().map(|part| part.as_ref().len()).sum::<usize>() < MIN_SEALED_BYTES {
        concat(parts)
    } else {
        seal(parts)
    }
}

/// Like [`concat_in_pages`], but also for a few bytes, which will be sent between other pages.
pub fn seal(parts: &[impl AsRef<[u8]>]) -> Bytes {
    SealedMapping::new(parts).map_or_else(|| concat(parts), Bytes::from_owner)
}

/// The size of all sealed mappings.
pub fn sealed_bytes() -> usize {
    SEALED_BYTES.load(Ordering::Relaxed)
}

fn concat(parts: &[impl AsRef<[u8]>]) -> Bytes {
    parts.iter().map(AsRef::as_ref).collect::<Vec<_>>().concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_in_a_mapping_are_recognized_and_only_while_it_exists() {
        // No other test has a mapping of this length.
        let parts = [vec![1; MIN_SEALED_BYTES], vec![2; 17]];
        let (long, short) = (concat_in_pages(&parts), concat_in_pages(&parts[1..]));
        assert!(long == parts.concat() && short == parts[1]);
        let (range, last_byte) = (long.as_ptr_range(), long.slice(long.len() - 1..));
        drop(long);
        let sealed = SealedPages::load();
        assert!(sealed.contains(&last_byte) && !sealed.contains(&short) && !sealed.contains(&parts[0]));
        drop(last_byte);
        assert!(!SEALED.load().contains(&(range.start.addr()..range.end.addr())));
    }
}
