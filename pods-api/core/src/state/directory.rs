//! Reads and writes the files of the state directory, and removes those that a killed server has left.

use std::fmt::Display;
use std::fs::{self, DirBuilder, DirEntry, File, OpenOptions, TryLockError};
use std::io::{self, BufWriter, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use tracing::{info, warn};

use super::restore::keep_file;
use super::write_gate::{alone_unless_replaced, unless_replaced};

/// Stands between the name of a file and the ID of the process that writes its new content.
const UNFINISHED: &str = ".new-";

/// The largest file that is read as a whole.
const MAX_BYTES: u64 = 512 << 20;

/// Why a file cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    /// Says what is wrong with its content.
    #[error("{0}")]
    Unusable(String),
}

impl LoadError {
    pub(crate) fn unusable(reason: impl Display) -> Self {
        Self::Unusable(reason.to_string())
    }
}

impl From<serde_json::Error> for LoadError {
    fn from(error: serde_json::Error) -> Self {
        if error.is_io() { Self::Unreadable(error.into()) } else { Self::unusable(error) }
    }
}

/// Replaces a file of the state directory, which is created if it is missing. After a crash, the file has
/// either the old or the new content. Only its owner can read it. Does nothing after a handover.
pub fn replace_file(
    directory: &Path,
    name: &str,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> io::Result<()> {
    unless_replaced(|| write_and_rename(directory, name, write))
}

/// Like [`replace_file`], for a caller that has passed the write gate already.
pub(super) fn write_and_rename(
    directory: &Path,
    name: &str,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    // Another server can use the same directory, for example while it ends, so each has its own name for the
    // new file.
    let new = directory.join(format!("{name}{UNFINISHED}{}", std::process::id()));
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    // Shows `remove_unfinished_files` that the writer lives. Not all file systems have locks.
    let _ = file.try_lock();

    if let Err(error) = fill_and_rename(file, write, &new, &directory.join(name)) {
        let _ = fs::remove_file(&new);
        return Err(error);
    }
    keep_file(directory, name);
    // Without this, a power failure could undo the rename.
    File::open(directory)?.sync_all()
}

/// Writes and syncs `file`, which is open at the path `from`, and renames it. The file stays open until then,
/// and so keeps its lock.
fn fill_and_rename(
    file: File,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
    from: &Path,
    to: &Path,
) -> io::Result<()> {
    let mut output = BufWriter::new(file);
    write(&mut output)?;
    let file = output.into_inner()?;
    file.sync_all()?;
    fs::rename(from, to)
}

/// Appends to a file that has `length` bytes. After a crash, the file can have any part of the new ones. Does
/// nothing after a handover.
pub(super) fn append_to_file(
    directory: &Path,
    name: &str,
    length: u64,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> io::Result<()> {
    unless_replaced(|| {
        // Opened each time, because a restored file is a copy.
        let file = OpenOptions::new().append(true).open(directory.join(name))?;
        if file.metadata()?.len() != length {
            return Err(io::Error::other(format!("another process has changed {name}")));
        }
        let mut output = BufWriter::new(file);
        write(&mut output)?;
        output.into_inner()?.sync_data()
    })
}

/// Removes a file if it exists, so that it is not restored. Does nothing after a handover.
pub(super) fn remove_file(directory: &Path, name: &str) -> io::Result<()> {
    unless_replaced(|| {
        let removed = fs::remove_file(directory.join(name));
        keep_file(directory, name);
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    })
}

/// Reads and parses a file. Returns `None` if there is none.
///
/// # Errors
/// The file cannot be read, or `parse` rejects it. In the second case, it is renamed to `NAME.unusable`. So
/// the next start does not report it again, the next save does not overwrite it, and it can be examined.
pub(super) fn try_load_file<T, E: Display>(
    directory: &Path,
    name: &str,
    parse: impl FnOnce(Vec<u8>) -> Result<T, E>,
) -> Result<Option<T>, String> {
    try_open_file(directory, name, |file| {
        let mut bytes = Vec::new();
        file.take(MAX_BYTES).read_to_end(&mut bytes)?;
        parse(bytes).map_err(LoadError::unusable)
    })
}

/// Like [`try_load_file`], but `load` reads the file itself. Returns `None` if there is no file. A file that
/// `load` finds unusable is moved aside.
pub(super) fn try_open_file<T>(
    directory: &Path,
    name: &str,
    load: impl FnOnce(File) -> Result<T, LoadError>,
) -> Result<Option<T>, String> {
    let path = directory.join(name);
    match File::open(&path).map_err(LoadError::from).and_then(load) {
        Ok(loaded) => {
            keep_file(directory, name);
            Ok(Some(loaded))
        }
        Err(LoadError::Unreadable(error)) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(LoadError::Unreadable(error)) => Err(format!("cannot read {}: {error}", path.display())),
        Err(LoadError::Unusable(reason)) => {
            let moved_to = directory.join(format!("{name}.unusable"));
            let outcome = match unless_replaced(|| fs::rename(&path, &moved_to)) {
                Ok(()) => format!("moved it to {}", moved_to.display()),
                Err(error) => format!("cannot move it to {}: {error}", moved_to.display()),
            };
            Err(format!("{}: {reason}; {outcome}", path.display()))
        }
    }
}

/// Reads a file that the server can do without. Logs an error of [`try_load_file`], and returns `None` then.
pub fn load_file<T, E: Display>(
    directory: &Path,
    name: &str,
    parse: impl FnOnce(Vec<u8>) -> Result<T, E>,
) -> Option<T> {
    or_warn(try_load_file(directory, name, parse))
}

/// Like [`load_file`], but `load` reads the file itself.
pub(crate) fn open_file<T>(
    directory: &Path,
    name: &str,
    load: impl FnOnce(File) -> Result<T, LoadError>,
) -> Option<T> {
    or_warn(try_open_file(directory, name, load))
}

/// Logs that a file cannot be loaded, and returns `None` then.
fn or_warn<T>(loaded: Result<Option<T>, String>) -> Option<T> {
    match loaded {
        Ok(content) => content,
        Err(error) => {
            warn!(error, "cannot use a saved file; continuing without it");
            None
        }
    }
}

/// Removes the files that a server was writing when it was killed, in a directory and in those directly below
/// it. Leaves those that a running server writes.
pub fn remove_unfinished_files(directory: &Path) {
    // Directories and entries that cannot be read are skipped.
    let entries = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten();
    let is_directory = |entry: &DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    let below = entries(directory).filter(is_directory).flat_map(|entry| entries(&entry.path()));

    for entry in entries(directory).chain(below).filter(is_abandoned) {
        let path = entry.path();
        // A new file has no lock for a moment. So look again when this server's own writes have ended.
        let removed = alone_unless_replaced(|| {
            if is_abandoned(&entry) {
                fs::remove_file(&path)?;
                info!(?path, "removed a file that an earlier server did not finish");
            }
            Ok(())
        });
        if let Err(error) = removed {
            warn!(?path, %error, "cannot remove a file that an earlier server did not finish");
        }
    }
}

/// Whether this is a file named `NAME.new-PID` that no process has locked.
fn is_abandoned(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let Some((_, pid)) = name.to_str().and_then(|name| name.rsplit_once(UNFINISHED)) else { return false };
    let is_unfinished_file = pid.parse::<u32>().is_ok() && entry.file_type().is_ok_and(|kind| kind.is_file());
    if !is_unfinished_file {
        return false;
    }
    let Ok(file) = File::open(entry.path()) else { return false };
    let has_writer = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    !has_writer
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn file_that_another_server_writes_is_not_removed() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        fs::write(directory.join("pods.new-1"), "of a killed server").unwrap();
        let written = write_and_rename(directory, "pods", |file| {
            remove_unfinished_files(directory);
            file.write_all(b"complete")
        });
        written.unwrap();
        let names: Vec<_> = fs::read_dir(directory).unwrap().map(|file| file.unwrap().file_name()).collect();
        assert_eq!(names, ["pods"]);
    }

    #[test]
    fn own_file_is_not_removed_before_it_has_its_lock() {
        let directory = tempfile::tempdir().unwrap();
        let new = directory.path().join("pods.new-1");
        let written = std::thread::scope(|scope| {
            unless_replaced(|| {
                fs::write(&new, "complete")?;
                scope.spawn(|| remove_unfinished_files(directory.path()));
                // On a slow machine, the test can miss a removal, but cannot fail without one.
                std::thread::sleep(std::time::Duration::from_millis(100));
                fs::rename(&new, directory.path().join("pods"))
            })
        });
        written.unwrap();
    }
}
