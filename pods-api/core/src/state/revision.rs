//! Revisions that never go backwards, even if the process restarts and the clock is set back.
//!
//! The first revision of a process is the time in microseconds. Pods change less often than once in a
//! microsecond, so earlier processes have used smaller revisions, unless the clock was set back. For this
//! case, the state directory contains a high-water mark: a revision that is greater than all that were used.
//! The next process starts at the mark if the clock shows less.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::directory::{replace_file, try_load_file};
use crate::pod::Revision;

pub(super) const FILE: &str = "revision";

/// How far a new mark is ahead of the newest revision. A million changes take many seconds.
const LEAD: u64 = 1_000_000;

/// Keeps the high-water mark of this process ahead of its revisions.
#[derive(Debug)]
pub struct RevisionMark {
    first: Revision,
    /// `None` without a state directory.
    directory: Option<PathBuf>,
    /// The mark in the file.
    mark: Revision,
    /// Whether the last attempt to write the file failed. Only the first of several failures is logged.
    has_failed: bool,
}

impl RevisionMark {
    /// Reads the mark of the last process. If this fails, logs a warning and relies on the clock. Call
    /// [`RevisionMark::keep_ahead_of`] before clients see a revision.
    pub fn new(directory: Option<PathBuf>, now: SystemTime) -> Self {
        let since_1970 = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let clock = Revision(u64::try_from(since_1970.as_micros()).unwrap_or_default());
        let first = match directory.as_deref().map(read) {
            Some(Ok(Some(stored))) => clock.max(stored),
            // There is no state directory, or it has no mark.
            None | Some(Ok(None)) => clock,
            Some(Err(error)) => {
                tracing::warn!(%error, "cannot read the last revision, so this process starts at the clock");
                clock
            }
        };
        Self { first, directory, mark: first, has_failed: false }
    }

    /// Whether a server has used this state directory.
    pub fn exists(directory: &Path) -> bool {
        directory.join(FILE).exists()
    }

    /// Whether another process has saved a higher mark since this one started, and so can have used higher
    /// revisions.
    pub fn is_overtaken(&self) -> bool {
        let stored = self.directory.as_deref().and_then(|directory| read(directory).ok().flatten());
        stored.is_some_and(|stored| stored > self.mark)
    }

    /// The revision at which this process starts. Its first change has the next one.
    pub fn first(&self) -> Revision {
        self.first
    }

    /// Writes a higher mark if the newest revision approaches the current one. Call this every few seconds.
    pub fn keep_ahead_of(&mut self, newest: Revision) {
        let Some(directory) = self.directory.as_deref() else { return };
        let is_far_ahead = newest.0 + LEAD / 2 < self.mark.0;
        if is_far_ahead {
            return;
        }

        let mark = Revision(newest.0 + LEAD);
        match replace_file(directory, FILE, |file| file.write_all(content(mark).as_bytes())) {
            Ok(()) => {
                self.mark = mark;
                self.has_failed = false;
            }
            Err(error) if !self.has_failed => {
                self.has_failed = true;
                tracing::warn!(directory = %directory.display(), %error, "cannot save the revision, so clients could miss changes if the clock is set back and the server restarts; free space, make the directory writable, or set --state-dir");
            }
            Err(_) => {}
        }
    }
}

/// Returns the mark in the file. `None` if there is no file.
fn read(directory: &Path) -> Result<Option<Revision>, String> {
    try_load_file(directory, FILE, |bytes| {
        let text = String::from_utf8_lossy(&bytes);
        let mark = text.split(' ').next().and_then(|number| number.parse().ok()).map(Revision);
        match mark {
            // The content includes the checksum, so this verifies it.
            Some(mark) if text == content(mark) => Ok(mark),
            _ => Err("it is damaged"),
        }
    })
}

/// Returns the content of the file: the mark and its checksum.
fn content(mark: Revision) -> String {
    let mark = mark.to_string();
    format!("{mark} {:08x}\n", crc32fast::hash(mark.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    fn serving(directory: PathBuf, seconds: u64) -> RevisionMark {
        let mut mark = RevisionMark::new(Some(directory), at(seconds));
        mark.keep_ahead_of(mark.first());
        mark
    }

    #[test]
    fn process_that_waited_notices_one_that_started_later() {
        let directory = tempfile::tempdir().unwrap();
        serving(directory.path().to_owned(), 1_000);
        let waiting = RevisionMark::new(Some(directory.path().to_owned()), at(2_000));
        assert!(!waiting.is_overtaken());
        assert!(!serving(directory.path().to_owned(), 3_000).is_overtaken());
        assert!(waiting.is_overtaken());
    }

    #[test]
    fn revisions_start_at_the_clock_in_microseconds() {
        assert_eq!(RevisionMark::new(None, at(1_800_000_000)).first(), Revision(1_800_000_000_000_000));
    }

    #[test]
    fn restart_with_an_earlier_clock_continues_after_the_newest_revision() {
        let directory = tempfile::tempdir().unwrap();
        let start = |seconds| serving(directory.path().join("state"), seconds);
        let mut newest = start(1_000).first();
        for clock in [1_000, 999, 0, 500] {
            let mut mark = start(clock);
            assert!(mark.first() > newest, "{mark:?}");
            newest = mark.first();
            for _ in 0..50 {
                newest.0 += LEAD / 10;
                mark.keep_ahead_of(newest);
            }
        }
        assert_eq!(start(1_000_000).first(), Revision(1_000_000_000_000));
    }

    #[test]
    fn damaged_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let start = |seconds| serving(directory.path().to_owned(), seconds).first();
        let first = start(1_000);
        let path = directory.path().join(FILE);
        let text = fs::read_to_string(&path).unwrap();
        assert!(start(1) > first);
        for damaged in [text.replacen('1', "9", 1), text[..5].to_owned(), String::new()] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(start(1), Revision(1_000_000));
        }
    }
}
