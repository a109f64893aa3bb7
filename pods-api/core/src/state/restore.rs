//! Restores the files of the state directory if someone removes them while the server runs.
//!
//! The server keeps each file open that it has read or written, so the content outlives the name. That takes
//! a descriptor for each file and no memory, and a module that saves a file has nothing more to do.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use pods_api_process::blocking::Blocking;
use pods_api_process::lock;
use tracing::warn;

use super::directory::write_and_rename;
use super::revision;
use super::write_gate::alone_unless_replaced;

/// The subdirectory with the server's own certificate authority.
pub const AUTHORITY_DIRECTORY: &str = "ca";

/// Users withdraw this token by removing its file. So it is only restored together with the revision.
pub(super) const HOST_TOKEN: &str = "token";

/// The time that `rm -r` gets to finish. It would fail if files came back meanwhile.
const DELAY: Duration = Duration::from_millis(500);

/// Locked for a moment by each thread that reads or writes a file.
static KEPT: Mutex<KeptFiles> =
    Mutex::new(KeptFiles { directories: Vec::new(), files: BTreeMap::new(), has_failed: false });

struct KeptFiles {
    /// Only files directly in these are kept.
    directories: Vec<PathBuf>,
    files: BTreeMap<PathBuf, Arc<File>>,
    /// Whether the last attempt to restore has failed. Only the first of several failures is logged.
    has_failed: bool,
}

/// Restores the files that were removed. Call this every few seconds, on the thread `disk`.
pub fn restore_removed_files() {
    if !super::write_gate::timed(removed).is_empty() {
        std::thread::sleep(DELAY);
        restore_and_log();
    }
}

/// Names the state directory. Call this before any file of it is read.
pub fn keep_files_of(directory: &Path) {
    kept().directories = vec![directory.to_owned(), directory.join(AUTHORITY_DIRECTORY)];
}

/// Keeps the current content of a file, if it belongs to the state directory.
pub fn keep_file(directory: &Path, name: &str) {
    if !kept().directories.iter().any(|kept| kept == directory) {
        return;
    }
    let path = directory.join(name);
    // Outdated content must not come back. Closing the old file frees its blocks, so that happens without the
    // lock.
    let _old = match File::open(&path) {
        Ok(file) => kept().files.insert(path, Arc::new(file)),
        Err(_) => kept().files.remove(&path),
    };
}

/// Restores the removed files at once, because another server is about to read them. Also waits for the
/// queued writes.
pub async fn restore_files() {
    let restore = Blocking::Disk.run(|| {
        if !removed().is_empty() {
            restore_and_log();
        }
    });
    let _ = tokio::time::timeout(super::MAX_DISK_WAIT, restore).await;
}

fn restore_and_log() {
    // With no other write at the same time, old content cannot replace newer content.
    let result = alone_unless_replaced(restore);
    let has_failed_before = std::mem::replace(&mut kept().has_failed, result.is_err());
    if !has_failed_before && let Err(error) = result {
        warn!(%error, "cannot restore the removed files of --state-dir; free space, or if the directory of a mount was removed, restart the server and then its clients over TLS");
    }
}

/// Writes the removed files again, from the descriptors that keep their content. Stops at the first failure.
fn restore() -> io::Result<()> {
    let mut removed = removed();
    let is_revision_removed = removed.iter().any(|(path, _)| path.ends_with(revision::FILE));
    if !is_revision_removed {
        // A user who removes the token but not the revision withdraws the token, so forget its content.
        for (path, _) in removed.extract_if(.., |(path, _)| path.ends_with(HOST_TOKEN)) {
            kept().files.remove(&path);
        }
    }

    // The token comes first, and then the smallest files. So if space runs out, the keys are back, and the
    // next attempt does not take the token for withdrawn.
    removed.sort_by_cached_key(|(path, file)| {
        let is_token = path.ends_with(HOST_TOKEN);
        let length = file.metadata().map_or(0, |metadata| metadata.len());
        (!is_token, length)
    });
    for (path, file) in &removed {
        write_copy(file, path)?;
    }

    if !removed.is_empty() {
        let files: Vec<_> = removed.iter().map(|(path, _)| path).collect();
        warn!(?files, "restored removed files; to discard them, stop the server first");
    }
    Ok(())
}

/// Writes the whole content of an open file to `path`.
fn write_copy(mut file: &File, path: &Path) -> io::Result<()> {
    let Some((directory, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
    write_and_rename(directory, &name.to_string_lossy(), |output| {
        file.rewind()?;
        io::copy(&mut file, output)?;
        Ok(())
    })
}

/// The kept files whose paths are known not to exist.
fn removed() -> Vec<(PathBuf, Arc<File>)> {
    let files = kept().files.clone();
    files.into_iter().filter(|(path, _)| matches!(path.try_exists(), Ok(false))).collect()
}

fn kept() -> MutexGuard<'static, KeptFiles> {
    lock(&KEPT)
}
