//! Detects that a file has changed.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Identifies the content of a file. The version changes when the file is written, or replaced by another
/// one.
///
/// This uses the change time (ctime). Programs can set the modification time, as `cp -p` and `tar` do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileVersion {
    device: u64,
    inode: u64,
    /// When the file last changed.
    pub changed_at: SystemTime,
}

impl FileVersion {
    /// Returns the version of the file at `path`. Follows symlinks.
    pub fn of(path: &Path) -> io::Result<Self> {
        std::fs::metadata(path).map(|metadata| Self::from(&metadata))
    }
}

impl From<&Metadata> for FileVersion {
    fn from(file: &Metadata) -> Self {
        let seconds = Duration::from_secs(file.ctime().try_into().unwrap_or_default());
        let nanoseconds = Duration::from_nanos(file.ctime_nsec().try_into().unwrap_or_default());
        let changed_at = SystemTime::UNIX_EPOCH + seconds + nanoseconds;
        Self { device: file.dev(), inode: file.ino(), changed_at }
    }
}
