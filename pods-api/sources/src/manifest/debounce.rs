//! Delays the reading of a changed file until the edit is complete.
//!
//! If the server read a file after each event, it would see the intermediate states of an edit: an empty
//! file, a truncated one, or none between two renames. A truncated YAML text is often a valid pod with a
//! shorter image name. A static pod gets another UID with each change, so clients would see it deleted and
//! added again.
//!
//! The caller passes the time.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::time::{Duration, Instant};

/// The pause after the last event of a file that seems complete. A program may open it again.
const QUIET: Duration = Duration::from_millis(3);
/// The pause after a write if the writer does not close the file.
const OPEN_WRITER: Duration = Duration::from_secs(1);
/// The pause after a file was removed. Some editors move the old file away before they write the new one.
const ABSENCE: Duration = Duration::from_millis(100);
/// If a file is written again within this time, a program probably writes it in pieces.
const PIECES: Duration = Duration::from_secs(1);
/// The longest pause between such pieces.
const MAX_QUIET: Duration = Duration::from_millis(300);
/// The most pending names. With more changes, it is cheaper to scan the directory.
const MAX_PENDING: usize = 4_096;

/// A change of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileChange {
    /// A program writes the file and has not closed it.
    Writing,
    /// A program closed the file after writing.
    Written,
    /// A complete file was moved to this name.
    Moved,
    /// A link with this name was created, or the attributes of the file changed.
    Replaced,
    /// The file was removed or renamed.
    Gone,
}

/// The changed files, and when to read them.
#[derive(Debug, Default)]
pub(super) struct Debouncer {
    pending: HashMap<OsString, PendingFile>,
    /// For each file that was written recently: the time of the last write, and the number of writes in quick
    /// succession.
    writes: HashMap<OsString, (Instant, u32)>,
}

/// A changed file.
#[derive(Debug)]
pub(super) struct PendingFile {
    /// When the file began to change.
    pub(super) since: Instant,
    /// When to read the file.
    due: Instant,
    /// The last event.
    pub(super) change: FileChange,
}

impl Debouncer {
    /// Processes an event. Returns `false` if there are too many pending names: then the caller scans the
    /// directory.
    pub(super) fn on_change(&mut self, name: &OsStr, change: FileChange, now: Instant) -> bool {
        let wait = match change {
            FileChange::Writing => OPEN_WRITER,
            FileChange::Written => self.quiet_after_write(name, now),
            FileChange::Moved => Duration::ZERO,
            FileChange::Replaced => QUIET,
            FileChange::Gone => ABSENCE,
        };

        if let Some(pending) = self.pending.get_mut(name) {
            // A chmod in the middle of a write does not complete the file.
            if change == FileChange::Replaced && pending.change == FileChange::Writing {
                return true;
            }
            pending.due = now + wait;
            pending.change = change;
            return true;
        }

        if self.pending.len() == MAX_PENDING {
            return false;
        }
        let pending = PendingFile { since: now, due: now + wait, change };
        self.pending.insert(name.to_owned(), pending);
        true
    }

    /// Records a write, and returns the pause before the file is read. The pause grows fourfold with each
    /// write in quick succession.
    fn quiet_after_write(&mut self, name: &OsStr, now: Instant) -> Duration {
        self.writes.retain(|_, (last, _)| now.duration_since(*last) < PIECES);
        let pieces = self.writes.get(name).map_or(0, |&(_, pieces)| pieces + 1);
        if self.writes.len() < MAX_PENDING {
            self.writes.insert(name.to_owned(), (now, pieces));
        }
        QUIET.saturating_mul(4_u32.saturating_pow(pieces)).min(MAX_QUIET)
    }

    /// Removes and returns the files that are due, sorted by name.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<(OsString, PendingFile)> {
        let mut due: Vec<_> = self.pending.extract_if(|_, pending| pending.due <= now).collect();
        due.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        due
    }

    /// Adds a missing file again, to check it later.
    pub(super) fn postpone(&mut self, name: OsString, missing: &PendingFile, now: Instant) {
        self.pending.insert(name, PendingFile { due: now + ABSENCE, ..*missing });
    }

    /// Whether a complete file is pending.
    pub(super) fn has_complete(&self) -> bool {
        self.pending.values().any(|pending| {
            matches!(pending.change, FileChange::Written | FileChange::Moved | FileChange::Replaced)
        })
    }

    /// When the next file is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.pending.values().map(|pending| pending.due).min()
    }

    /// Whether a scan should not read the file, because it is changing. If it has been changing for longer
    /// than `limit`, the scan should read it.
    pub(super) fn is_pending(&self, name: &OsStr, limit: Duration, now: Instant) -> bool {
        self.pending.get(name).is_some_and(|pending| now.duration_since(pending.since) < limit)
    }

    /// Forgets all names.
    pub(super) fn clear(&mut self) {
        self.pending.clear();
        self.writes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use FileChange::{Gone, Replaced, Writing, Written};

    /// Processes events at these times, and returns when the file was due. All times are in milliseconds.
    fn due_times(events: &[(u64, FileChange)]) -> Vec<u64> {
        let start = Instant::now();
        let mut debouncer = Debouncer::default();
        let mut due = Vec::new();
        let mut events = events.iter().peekable();
        for ms in 0..20_000 {
            let now = start + Duration::from_millis(ms);
            while let Some((_, change)) = events.next_if(|(at, _)| *at == ms) {
                assert!(debouncer.on_change(OsStr::new("a"), *change, now));
            }
            due.extend(debouncer.take_due(now).iter().map(|_| ms));
        }
        due
    }

    #[test]
    fn complete_file_is_read_after_a_short_pause() {
        assert_eq!(due_times(&[(10, Writing), (11, Written)]), [14]);
        // A rename, a chmod and a touch.
        assert_eq!(due_times(&[(10, Replaced), (11, Replaced), (12, Replaced)]), [15]);
    }

    #[test]
    fn open_file_is_read_after_it_is_closed() {
        // Writes during five seconds, with a chmod in between.
        let mut events: Vec<_> = (0..5_000).step_by(10).map(|ms| (ms, Writing)).collect();
        events.extend([(5_000, Replaced), (5_001, Written)]);
        assert_eq!(due_times(&events), [5_004]);
        // The file is also read if it is never closed.
        assert_eq!(due_times(&[(0, Writing)]), [1_000]);
    }

    #[test]
    fn file_written_in_pieces_is_read_after_the_last_one() {
        let events: Vec<_> = (0..5_000).step_by(100).map(|ms| (ms, Written)).collect();
        // The file can also be read after one of the first pieces, when it is not a valid pod yet.
        let due = due_times(&events);
        assert_eq!(due.last(), Some(&5_200));
        assert!(due[..due.len() - 1].iter().all(|&ms| ms <= 300), "{due:?}");
    }

    #[test]
    fn file_replaced_by_an_editor_is_never_missing() {
        // An editor renames the old file to keep it as a backup, and writes a new one.
        assert_eq!(due_times(&[(0, Gone), (1, Writing), (30, Written)]), [33]);
        assert_eq!(due_times(&[(0, Gone)]), [100]);
    }

    #[test]
    fn number_of_pending_files_is_limited() {
        let now = Instant::now();
        let mut debouncer = Debouncer::default();
        for number in 0..MAX_PENDING {
            assert!(debouncer.on_change(OsStr::new(&number.to_string()), Written, now));
        }
        assert!(!debouncer.on_change(OsStr::new("one more"), Written, now));
        assert_eq!(debouncer.writes.len(), MAX_PENDING);
        assert!(debouncer.is_pending(OsStr::new("7"), Duration::from_secs(20), now));
        debouncer.clear();
        assert_eq!(debouncer.next_due(), None);
    }
}
