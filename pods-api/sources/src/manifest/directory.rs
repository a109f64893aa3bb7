//! Lists the files in the manifest directory and reads them.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use pods_api_process::file_version::FileVersion;
use rustix::fs::OFlags;

use super::identity::digest_of;

/// The longest manifest that the kubelet accepts.
pub(super) const MAX_MANIFEST_BYTES: u64 = 10 << 20;

/// A file that is read this soon after a write can change again without a new timestamp: the kernel's clock
/// for timestamps ticks every 1 to 10 ms.
const TIMESTAMP_SLACK: Duration = Duration::from_millis(100);

/// The type of the configured path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PathKind {
    Missing,
    Directory,
    File,
    /// Neither a directory nor a regular file.
    Other,
}

/// Determines the type of a path. Follows symlinks.
pub(super) fn kind_of(path: &Path) -> io::Result<PathKind> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => Ok(PathKind::Directory),
        Ok(metadata) if metadata.is_file() => Ok(PathKind::File),
        Ok(_) => Ok(PathKind::Other),
        Err(error) if is_missing(&error) => Ok(PathKind::Missing),
        Err(error) => Err(error),
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Whether a file with this name can be a manifest. Ignores names that begin with a dot. Without
/// `extensions`, accepts all others, like the kubelet.
pub(super) fn is_manifest_name(name: &OsStr, extensions: &[String]) -> bool {
    if name.as_bytes().starts_with(b".") {
        return false;
    }
    if extensions.is_empty() {
        return true;
    }
    let Some(extension) = Path::new(name).extension() else { return false };
    extensions.iter().any(|known| *extension == *known.trim_start_matches('.'))
}

/// Returns the names of the files in a directory that can be manifests, sorted by their bytes as in the
/// kubelet.
pub(super) fn candidates(directory: &Path, extensions: &[String]) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        if is_manifest_name(&name, extensions) {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// The result of reading a file.
#[derive(Debug)]
pub(super) enum ReadResult {
    Missing,
    /// The path is a directory, socket, pipe or device.
    NotAFile,
    /// The file still has the known version.
    Unchanged,
    Content {
        bytes: Vec<u8>,
        digest: u128,
        /// `None` if the file was written so recently that it can change again without a new version.
        version: Option<FileVersion>,
    },
    /// The file cannot be read, or is too long. Contains the reason.
    Failed(String),
}

/// Reads a file, unless it still has the version `known`.
pub(super) fn read(path: &Path, known: Option<FileVersion>) -> ReadResult {
    try_read(path, known).unwrap_or_else(|error| {
        if is_missing(&error) {
            ReadResult::Missing
        } else {
            ReadResult::Failed(format!("cannot be read: {error}"))
        }
    })
}

/// Like [`read`], but returns the error of a system call.
fn try_read(path: &Path, known: Option<FileVersion>) -> io::Result<ReadResult> {
    // Check the type before opening the file: opening a device or a pipe can have side effects.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Ok(ReadResult::NotAFile);
    }
    if known == Some(FileVersion::from(&metadata)) {
        return Ok(ReadResult::Unchanged);
    }

    let read_at = SystemTime::now();
    let flags = (OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    // The file may have been replaced since the check.
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Ok(ReadResult::NotAFile);
    }

    // With space for one more byte, two reads are enough to find the end.
    let mut bytes = Vec::with_capacity(metadata.len().min(MAX_MANIFEST_BYTES) as usize + 1);
    file.take(MAX_MANIFEST_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_MANIFEST_BYTES {
        return Ok(ReadResult::Failed(format!("is longer than {} MiB", MAX_MANIFEST_BYTES >> 20)));
    }

    let version = FileVersion::from(&metadata);
    let is_recent = read_at < version.changed_at + TIMESTAMP_SLACK;
    let reliable_version = if is_recent { None } else { Some(version) };
    Ok(ReadResult::Content { digest: digest_of(&bytes), bytes, version: reliable_version })
}

#[cfg(test)]
mod tests {
    use pods_api_process::testing::eventually;
    use rustix::fs::{FileType, Mode};

    use super::*;

    #[test]
    fn files_are_listed_unless_their_name_begins_with_a_dot() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["b.yaml", "a.yaml.bak", "a.yaml", "a.yaml~", ".a.yaml", "noext", "B.json"] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let names = candidates(directory.path(), &[]).unwrap();
        assert_eq!(names, ["B.json", "a.yaml", "a.yaml.bak", "a.yaml~", "b.yaml", "noext"]);
        let extensions = ["yaml".to_owned(), ".json".to_owned()];
        assert_eq!(candidates(directory.path(), &extensions).unwrap(), ["B.json", "a.yaml", "b.yaml"]);
    }

    #[test]
    fn only_regular_files_and_symlinks_to_them_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::write(at("file"), "text").unwrap();
        fs::create_dir(at("dir")).unwrap();
        std::os::unix::fs::symlink("file", at("to-file")).unwrap();
        std::os::unix::fs::symlink("nowhere", at("dangling")).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, at("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
        assert!(matches!(read(&at("to-file"), None), ReadResult::Content { bytes, .. } if bytes == b"text"));
        for name in ["dir", "pipe", "socket"] {
            assert!(matches!(read(&at(name), None), ReadResult::NotAFile), "{name}");
        }
        for name in ["dangling", "none", "file/x"] {
            assert!(matches!(read(&at(name), None), ReadResult::Missing), "{name}");
        }
    }

    #[test]
    fn file_of_more_than_ten_mebibytes_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("large");
        let file = File::create(&path).unwrap();
        file.set_len(MAX_MANIFEST_BYTES).unwrap();
        assert!(matches!(read(&path, None), ReadResult::Content { .. }));
        file.set_len(MAX_MANIFEST_BYTES + 1).unwrap();
        assert!(matches!(read(&path, None), ReadResult::Failed(reason) if reason == "is longer than 10 MiB"));
    }

    #[test]
    fn recently_changed_file_is_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let version_of = |result| match result {
            ReadResult::Content { version, .. } => version,
            other => panic!("{other:?}"),
        };
        // The file can change again with the same timestamp. On a slow machine, a read can be too late for
        // that.
        eventually("a read just after a write has no version", || {
            fs::write(&path, "one").unwrap();
            version_of(read(&path, None)).is_none()
        });
        eventually("a later read has a version", || version_of(read(&path, None)).is_some());
        let old = version_of(read(&path, None)).unwrap();
        assert!(matches!(read(&path, Some(old)), ReadResult::Unchanged));
        fs::write(&path, "two").unwrap();
        assert!(matches!(read(&path, Some(old)), ReadResult::Content { .. }));
    }
}
