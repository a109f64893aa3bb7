//! The newest changes of all pods, so that a client whose watch ended can continue where it stopped.
//!
//! The history is a [`Log`] with one reader at the oldest change that it keeps. Moving this reader forward
//! evicts changes, so the cost of recording a change does not depend on the size of the history. A watch that
//! continues has a reader of its own and never waits. It keeps an evicted change in memory until it has sent
//! the change.
//!
//! The history exists whether or not there are watches. Its memory is not part of `--max-pinned-bytes`. Like
//! every log, it also keeps up to a segment of entries that all readers have passed.
//!
//! A ring buffer behind a lock would make the store wait while watches copy from it. The logs of the views
//! cannot serve as the history either: they exist only while a watch has that view, so they are empty just
//! when all clients reconnect.
//!
//! An expired revision fails the call, with the code that etcd uses for a compacted one. If the server sent
//! all pods instead, the client would not know that it must forget the others.

use std::sync::Arc;

use super::log::{Log, LogReader};
use crate::pod::{PodChange, Revision};

/// The limits of the history.
#[derive(Debug, Clone, Copy)]
pub(super) struct HistoryLimits {
    pub(super) changes: usize,
    /// Counts the old state of each changed pod. The new states are in the current snapshot or belong to
    /// later changes.
    pub(super) bytes: usize,
}

impl Default for HistoryLimits {
    /// Some minutes of a busy node, and days of a quiet one.
    fn default() -> Self {
        Self { changes: 4096, bytes: 8 << 20 }
    }
}

/// Records changes. Belongs to the store's thread.
#[derive(Debug)]
pub(super) struct History {
    log: Log<Arc<PodChange>>,
    pub(super) start: HistoryStart,
    changes: usize,
    /// The memory that old states of pods use because of the history.
    pub(super) bytes: usize,
    limits: HistoryLimits,
}

/// Where the history begins. Clones of it are shared with the workers.
#[derive(Debug, Clone)]
pub(super) struct HistoryStart {
    reader: LogReader<Arc<PodChange>>,
    /// The history has all changes after this revision. `None` before the first change.
    after: Option<Revision>,
    /// The revision of the last publication. It can be later than the last change, if the store has skipped one.
    pub(super) published: Revision,
}

/// The part of the history that a watch has yet to send.
#[derive(Debug)]
pub(super) struct MissedChanges {
    reader: LogReader<Arc<PodChange>>,
    /// The revision of the last change, or the one at which the client stopped if it missed none.
    pub(super) until: Revision,
}

impl History {
    pub(super) fn new(limits: HistoryLimits) -> Self {
        let log = Log::new();
        let start = HistoryStart { reader: log.reader(), after: None, published: Revision::default() };
        Self { log, start, changes: 0, bytes: 0, limits }
    }

    /// Appends changes, and evicts old ones.
    pub(super) fn record(&mut self, changes: &[Arc<PodChange>]) {
        let Some(first) = changes.first() else { return };
        self.start.after.get_or_insert(Revision(first.revision().0 - 1));
        for change in changes {
            self.log.append(change.clone());
            self.changes += 1;
            self.bytes += old_bytes(change);
        }

        while self.changes > self.limits.changes || self.bytes > self.limits.bytes {
            let Some(evicted) = self.start.reader.peek() else { break };
            self.start.after = Some(evicted.revision());
            self.changes -= 1;
            self.bytes -= old_bytes(evicted);
            self.start.reader.advance();
        }
    }
}

fn old_bytes(change: &PodChange) -> usize {
    change.old_state().map_or(0, |old| old.held_bytes())
}

impl HistoryStart {
    /// Returns the changes after `revision`. `None` if the history does not have all of them, or if no
    /// snapshot has had that revision. `current` is the revision of the current snapshot.
    pub(super) fn changes_after(&self, revision: Revision, current: Revision) -> Option<MissedChanges> {
        let oldest = self.after.unwrap_or(current);
        let newest = self.newest_revision().unwrap_or(oldest).max(self.published);
        if !(oldest..=newest).contains(&revision) {
            return None;
        }
        let mut reader = self.reader.clone();
        reader.skip_while(|change| change.revision() <= revision);
        Some(MissedChanges { reader, until: newest })
    }

    /// The revision of the last change in the history. `None` if the history is empty.
    fn newest_revision(&self) -> Option<Revision> {
        let mut newest = None;
        // The last change that the reader looks at is the newest.
        self.reader.clone().skip_while(|change| {
            newest = Some(change.revision());
            true
        });
        newest
    }
}

impl Iterator for MissedChanges {
    type Item = Arc<PodChange>;

    fn next(&mut self) -> Option<Arc<PodChange>> {
        let change = self.reader.peek().filter(|change| change.revision() <= self.until)?.clone();
        self.reader.advance();
        Some(change)
    }
}

#[cfg(test)]
#[cfg(not(feature = "loom"))]
mod tests {
    use super::*;
    use crate::pod::Record;
    use crate::pod::testing::{PodSketch, record_of};

    fn record(revision: u64, padding: usize) -> Arc<Record> {
        let pod = PodSketch::new("a").padding(padding).source_pod();
        record_of(&pod, revision)
    }

    /// A history of a pod that is added at revision 11 and modified until revision 100.
    fn history(limits: HistoryLimits) -> History {
        let mut history = History::new(limits);
        history.record(&[Arc::new(PodChange::added(record(11, 1_000), 0))]);
        for revision in 12..=100 {
            let change = PodChange::modified(record(revision - 1, 1_000), record(revision, 1_000), 0);
            history.record(&[Arc::new(change)]);
        }
        history
    }

    fn revisions_after(history: &History, revision: u64) -> Option<Vec<u64>> {
        let missed = history.start.changes_after(Revision(revision), Revision(100))?;
        assert_eq!(missed.until, Revision(100));
        Some(missed.map(|change| change.revision().0).collect())
    }

    #[test]
    fn changes_after_any_kept_revision_are_complete() {
        let history = history(HistoryLimits::default());
        for revision in 10..=100 {
            assert_eq!(revisions_after(&history, revision), Some((revision + 1..=100).collect()));
        }
        assert_eq!((revisions_after(&history, 9), revisions_after(&history, 101)), (None, None));
    }

    #[test]
    fn oldest_changes_are_evicted_when_a_limit_is_exceeded() {
        let by_count = history(HistoryLimits { changes: 40, bytes: usize::MAX });
        assert_eq!(revisions_after(&by_count, 60), Some((61..=100).collect()));
        assert_eq!(revisions_after(&by_count, 59), None);
        let state = record(1, 1_000).held_bytes();
        let by_bytes = history(HistoryLimits { changes: usize::MAX, bytes: 10 * state + 1 });
        assert_eq!(revisions_after(&by_bytes, 90), Some((91..=100).collect()));
        assert_eq!((revisions_after(&by_bytes, 89), by_bytes.bytes), (None, 10 * state));
    }

    #[test]
    fn empty_history_continues_only_at_the_current_revision() {
        let history = History::new(HistoryLimits::default());
        let missed = |revision| {
            let missed = history.start.changes_after(Revision(revision), Revision(7));
            missed.map(Iterator::count)
        };
        assert_eq!((missed(6), missed(7), missed(8)), (None, Some(0), None));
    }

    #[test]
    fn missed_changes_stay_in_memory_until_they_are_read() {
        let mut history = history(HistoryLimits { changes: 10, bytes: usize::MAX });
        let missed = history.start.changes_after(Revision(95), Revision(100)).unwrap();
        for revision in 101..200 {
            history.record(&[Arc::new(PodChange::added(record(revision, 0), 0))]);
        }
        assert_eq!(missed.map(|change| change.revision().0).collect::<Vec<_>>(), [96, 97, 98, 99, 100]);
        assert_eq!(history.start.changes_after(Revision(95), Revision(199)).map(Iterator::count), None);
    }
}
