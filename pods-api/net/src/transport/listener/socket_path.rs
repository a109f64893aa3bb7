//! The socket's path, and the file operations of a listener.
//!
//! The listener opens the socket's directory once, and all operations use this open directory. Neither the
//! directory nor the socket may be a symbolic link. Directories further up may be links, as /var/lib/kubelet
//! is on many nodes.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use rustix::net::SocketAddrUnix;

use super::BindError;
use super::error::SET_GROUP;

/// The size of the path in a UNIX socket address, with the final NUL (unix(7)).
pub(super) const SUN_PATH_BYTES: usize = 108;

/// The size of the longest file name. [`SocketPath::address`] must fit into a socket address, also with the
/// temporary name and a descriptor of seven digits.
const NAME_BYTES: usize = SUN_PATH_BYTES - 1 - "/proc/self/fd/1234567/..new".len();

/// The mode of a new directory.
const DIRECTORY_MODE: u32 = 0o750;

/// The search permission of users who are neither the owner of a directory nor in its group.
const OTHERS_SEARCH: u32 = 0o001;

/// The write permission of those users. They need it to connect to a socket.
const OTHERS_WRITE: u32 = 0o002;

/// The search permission of a directory's group.
const GROUP_SEARCH: u32 = 0o010;

/// Identifies an existing file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    /// A text that is the same in every process.
    pub(super) fn name(self) -> String {
        format!("file-{}-{}", self.device, self.inode)
    }
}

/// The result of [`SocketPath::stat`].
#[derive(Clone, Copy, Debug)]
pub(super) struct FoundFile {
    pub(super) id: FileId,
    pub(super) kind: FileType,
}

/// The path of a socket, with its open directory.
#[derive(Clone, Debug)]
pub(super) struct SocketPath {
    path: PathBuf,
    directory: Arc<OwnedFd>,
    directory_id: FileId,
}

impl SocketPath {
    /// Opens the directory of `path`. Creates it if it is missing. If every user may connect to the socket,
    /// every user may also search the new directory.
    pub(super) fn open(path: &Path, group: Option<Gid>, socket_mode: u32) -> Result<Self, BindError> {
        if let Some(found) = Self::find(path)? {
            found.warn_if_closed(group, socket_mode);
            return Ok(found);
        }
        let path = absolute(path)?;
        let others = if socket_mode & OTHERS_WRITE == 0 { 0 } else { OTHERS_SEARCH };
        make_directory(parent(&path), group, Mode::from_raw_mode(DIRECTORY_MODE | others))?;
        Self::find(&path)?.ok_or_else(|| BindError::io("open", parent(&path), Errno::NOENT))
    }

    /// Warns if users who may connect to the socket cannot search its directory. An earlier server can have
    /// created the directory with other permissions.
    fn warn_if_closed(&self, group: Option<Gid>, socket_mode: u32) {
        let Ok(status) = rustix::fs::fstat(&self.directory) else { return };
        if status.st_mode & OTHERS_SEARCH != 0 {
            return;
        }

        let directory = parent(&self.path).display();
        let may_everyone_connect = socket_mode & OTHERS_WRITE != 0;
        let may_search = |group: Gid| status.st_gid == group.as_raw() && status.st_mode & GROUP_SEARCH != 0;
        let command = if may_everyone_connect {
            format!("chmod o+x {directory}")
        } else if let Some(group) = group
            && !may_search(group)
        {
            format!("chgrp {} {directory} && chmod g+x {directory}", group.as_raw())
        } else {
            return;
        };
        tracing::warn!(
            "clients that may connect to {} cannot reach it, because they may not search its directory; run {command}",
            self.path.display()
        );
    }

    /// Opens the directory of `path`, if it exists.
    pub(super) fn find(path: &Path) -> Result<Option<Self>, BindError> {
        let path = absolute(path)?;
        let Some(directory) = open_directory(parent(&path))? else { return Ok(None) };
        let status =
            rustix::fs::fstat(&directory).map_err(|cause| BindError::io("stat", parent(&path), cause))?;
        Ok(Some(Self { directory_id: file_id(&status), path, directory: Arc::new(directory) }))
    }

    /// The absolute path.
    pub(super) fn full(&self) -> &Path {
        &self.path
    }

    /// The open directory.
    pub(super) fn directory(&self) -> BorrowedFd<'_> {
        self.directory.as_fd()
    }

    /// The socket's file name.
    pub(super) fn name(&self) -> &OsStr {
        self.path.file_name().expect("`absolute` has checked that there is one")
    }

    /// The name of the new socket until it is complete.
    pub(super) fn temporary_name(&self) -> OsString {
        self.derived_name(".new")
    }

    /// The name of the lock file.
    pub(super) fn lock_name(&self) -> OsString {
        self.derived_name(".lock")
    }

    fn derived_name(&self, suffix: &str) -> OsString {
        let mut name = OsString::from(".");
        name.push(self.name());
        name.push(suffix);
        name
    }

    /// The group that a new file in the directory gets, unless that is the group of the directory.
    pub(super) fn default_group(&self) -> Option<Gid> {
        let mode = Mode::from_raw_mode(rustix::fs::fstat(&self.directory).ok()?.st_mode);
        (!mode.contains(Mode::SGID)).then(rustix::process::getegid)
    }

    pub(super) fn has_same_directory(&self, other: &Self) -> bool {
        self.directory_id == other.directory_id
    }

    /// Whether the path is too long for the socket address of a client.
    pub(super) fn is_too_long_for_clients(&self) -> bool {
        self.path.as_os_str().len() >= SUN_PATH_BYTES
    }

    /// Creates the socket address of a file in the directory. The address refers to the directory by its
    /// descriptor. So the directory's path can have any length, and replacing the directory has no effect.
    pub(super) fn address(&self, name: &OsStr) -> Result<SocketAddrUnix, BindError> {
        let mut path = format!("/proc/self/fd/{}/", self.directory.as_raw_fd()).into_bytes();
        path.extend_from_slice(name.as_bytes());
        SocketAddrUnix::new(path).map_err(|cause| self.error("address", cause))
    }

    pub(super) fn stat(&self, name: &OsStr) -> Result<Option<FoundFile>, BindError> {
        match rustix::fs::statat(&self.directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(status) => {
                Ok(Some(FoundFile { id: file_id(&status), kind: FileType::from_raw_mode(status.st_mode) }))
            }
            Err(Errno::NOENT) => Ok(None),
            Err(cause) => Err(self.error("stat", cause)),
        }
    }

    pub(super) fn is_empty_directory(&self) -> bool {
        std::fs::read_dir(&self.path).is_ok_and(|mut entries| entries.next().is_none())
    }

    /// Removes the empty directory that has the name of the socket.
    pub(super) fn remove_directory(&self) -> Result<(), BindError> {
        rustix::fs::unlinkat(&self.directory, self.name(), AtFlags::REMOVEDIR)
            .map_err(|cause| self.error("remove the empty directory at", cause))?;
        tracing::warn!(
            path = %self.path.display(),
            "removed an empty directory at the path of the socket; if a pod mounts this path, let it mount the \
             directory above instead"
        );
        Ok(())
    }

    /// Removes a file, if it exists.
    pub(super) fn remove(&self, name: &OsStr) {
        match rustix::fs::unlinkat(&self.directory, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(cause) => {
                let error = io::Error::from(cause);
                tracing::warn!(path = %self.path.with_file_name(name).display(), %error, "could not remove a file");
            }
        }
    }

    /// Gives the socket at `name` its group and its exact mode.
    pub(super) fn set_owner_and_mode(
        &self,
        name: &OsStr,
        mode: u32,
        group: Option<Gid>,
    ) -> Result<FileId, BindError> {
        // Open the file, so that all calls affect the same one.
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&self.directory, name, flags, Mode::empty())
            .map_err(|cause| self.error("open the new socket for", cause))?;
        let status =
            rustix::fs::fstat(&file).map_err(|cause| self.error("stat the new socket for", cause))?;
        if FileType::from_raw_mode(status.st_mode) != FileType::Socket {
            return Err(self.error("find the new socket for", Errno::NOTSOCK));
        }

        // Set the group first. Otherwise, the wrong group could connect for a moment.
        if group.is_some() {
            rustix::fs::chownat(&file, "", None, group, AtFlags::EMPTY_PATH)
                .map_err(|cause| self.error(SET_GROUP, cause))?;
        }

        // Before Linux 6.6, chmod does not accept an O_PATH descriptor, but it accepts its name in /proc.
        let own_name = format!("/proc/self/fd/{}", file.as_raw_fd());
        rustix::fs::chmod(own_name, Mode::from_raw_mode(mode))
            .map_err(|cause| self.error("set the mode of", cause))?;
        Ok(file_id(&status))
    }

    /// Renames the new socket to its final name. Replaces the `stale` socket, but no other file.
    pub(super) fn publish(&self, temporary: &OsStr, stale: Option<FileId>) -> Result<(), BindError> {
        let renamed = match stale {
            None => self.rename_unless_taken(temporary),
            Some(stale) => {
                let is_other_file = self.stat(self.name())?.is_some_and(|found| found.id != stale);
                if is_other_file { Err(Errno::EXIST) } else { self.rename(temporary) }
            }
        };
        renamed.map_err(|cause| self.error("rename the new socket to", cause))
    }

    /// Gives a file the name of the socket, and replaces a file that has this name.
    fn rename(&self, from: &OsStr) -> Result<(), Errno> {
        rustix::fs::renameat(&self.directory, from, &self.directory, self.name())
    }

    /// Gives a file the name of the socket, but fails if another file has this name.
    fn rename_unless_taken(&self, from: &OsStr) -> Result<(), Errno> {
        let directory = &self.directory;
        match rustix::fs::renameat_with(directory, from, directory, self.name(), RenameFlags::NOREPLACE) {
            // Some file systems, such as NFS, do not support this flag. The lock still excludes other
            // pods-api servers.
            Err(Errno::INVAL | Errno::NOSYS) => self.rename(from),
            result => result,
        }
    }

    /// Creates an error about the socket's path.
    pub(super) fn error(&self, action: &'static str, cause: Errno) -> BindError {
        BindError::io(action, &self.path, cause)
    }
}

/// Makes the path absolute, and checks that a socket can have its file name.
fn absolute(path: &Path) -> Result<PathBuf, BindError> {
    let name = path.file_name().ok_or_else(|| BindError::NoName { path: path.into() })?;
    if name.len() > NAME_BYTES {
        return Err(BindError::NameTooLong { path: path.into(), length: name.len(), limit: NAME_BYTES });
    }
    std::path::absolute(path).map_err(|cause| BindError::Io { action: "resolve", path: path.into(), cause })
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("an absolute path with a file name has a parent")
}

fn open_directory(path: &Path) -> Result<Option<OwnedFd>, BindError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(CWD, path, flags, Mode::empty()) {
        Ok(directory) => Ok(Some(directory)),
        Err(Errno::NOENT) => Ok(None),
        // For a symbolic link, O_DIRECTORY makes the kernel report NOTDIR instead of LOOP.
        Err(Errno::NOTDIR | Errno::LOOP) if path.is_symlink() => {
            Err(BindError::Symlink { path: path.into() })
        }
        Err(Errno::NOTDIR) => Err(BindError::NotADirectory { path: path.into() }),
        Err(cause) => Err(BindError::io("open", path, cause)),
    }
}

/// Creates a directory, and missing ones above it. The directory never has more permissions than `mode`:
/// until `fchmod`, it has those that the umask leaves.
fn make_directory(path: &Path, group: Option<Gid>, mode: Mode) -> Result<(), BindError> {
    let failed = |action, cause| BindError::io(action, path, cause);
    if let Some(above) = path.parent()
        && !above.exists()
    {
        make_directory(above, group, mode)?;
    }
    match rustix::fs::mkdir(path, mode) {
        Ok(()) => {}
        // Another process has created it, so keep its mode.
        Err(Errno::EXIST) => return Ok(()),
        Err(cause) => return Err(failed("create the directory", cause)),
    }

    let directory = open_directory(path)?.ok_or_else(|| failed("open the directory", Errno::NOENT))?;
    let directory = directory.as_fd();
    if group.is_some() {
        rustix::fs::fchown(directory, None, group).map_err(|cause| failed(SET_GROUP, cause))?;
    }
    rustix::fs::fchmod(directory, mode).map_err(|cause| failed("set the mode of", cause))
}

pub(super) fn file_id(status: &rustix::fs::Stat) -> FileId {
    FileId { device: status.st_dev, inode: status.st_ino }
}
