//! Watches the manifests with inotify.
//!
//! A watch on the directory reports changes of the files. A watch on the parent of the path reports when the
//! path itself is created, removed or replaced, for example if it is a symlink.

use std::ffi::{OsStr, OsString};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::{Errno, ioctl_fionread};

use super::debounce::FileChange;
use super::directory::{PathKind, kind_of};

/// The buffer holds at least 15 events with the longest names.
const BUFFER_BYTES: usize = 4_096;

/// In a volume of Kubernetes, each file is a link through this symlink. The kubelet replaces it to update all
/// files at once.
const VERSION_LINK: &str = "..data";

/// A change below the path.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ManifestEvent {
    /// A file changed.
    File(OsString, FileChange),
    /// The path itself changed, so the caller must open and scan it again.
    Path,
    /// The targets of symlinks changed.
    Links,
    /// The kernel dropped events.
    Overflow,
}

/// The inotify watches on the path.
pub(super) struct PathWatch {
    /// The inotify instance, or why there are no events. A node with many containers can run out of instances
    /// and watches. The instance is readable while there are events for [`PathWatch::read`].
    pub(super) inotify: Result<OwnedFd, Errno>,
    path: PathBuf,
    /// The type of the path when it was opened.
    pub(super) kind: PathKind,
    /// The watch on the directory, and the identity of the directory. `None` if the path is not a directory.
    directory: Option<(i32, DirectoryId)>,
    /// The watch on the parent of the path. `None` if the parent is missing or cannot be read.
    parent: Option<i32>,
}

/// Creates an inotify instance.
pub(super) fn inotify() -> Result<OwnedFd, Errno> {
    inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)
}

/// The device and the inode of a directory.
type DirectoryId = (u64, u64);

impl PathWatch {
    /// Watches an absolute path, which can be missing. If `inotify` is an error or the directory cannot be
    /// watched, this succeeds, but there are no events, and the caller must scan the path.
    pub(super) fn open(path: &Path, inotify: Result<OwnedFd, Errno>) -> io::Result<Self> {
        let mut watch =
            Self { inotify, path: path.to_owned(), kind: PathKind::Missing, directory: None, parent: None };

        // Watch the parent first, so that no later change of the path is missed.
        if let Ok(inotify) = &watch.inotify
            && let Some(parent) = path.parent()
        {
            watch.parent = watch_directory(inotify, parent).ok();
        }

        watch.kind = kind_of(path)?;
        if watch.kind == PathKind::Directory
            && let Ok(inotify) = &watch.inotify
        {
            // Determine the identity after adding the watch. If the directory is replaced in between, the
            // event of the parent or the next scan opens the path again.
            match watch_directory(inotify, path) {
                Ok(id) => watch.directory = Some((id, id_of(path)?)),
                Err(error) => watch.inotify = Err(error),
            }
        }
        Ok(watch)
    }

    /// Whether the path is a directory or a file, and still the same one as when it was opened. `false`
    /// without events.
    pub(super) fn is_current(&self) -> bool {
        let is_watched = self.inotify.is_ok() && matches!(self.kind, PathKind::Directory | PathKind::File);
        if !is_watched {
            return false;
        }
        let has_same_kind = kind_of(&self.path).is_ok_and(|kind| kind == self.kind);
        if !has_same_kind {
            return false;
        }
        match self.directory {
            Some((_, watched)) => id_of(&self.path).is_ok_and(|current| current == watched),
            None => true,
        }
    }

    /// Whether there are events that [`PathWatch::read`] has not read yet.
    pub(super) fn has_unread(&self) -> bool {
        self.inotify.as_ref().is_ok_and(|inotify| ioctl_fionread(inotify).is_ok_and(|bytes| bytes > 0))
    }

    /// Reads the pending events. Never waits.
    pub(super) fn read(&self, mut on_event: impl FnMut(ManifestEvent)) -> io::Result<()> {
        let Ok(inotify) = &self.inotify else { return Ok(()) };
        let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
        let mut reader = inotify::Reader::new(inotify, &mut buffer);
        loop {
            let event = match reader.next() {
                Ok(event) => event,
                Err(Errno::AGAIN) => return Ok(()),
                Err(Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            };

            let flags = event.events();
            if flags.contains(ReadFlags::QUEUE_OVERFLOW) {
                on_event(ManifestEvent::Overflow);
                continue;
            }
            let name = event.file_name().map(|name| OsStr::from_bytes(name.to_bytes()));
            let watch = event.wd();
            if let Some(event) = self.event_of(watch, flags, name) {
                on_event(event);
            }
        }
    }

    /// Converts an event of inotify. `None` if it changes neither the path nor a file in it.
    fn event_of(&self, watch: i32, flags: ReadFlags, name: Option<&OsStr>) -> Option<ManifestEvent> {
        let lost = ReadFlags::DELETE_SELF | ReadFlags::MOVE_SELF | ReadFlags::IGNORED | ReadFlags::UNMOUNT;
        if flags.intersects(lost) {
            return Some(ManifestEvent::Path);
        }

        let name = name?;
        if self.directory.is_some_and(|(directory, _)| directory == watch) {
            self.event_in_directory(flags, name)
        } else if self.parent == Some(watch) {
            self.event_in_parent(flags, name)
        } else {
            None
        }
    }

    /// Converts an event about an entry of the directory with the manifests.
    fn event_in_directory(&self, flags: ReadFlags, name: &OsStr) -> Option<ManifestEvent> {
        if name == VERSION_LINK {
            return Some(ManifestEvent::Links);
        }
        let change = change_of(flags, &self.path.join(name))?;
        Some(ManifestEvent::File(name.to_owned(), change))
    }

    /// Converts an event about an entry of the path's parent, which can be the path itself.
    fn event_in_parent(&self, flags: ReadFlags, name: &OsStr) -> Option<ManifestEvent> {
        let is_path = self.path.file_name() == Some(name);
        let is_edit = flags.intersects(ReadFlags::MODIFY | ReadFlags::CLOSE_WRITE | ReadFlags::ATTRIB);
        match self.kind {
            PathKind::File if is_path => {
                let change = change_of(flags, &self.path)?;
                Some(ManifestEvent::File(name.to_owned(), change))
            }
            PathKind::File if name == VERSION_LINK => Some(ManifestEvent::Links),
            // The watch on the directory reports the changes in it.
            _ if is_path && !is_edit => Some(ManifestEvent::Path),
            _ => None,
        }
    }
}

/// Watches a directory and its entries. Returns the watch descriptor.
fn watch_directory(inotify: &OwnedFd, path: &Path) -> Result<i32, Errno> {
    let entries = WatchFlags::CREATE
        | WatchFlags::MOVED_TO
        | WatchFlags::MOVED_FROM
        | WatchFlags::DELETE
        | WatchFlags::MODIFY
        | WatchFlags::CLOSE_WRITE
        | WatchFlags::ATTRIB;
    let itself = WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF | WatchFlags::ONLYDIR;
    inotify::add_watch(inotify, path, entries | itself)
}

fn id_of(path: &Path) -> io::Result<DirectoryId> {
    let metadata = std::fs::metadata(path)?;
    Ok((metadata.dev(), metadata.ino()))
}

/// Converts the flags of an event. A new file is complete only if it is a link. Otherwise a program is still
/// writing it.
fn change_of(flags: ReadFlags, path: &Path) -> Option<FileChange> {
    if flags.contains(ReadFlags::CREATE) {
        let metadata = std::fs::symlink_metadata(path);
        let is_link = metadata.is_ok_and(|metadata| metadata.is_symlink() || metadata.nlink() > 1);
        return Some(if is_link { FileChange::Replaced } else { FileChange::Writing });
    }
    if flags.contains(ReadFlags::MOVED_TO) {
        return Some(FileChange::Moved);
    }
    if flags.contains(ReadFlags::ATTRIB) {
        return Some(FileChange::Replaced);
    }
    if flags.contains(ReadFlags::CLOSE_WRITE) {
        return Some(FileChange::Written);
    }
    if flags.contains(ReadFlags::MODIFY) {
        return Some(FileChange::Writing);
    }
    flags.intersects(ReadFlags::DELETE | ReadFlags::MOVED_FROM).then_some(FileChange::Gone)
}
