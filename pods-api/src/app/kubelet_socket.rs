//! The second socket, at the path where a kubelet serves the Pods API (Kubernetes 1.37). Runs on the
//! control thread, once a second.
//!
//! A kubelet has priority. It takes the path by renaming its socket over ours, and leaves its socket behind
//! when it stops. So the server binds the path only if no other server has used it for [`GRACE`]: a kubelet
//! that restarts finds its path as it left it. If the server cannot serve this path, it continues without it.
//!
//! After `kubeadm reset`, the systemd service restarts itself to serve this path again.

use std::fmt;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pods_api_net::transport::{Listener, ListenerConfig, OtherServer, Reactor, SocketOwner};
use pods_api_process::causes::with_causes;
use pods_api_process::lock;
use rustix::fs::{StatVfsMountFlags, statvfs};
use tracing::{info, warn};

/// How long the path must be without another server before pods-api binds it. A kubelet restarts within
/// seconds. After a failure to bind, the server retries after the same time.
const GRACE: Duration = Duration::from_secs(60);

/// The second socket and the state of its path. The checks and `/readyz` share it.
#[derive(Debug)]
pub(super) struct KubeletSocket(Option<Mutex<KubeletPath>>);

#[derive(Debug)]
struct KubeletPath {
    config: ListenerConfig,
    /// The socket, while this server has the path.
    listener: Option<Listener>,
    /// When another server was last at the path, or binding failed.
    blocked_at: Option<Instant>,
    state: PathState,
    /// The socket that was bound to the path at the last check.
    bound: Option<SocketFile>,
    /// Whether the path was read-only when this process started.
    was_read_only: bool,
}

/// Identifies a socket's file by its inode and the time of its last change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SocketFile {
    inode: u64,
    changed_seconds: i64,
    changed_nanoseconds: i64,
}

/// Which server has the path.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PathState {
    Unchecked,
    Ours,
    Other(SocketOwner),
    /// Another server has stopped. The path stays free, in case it restarts.
    Reserved,
    /// The kubelet's directory, named here, does not exist.
    NoKubelet(PathBuf),
    Failed(String),
}

/// A listening socket that replaces the previous one, if any.
type NewSocket = Option<Arc<OwnedFd>>;

impl KubeletSocket {
    /// Binds nothing yet. Without a configuration, the server never uses the path.
    pub(super) fn new(config: Option<ListenerConfig>) -> Self {
        Self(config.map(|config| Mutex::new(KubeletPath::new(config))))
    }

    /// Binds the path or leaves it to another server, and updates the sockets on which `reactor` accepts
    /// connections.
    pub(super) fn check(&self, reactor: &Reactor) {
        let Some(path) = &self.0 else { return };
        let change = lock(path).check(Instant::now());
        if let Some(socket) = change {
            reactor.set_second_socket(socket);
        }
    }

    /// Continues with the socket of the previous server.
    pub(super) fn adopt(&self, listener: Listener, reactor: &Reactor) {
        let Some(path) = &self.0 else { return };
        let mut path = lock(path);
        reactor.set_second_socket(Some(listener.socket()));
        path.log(&PathState::Ours);
        path.listener = Some(listener);
        path.state = PathState::Ours;
    }

    /// Calls `visit` with the listener, if this server has the path.
    pub(super) fn visit_listener(&self, visit: impl FnOnce(&Listener)) {
        if let Some(path) = &self.0
            && let Some(listener) = &lock(path).listener
        {
            visit(listener);
        }
    }

    /// Removes the socket. Connections stay open.
    pub(super) fn remove(&self) {
        if let Some(path) = &self.0 {
            lock(path).listener = None;
        }
    }

    /// Whether the path cannot be served because it has become read-only.
    ///
    /// systemd makes only the socket's directory writable, with a mount at the start of the service. That
    /// mount is missing after `kubeadm reset` has deleted the directory, and if the kubelet was installed
    /// later.
    pub(super) fn has_become_read_only(&self) -> bool {
        let Some(path) = &self.0 else { return false };
        let path = lock(path);
        matches!(path.state, PathState::Failed(_)) && !path.was_read_only && is_read_only(&path.config.path)
    }

    /// Which server has the path, for `/readyz`.
    pub(super) fn summary(&self) -> Option<String> {
        let path = lock(self.0.as_ref()?);
        Some(format!("{}: {}", path.config.path.display(), path.state))
    }
}

impl KubeletPath {
    fn new(config: ListenerConfig) -> Self {
        let was_read_only = is_read_only(&config.path);
        Self {
            config,
            listener: None,
            was_read_only,
            blocked_at: None,
            state: PathState::Unchecked,
            bound: None,
        }
    }

    /// Updates the state of the path. Returns the socket on which to accept connections, if that has changed:
    /// `Some(None)` means that this server has lost the path.
    fn check(&mut self, now: Instant) -> Option<NewSocket> {
        let is_still_ours =
            self.listener.as_ref().is_some_and(|listener| listener.is_in_place().unwrap_or(true));
        if is_still_ours {
            return None;
        }

        // While another server keeps the same socket, do not wake it with a connection at each check.
        let bound_before = self.bound;
        self.bound = bound_socket(&self.config.path);
        let is_same_socket = self.bound.is_some() && self.bound == bound_before;
        if matches!(self.state, PathState::Other(_)) && is_same_socket {
            self.blocked_at = Some(now);
            return None;
        }

        let has_lost_path = self.listener.is_some();
        self.listener = None;
        let state = self.next_state(now);
        self.log(&state);
        self.state = state;

        match &self.listener {
            Some(listener) => Some(Some(listener.socket())),
            None if has_lost_path => Some(None),
            None => None,
        }
    }

    /// Finds out which server has the path. Binds it if it has not been blocked for [`GRACE`], by another
    /// server or by a failure to bind.
    fn next_state(&mut self, now: Instant) -> PathState {
        if let Some(directory) = kubelet_directory(&self.config.path)
            && !directory.exists()
        {
            return PathState::NoKubelet(directory.to_owned());
        }

        let other = match OtherServer::find(&self.config.path) {
            Ok(other) => other,
            Err(error) => return PathState::Failed(with_causes(&error)),
        };
        match other {
            OtherServer::None => {}
            // It is unknown when that server stopped, so count from the first check.
            OtherServer::Stopped => self.blocked_at = Some(self.blocked_at.unwrap_or(now)),
            OtherServer::Running(owner) => {
                self.blocked_at = Some(now);
                return PathState::Other(owner);
            }
        }

        let is_in_grace_period = self.blocked_at.is_some_and(|at| now < at + GRACE);
        if is_in_grace_period {
            return match &self.state {
                PathState::Failed(error) => PathState::Failed(error.clone()),
                _ => PathState::Reserved,
            };
        }

        match Listener::bind(self.config.clone()) {
            Ok(listener) => {
                self.listener = Some(listener);
                self.blocked_at = None;
                PathState::Ours
            }
            Err(error) => {
                self.blocked_at = Some(now);
                PathState::Failed(with_causes(&error))
            }
        }
    }

    /// Logs a new state. Ignores other details of the same state: those of a busy kubelet can be unknown for
    /// a moment.
    fn log(&self, new: &PathState) {
        let is_same = match (new, &self.state) {
            (PathState::Failed(error), PathState::Failed(previous)) => error == previous,
            (new, previous) => std::mem::discriminant(new) == std::mem::discriminant(previous),
        };
        if is_same {
            return;
        }

        let path = self.config.path.display();
        match new {
            PathState::Failed(_) => warn!(%path, "socket of the kubelet's Pods API: {new}"),
            _ => info!(%path, "socket of the kubelet's Pods API: {new}"),
        }
    }
}

impl fmt::Display for PathState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unchecked => f.write_str("not checked yet"),
            Self::Ours => f.write_str("served by pods-api, too"),
            Self::Other(owner) => write!(f, "served by {owner}, not by this server"),
            Self::Reserved => {
                let seconds = GRACE.as_secs();
                write!(
                    f,
                    "its server has stopped; pods-api takes over if it does not return within {seconds} s"
                )
            }
            Self::NoKubelet(directory) => {
                write!(f, "not served: {} does not exist, so no kubelet runs here", directory.display())
            }
            Self::Failed(error) => write!(f, "not served: {error}"),
        }
    }
}

/// Returns the file at `path` if a stream socket is bound to it. This does not wake the server, as a
/// connection would: the kernel refuses a socket of another type, with an error that it gives only while the
/// server has its socket.
fn bound_socket(path: &Path) -> Option<SocketFile> {
    let file = std::fs::symlink_metadata(path).ok()?;
    let error = UnixDatagram::unbound().ok()?.connect(path).err()?;
    if error.raw_os_error() != Some(libc::EPROTOTYPE) {
        return None;
    }
    Some(SocketFile {
        inode: file.ino(),
        changed_seconds: file.ctime(),
        changed_nanoseconds: file.ctime_nsec(),
    })
}

/// Whether the socket's directory is on a read-only mount. If it is missing, the kubelet's directory counts.
fn is_read_only(socket: &Path) -> bool {
    let mount = socket.ancestors().skip(1).take(2).find_map(|directory| statvfs(directory).ok());
    mount.is_some_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
}

/// `/var/lib/kubelet`: the directory above the one that the socket is in.
fn kubelet_directory(socket: &Path) -> Option<&Path> {
    socket.parent()?.parent()
}

#[cfg(test)]
mod tests;
