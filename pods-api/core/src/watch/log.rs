//! An append-only log with one writer and any number of readers. Readers never wait, and never slow down the
//! writer.
//!
//! The log is a chain of segments, each with a fixed number of slots. Each slot, and each link to the next
//! segment, is set once, so reading an entry takes one acquire load. The log itself owns only the newest
//! segment. Readers own the segment that they are in and, through its links, all later ones. So a segment is
//! dropped when the slowest reader leaves it. The newest one stays after all readers have read it, unless the
//! writer [closes](Log::close_segment) it.
//!
//! The slots are `OnceLock`s, so this is safe code. Compared with unsafe cells, appending sets one more flag,
//! and reading costs nothing more.

use std::sync::Arc;

use super::sync::{AtomicU64, LogSlot, Ordering};
use crate::pod::{ArcCell, ByteMeter, Charge};

/// The most entries in a segment. Small, because the newest segment stays in memory after all readers have
/// read it.
#[cfg(not(feature = "loom"))]
const SEGMENT_ENTRIES: usize = 32;
#[cfg(feature = "loom")]
const SEGMENT_ENTRIES: usize = 2;

/// The log. Only the store's thread appends to it.
#[derive(Debug)]
pub(super) struct Log<T> {
    newest: ArcCell<LogSegment<T>>,
    /// The number of entries so far. The writer increases it after it has set the entry's slot. Readers use
    /// it only to see how far behind they are.
    appended: AtomicU64,
    /// Counts the slots of all segments.
    meter: ByteMeter,
}

#[derive(Debug)]
pub(super) struct LogSegment<T> {
    /// The position of the first entry.
    base: u64,
    slots: Box<[LogSlot<T>]>,
    /// Its `base` is the end of this segment, which can have unused slots.
    next: LogSlot<Arc<Self>>,
    _charge: Charge,
}

/// Reads the log from its own position. Each watch has one or two readers.
#[derive(Debug)]
pub(super) struct LogReader<T> {
    segment: Arc<LogSegment<T>>,
    position: u64,
}

impl<T> Log<T> {
    /// The memory that an entry needs in the log.
    pub(super) const SLOT_BYTES: usize = size_of::<LogSlot<T>>();

    pub(super) fn new() -> Self {
        Self::counted_in(ByteMeter::default())
    }

    /// Creates a log whose slots count in `meter`.
    pub(super) fn counted_in(meter: ByteMeter) -> Self {
        Self { newest: ArcCell::new(LogSegment::new(0, &meter)), appended: AtomicU64::new(0), meter }
    }

    /// Appends an entry. Only one thread may call this. A second one would panic in [`LogSlot::set`].
    pub(super) fn append(&self, entry: T) {
        // Relaxed, because only this thread writes it.
        let position = self.appended.load(Ordering::Relaxed);
        let mut segment = self.newest.load_full();
        if position - segment.base == SEGMENT_ENTRIES as u64 {
            segment = self.begin_segment(&segment, position);
        }
        segment.slots[(position - segment.base) as usize].set(entry);
        // Pairs with the acquire load in `appended`: a reader that counts an entry can also read it.
        self.appended.store(position + 1, Ordering::Release);
    }

    /// Ends the newest segment, so that its entries are dropped as soon as all readers have passed them. Only
    /// the thread that appends may call this.
    pub(super) fn close_segment(&self) {
        let position = self.appended.load(Ordering::Relaxed);
        let segment = self.newest.load_full();
        if position > segment.base {
            self.begin_segment(&segment, position);
        }
    }

    /// Links an empty segment to the `last` one, and returns it.
    fn begin_segment(&self, last: &LogSegment<T>, position: u64) -> Arc<LogSegment<T>> {
        let next = Arc::new(LogSegment::new(position, &self.meter));
        last.next.set(next.clone());
        self.newest.store(next.clone());
        next
    }

    /// Returns the number of entries so far.
    pub(super) fn appended(&self) -> u64 {
        self.appended.load(Ordering::Acquire)
    }

    /// Creates a reader that returns all entries from now on. Before them, it can return up to a segment of
    /// older ones.
    pub(super) fn reader(&self) -> LogReader<T> {
        let segment = self.newest.load_full();
        LogReader { position: segment.base, segment }
    }
}

impl<T> LogSegment<T> {
    fn new(base: u64, meter: &ByteMeter) -> Self {
        Self {
            base,
            slots: (0..SEGMENT_ENTRIES).map(|_| LogSlot::new()).collect(),
            next: LogSlot::new(),
            _charge: meter.charge(SEGMENT_ENTRIES * Log::<T>::SLOT_BYTES),
        }
    }
}

/// Drops the following segments in a loop. A reader that is far behind owns a long chain, and dropping it
/// recursively could overflow the stack.
impl<T> Drop for LogSegment<T> {
    fn drop(&mut self) {
        let mut next = self.next.take();
        while let Some(mut segment) = next.and_then(Arc::into_inner) {
            next = segment.next.take();
        }
    }
}

impl<T> LogReader<T> {
    /// The position of the entry that [`LogReader::peek`] returns.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the entry at the current position. `None` if it has not been appended yet.
    pub(super) fn peek(&mut self) -> Option<&T> {
        while let Some(next) = self.segment.next.get()
            && next.base <= self.position
        {
            self.segment = next.clone();
        }
        self.segment.slots.get((self.position - self.segment.base) as usize)?.get()
    }

    /// Moves to the next entry.
    pub(super) fn advance(&mut self) {
        self.position += 1;
    }

    /// Moves forward to `position`.
    pub(super) fn seek(&mut self, position: u64) {
        debug_assert!(position >= self.position, "a log is read forward");
        self.position = position;
    }

    /// Moves past the entries for which `is_past` returns true, which must come before all other entries.
    /// Looks at one entry of each segment, and at all entries of the last one.
    pub(super) fn skip_while(&mut self, mut is_past: impl FnMut(&T) -> bool) {
        let mut segment = &self.segment;
        while let Some(next) = segment.next.get()
            && next.slots[0].get().is_some_and(&mut is_past)
        {
            segment = next;
        }
        self.position = self.position.max(segment.base);
        self.segment = segment.clone();
        while self.peek().is_some_and(&mut is_past) {
            self.advance();
        }
    }

    /// Moves to the position of `other`. Changes a shared reference count only if the segments differ.
    pub(super) fn catch_up_with(&mut self, other: &Self) {
        if !Arc::ptr_eq(&self.segment, &other.segment) {
            self.segment = other.segment.clone();
        }
        self.position = other.position;
    }
}

impl<T> Clone for LogReader<T> {
    fn clone(&self) -> Self {
        Self { segment: self.segment.clone(), position: self.position }
    }
}

#[cfg(test)]
#[cfg(not(feature = "loom"))]
mod tests {
    use std::thread;

    use super::*;

    fn drain<T: Copy>(reader: &mut LogReader<T>) -> Vec<T> {
        let mut entries = Vec::new();
        while let Some(entry) = reader.peek() {
            entries.push(*entry);
            reader.advance();
        }
        entries
    }

    #[test]
    fn reader_returns_later_entries_in_order() {
        let log = Log::new();
        (0..100).for_each(|entry| log.append(entry));
        let mut reader = log.reader();
        (100..200).for_each(|entry| log.append(entry));
        let entries = drain(&mut reader);
        assert!(entries.len() < 100 + SEGMENT_ENTRIES);
        assert!(entries.iter().copied().eq(entries[0]..200));
        assert_eq!((reader.position(), log.appended()), (200, 200));
    }

    #[test]
    fn segment_is_dropped_when_the_slowest_reader_leaves_it() {
        let entry = Arc::new(());
        let log = Log::new();
        let (mut slow, mut fast) = (log.reader(), log.reader());
        (0..1_000).for_each(|_| log.append(entry.clone()));
        while fast.peek().is_some() {
            fast.advance();
        }
        assert_eq!(Arc::strong_count(&entry), 1_001, "the slow reader keeps all segments");
        while slow.peek().is_some() {
            slow.advance();
        }
        assert!(Arc::strong_count(&entry) <= 1 + SEGMENT_ENTRIES);
    }

    #[test]
    fn closed_segment_is_dropped_when_it_has_been_read() {
        let entry = Arc::new(());
        let log = Log::new();
        let mut reader = log.reader();
        for count in [1, 0, 5, SEGMENT_ENTRIES, SEGMENT_ENTRIES + 1] {
            (0..count).for_each(|_| log.append(entry.clone()));
            log.close_segment();
            for _ in 0..count {
                assert!(reader.peek().is_some());
                reader.advance();
            }
            assert!(reader.peek().is_none());
            assert_eq!(Arc::strong_count(&entry), 1, "after {count} entries");
        }
    }

    #[test]
    fn long_chain_of_segments_is_dropped_without_recursion() {
        let log = Log::new();
        let reader = log.reader();
        (0..300_000u32).for_each(|entry| log.append(entry));
        // 9,375 nested drops would overflow a stack of 128 KiB.
        let dropper = move || {
            drop(log);
            drop(reader);
        };
        thread::Builder::new().stack_size(128 * 1024).spawn(dropper).unwrap().join().unwrap();
    }

    #[test]
    fn concurrent_readers_return_every_entry() {
        const ENTRIES: u32 = 200_000;
        let log = Arc::new(Log::new());
        let readers: Vec<_> = (0..3)
            .map(|_| {
                let mut reader = log.reader();
                thread::spawn(move || {
                    for expected in 0..ENTRIES {
                        let entry = loop {
                            match reader.peek() {
                                Some(entry) => break *entry,
                                None => thread::yield_now(),
                            }
                        };
                        assert_eq!(entry, expected);
                        reader.advance();
                    }
                })
            })
            .collect();
        for entry in 0..ENTRIES {
            log.append(entry);
            if entry.is_multiple_of(41) {
                log.close_segment();
            }
        }
        readers.into_iter().for_each(|reader| reader.join().unwrap());
    }
}
