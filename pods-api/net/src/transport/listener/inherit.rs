//! Passes a listening socket on to the next server, and continues with that of the previous one.
//!
//! A socket does not show which file leads to it. So it travels with a name that identifies the file. No
//! other file can get that inode number while the socket exists.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use super::socket_path::SocketPath;
use super::start_lock::StartLock;
use super::{BACKLOG, BindError, Listener, ListenerConfig, ListenerFiles, SocketAccess, SocketGroup};

impl Listener {
    /// Continues with the previous server's socket at the configured path, and gives it the configured mode
    /// and group. The previous server must have dropped its listener.
    ///
    /// `take` returns the inherited socket with a name, see [`Listener::name`]. The result is `None` if there
    /// is no file at the path, or no inherited socket for that file.
    pub fn adopt(
        config: ListenerConfig,
        take: impl FnOnce(&str) -> Option<OwnedFd>,
    ) -> Result<Option<Self>, BindError> {
        let Some(path) = SocketPath::find(&config.path)? else { return Ok(None) };
        let Some(found) = path.stat(path.name())? else { return Ok(None) };
        let Some(socket) = take(&found.id.name()) else { return Ok(None) };

        let group = config.group.as_ref().map(SocketGroup::resolve).transpose()?;
        let lock = StartLock::wait_for(&path, || Ok(()))?;
        path.set_owner_and_mode(path.name(), config.mode, group.or_else(|| path.default_group()))?;

        // After another `listen`, clients see this process as their peer.
        rustix::net::listen(&socket, BACKLOG).map_err(|cause| path.error("listen at", cause))?;
        rustix::io::ioctl_fionbio(&socket, true).map_err(|cause| path.error("listen at", cause))?;
        Ok(Some(Self {
            path: config.path,
            access: SocketAccess { mode: config.mode, group },
            files: ListenerFiles { path, socket: found.id, lock },
            socket: Arc::new(socket),
        }))
    }

    /// The name with which this socket is passed on.
    pub fn name(&self) -> String {
        self.files.socket.name()
    }

    /// The name of the socket at a path, if there is a file.
    pub fn name_at(path: &Path) -> Option<String> {
        let path = SocketPath::find(path).ok()??;
        let found = path.stat(path.name()).ok()??;
        Some(found.id.name())
    }

    /// Leaves the files in place when this listener is dropped, because another process has the socket.
    pub fn keep_files(&self) {
        self.files.lock.set_keeps_files(true);
    }

    /// Whether a running pods-api has this path.
    pub fn is_locked(path: &Path) -> bool {
        let Ok(Some(path)) = SocketPath::find(path) else { return false };
        StartLock::is_held(&path)
    }

    /// Closes the connections that wait to be accepted.
    pub fn reject_waiting_clients(&self) {
        for _ in 0..=BACKLOG {
            if rustix::net::accept(&self.socket).is_err() {
                break;
            }
        }
    }
}
