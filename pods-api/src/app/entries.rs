//! Follows the entries in `--accounts-dir`, for the server and for the standby. Runs on the control thread,
//! which leaves reading and parsing to a thread for blocking calls.
//!
//! The directory is polled. For the volume of a ConfigMap that takes one system call, and it works on a node
//! that has run out of inotify watches.

mod directory;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pods_api_core::access::{CurrentEntries, Entries, EntryEffect, Policy};
use pods_api_process::blocking::Blocking;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::{info, warn};

use self::directory::DirectoryContent;

/// How long the caller waits for one read. A slower one goes on, and a later call takes its result.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The files that a read has found, and their entries unless the files are the same as before.
type ReadOutcome = io::Result<(Arc<DirectoryContent>, Option<Entries>)>;

/// Reads the directory again and again.
pub(super) struct EntryReader {
    directory: PathBuf,
    current: Arc<CurrentEntries>,
    /// The files of the last entries that were returned.
    content: Option<Arc<DirectoryContent>>,
    /// There is one at a time, so a directory that hangs takes only one thread.
    read: Option<JoinHandle<ReadOutcome>>,
}

impl EntryReader {
    /// Returns `None` without `--accounts-dir`.
    pub(super) fn new(policy: &Policy) -> Option<Self> {
        let directory = policy.entry_directory()?.to_owned();
        Some(Self { directory, current: policy.entries().clone(), content: None, read: None })
    }

    /// Reads the entries that follow `last`, and blocks meanwhile.
    pub(super) fn read_now(&mut self, last: &Entries) -> io::Result<Entries> {
        let content = self.content.insert(Arc::new(DirectoryContent::read(&self.directory)?));
        Ok(last.next(&content.files))
    }

    /// Returns the next entries if the files have changed. The caller must [`apply`](Self::apply) them. If the
    /// directory cannot be read, reports that, and returns `None`.
    pub(super) async fn read_change(&mut self) -> Option<Entries> {
        let read = self.read.get_or_insert_with(|| {
            let (directory, known) = (self.directory.clone(), self.content.clone());
            let last = Arc::clone(&self.current.load());
            tokio::spawn(Blocking::Other.run(move || read_next(&directory, known, &last)))
        });
        let Ok(joined) = timeout(READ_TIMEOUT, read).await else {
            self.set_failure(Some(io::ErrorKind::TimedOut.into()));
            return None;
        };
        self.read = None;

        match joined.unwrap_or_else(|error| Err(error.into())) {
            Ok((content, entries)) => {
                self.content = Some(content);
                self.set_failure(None);
                entries
            }
            Err(error) => {
                self.set_failure(Some(error));
                None
            }
        }
    }

    /// Replaces the current entries, and logs what is different.
    pub(super) fn apply(&self, next: Entries) {
        let last = Arc::clone(&self.current.load());
        for entry in next.iter().filter(|entry| !last.contains(entry)) {
            match &entry.effect {
                EntryEffect::Invalid(_) => warn!("{entry}"),
                EntryEffect::Disabled => info!("{entry}"),
                EntryEffect::Admits(grant) => {
                    info!("{entry}");
                    super::clients::warn_of_hidden_identity(grant);
                }
            }
        }
        for account in last.accounts().filter(|account| !next.has_account(account)) {
            info!(%account, "the entry of a service account was removed");
        }
        self.current.replace(next);
    }

    /// Records why the directory cannot be read, and logs a new reason.
    fn set_failure(&self, error: Option<io::Error>) {
        let failure = error
            .map(|error| format!("cannot read {}: {error}; the last entries stay", self.directory.display()));
        if **self.current.read_failure.load() == failure {
            return;
        }
        match &failure {
            Some(failure) => warn!("{failure}"),
            None => info!("the entries can be read again"),
        }
        self.current.read_failure.store(Arc::new(failure));
    }
}

fn read_next(directory: &Path, known: Option<Arc<DirectoryContent>>, last: &Entries) -> ReadOutcome {
    if let Some(known) = known.as_ref().filter(|known| known.is_current(directory)) {
        return Ok((known.clone(), None));
    }
    let content = DirectoryContent::read(directory)?;
    let has_changed = known.is_none_or(|known| known.files != content.files);
    let entries = has_changed.then(|| last.next(&content.files));
    Ok((Arc::new(content), entries))
}
