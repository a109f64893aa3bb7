//! The listening socket. Binds it without disturbing another server, binds it again if it was deleted, and
//! removes it at the end.
//!
//! A server that already uses the path keeps it. To find such a server, the listener connects to the existing
//! socket. If two servers start at once, a lock file next to the socket decides between them. The new socket
//! has a temporary name until it listens and has its final mode, so clients never find an incomplete one.
//!
//! [`Listener::bind`] and [`Listener::check`] can block on the file system, so workers must not call them.

mod error;
mod group;
mod inherit;
mod other_server;
mod socket_path;
mod start_lock;

pub use error::BindError;
pub use group::SocketGroup;
pub use other_server::{OtherServer, SocketOwner};

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use other_server::{SocketState, examine, wait_for_killed_server};
use rustix::fs::{Gid, Mode};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use socket_path::{FileId, SocketPath};
use start_lock::StartLock;

/// The most clients that can wait until the server accepts them. All clients of a node connect at once after
/// a restart of the server, and a node has fewer than this. The kernel limits the value to
/// `net.core.somaxconn`.
const BACKLOG: i32 = 4096;

/// A socket is stale if it refuses connections for this time. A server that has just bound its socket also
/// refuses them, but only until it listens.
const STALE_AFTER: Duration = Duration::from_millis(50);

/// The socket's path and who can connect.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    /// The socket's path.
    pub path: PathBuf,
    /// The socket's permission bits. The umask does not change them.
    pub mode: u32,
    /// The group of the socket, and of its directory if the server creates it.
    pub group: Option<SocketGroup>,
}

impl ListenerConfig {
    /// Creates a configuration in which only the server's own user can connect.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), mode: 0o600, group: None }
    }
}

/// A listening UNIX socket, and the files that belong to it.
#[derive(Debug)]
pub struct Listener {
    path: PathBuf,
    access: SocketAccess,
    // Dropped before `socket`: while the socket exists, no other file gets its inode number, which identifies
    // the file to remove.
    files: ListenerFiles,
    socket: Arc<OwnedFd>,
}

/// Who may connect.
#[derive(Clone, Copy, Debug)]
struct SocketAccess {
    mode: u32,
    group: Option<Gid>,
}

/// Why [`Listener::check`] has bound the socket again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rebound {
    /// The socket was deleted.
    SocketDeleted,
    /// The directory was deleted or replaced.
    DirectoryReplaced,
    /// Another file had replaced the socket, and no server used it.
    SocketReplaced,
}

/// The files of a listener. Dropping this removes them.
#[derive(Debug)]
struct ListenerFiles {
    path: SocketPath,
    socket: FileId,
    lock: Arc<StartLock>,
}

impl Listener {
    /// Binds the socket and listens.
    ///
    /// Creates the directory if it is missing, with mode 0750, or 0751 if every user may connect to the
    /// socket. Never replaces an existing directory, because clients mount it. Replaces a stale socket or an
    /// empty directory at the socket's path, but no other file.
    ///
    /// # Errors
    /// Fails if another server uses the path, if another file or a symbolic link has this path, or if the
    /// file system reports an error.
    pub fn bind(config: ListenerConfig) -> Result<Self, BindError> {
        let group = config.group.as_ref().map(SocketGroup::resolve).transpose()?;
        let access = SocketAccess { mode: config.mode, group };
        let (socket, files) = bind(&config.path, access)?;
        Ok(Self { path: config.path, access, files, socket: Arc::new(socket) })
    }

    /// The path as configured.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The listening socket. Changes when [`Listener::check`] returns `Some`.
    #[must_use]
    pub fn socket(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.socket)
    }

    /// Whether the path still leads to this socket.
    ///
    /// # Errors
    /// Fails if the file system reports an error.
    pub fn is_in_place(&self) -> Result<bool, BindError> {
        Ok(self.find_loss()?.is_none())
    }

    /// Finds out why the path no longer leads to this socket. `None` if it still does.
    fn find_loss(&self) -> Result<Option<Rebound>, BindError> {
        let path = &self.files.path;
        let has_same_directory =
            SocketPath::find(&self.path)?.is_some_and(|found| found.has_same_directory(path));
        if !has_same_directory {
            return Ok(Some(Rebound::DirectoryReplaced));
        }
        Ok(match path.stat(path.name())? {
            Some(found) if found.id == self.files.socket => None,
            Some(_) => Some(Rebound::SocketReplaced),
            None => Some(Rebound::SocketDeleted),
        })
    }

    /// Checks whether the path still leads to this socket, and binds a new one if not. Call this every second
    /// or two. Open connections are not affected.
    ///
    /// # Errors
    /// See [`Listener::bind`]. If another server uses the path, the next call tries again.
    pub fn check(&mut self) -> Result<Option<Rebound>, BindError> {
        let Some(reason) = self.find_loss()? else { return Ok(None) };
        let ListenerFiles { path, lock, .. } = &self.files;
        // If the lock file was deleted, another server could create and lock a new one. So take the lock
        // again.
        let needs_new_lock = reason == Rebound::DirectoryReplaced || !lock.is_in_place()?;
        let (socket, files) = if needs_new_lock {
            bind(&self.path, self.access)?
        } else {
            bind_at(path.clone(), Arc::clone(lock), self.access)?
        };
        self.files = files;
        self.socket = Arc::new(socket);
        Ok(Some(reason))
    }
}

impl Drop for ListenerFiles {
    fn drop(&mut self) {
        // No other file can have this inode number, because the socket still exists.
        let is_in_place =
            matches!(self.path.stat(self.path.name()), Ok(Some(found)) if found.id == self.socket);
        if !is_in_place {
            // The lock file would make the socket of another server look like one of pods-api.
            self.lock.set_keeps_files(false);
        } else if !self.lock.keeps_files() {
            self.path.remove(self.path.name());
        }
    }
}

fn bind(path: &Path, access: SocketAccess) -> Result<(OwnedFd, ListenerFiles), BindError> {
    let path = SocketPath::open(path, access.group, access.mode)?;
    wait_for_killed_server(&path);
    let lock = StartLock::take(&path)?;
    bind_at(path, lock, access)
}

/// Binds a socket at `path`. The caller holds the start lock of this path.
fn bind_at(
    path: SocketPath,
    lock: Arc<StartLock>,
    access: SocketAccess,
) -> Result<(OwnedFd, ListenerFiles), BindError> {
    let stale = match examine(&path, STALE_AFTER)? {
        SocketState::Missing => None,
        SocketState::EmptyDirectory => {
            path.remove_directory()?;
            None
        }
        SocketState::Stale(id) => Some(id),
        SocketState::Served(owner) => return Err(BindError::Served { path: path.full().into(), owner }),
    };

    let temporary = path.temporary_name();
    // A server that was killed between bind and rename can have left this file. No running server uses it,
    // because this one holds the lock.
    path.remove(&temporary);
    let (socket, id) = match create_and_publish(&path, &temporary, access, stale) {
        Ok(published) => published,
        Err(error) => {
            path.remove(&temporary);
            return Err(error);
        }
    };

    if path.is_too_long_for_clients() {
        tracing::warn!(
            path = %path.full().display(),
            limit_bytes = socket_path::SUN_PATH_BYTES - 1,
            "socket path is longer than a UNIX socket address: clients must reach it through a shorter path, \
             such as a bind mount of its directory"
        );
    }
    Ok((socket, ListenerFiles { path, socket: id, lock }))
}

/// Creates a listening socket with a temporary name, and then gives it its final name, in place of the
/// `stale` socket. After an error, the temporary file can remain.
fn create_and_publish(
    path: &SocketPath,
    temporary: &OsStr,
    access: SocketAccess,
    stale: Option<FileId>,
) -> Result<(OwnedFd, FileId), BindError> {
    let (socket, id) = create_socket(path, temporary, access)?;
    path.publish(temporary, stale)?;
    Ok((socket, id))
}

/// Creates a listening socket with a temporary name, and its final owner and mode.
fn create_socket(
    path: &SocketPath,
    temporary: &OsStr,
    access: SocketAccess,
) -> Result<(OwnedFd, FileId), BindError> {
    let failed = |action| move |cause| path.error(action, cause);
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)
        .map_err(failed("create a socket for"))?;
    // The kernel creates the file with the mode of the socket, without the bits of the umask. So the file
    // never has more permissions than configured.
    rustix::fs::fchmod(&socket, Mode::from_raw_mode(access.mode & 0o600))
        .map_err(failed("set the mode of the socket for"))?;
    rustix::net::bind(&socket, &path.address(temporary)?).map_err(failed("bind"))?;
    let id = path.set_owner_and_mode(temporary, access.mode, access.group)?;
    rustix::net::listen(&socket, BACKLOG).map_err(failed("listen at"))?;
    Ok((socket, id))
}

#[cfg(test)]
mod tests;
