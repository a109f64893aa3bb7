//! Finds out whether a server listens at a path, and which process it is.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::FileType;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use super::BindError;
use super::socket_path::{FileId, SocketPath};
use super::start_lock::StartLock;

/// How long to wait until the kernel has closed the socket of a killed server.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the socket at a path.
#[derive(Debug)]
pub(super) enum SocketState {
    Missing,
    /// No process listens on the socket.
    Stale(FileId),
    /// A container runtime creates one if a pod mounts the socket itself while it is missing.
    EmptyDirectory,
    Served(SocketOwner),
}

/// Whether another program, such as a kubelet, has a server at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OtherServer {
    /// There is no such server, but there can be the socket of a pods-api that was killed.
    None,
    /// The server has stopped, but its socket is still there, so the server may start again.
    Stopped,
    /// The server listens on its socket.
    Running(SocketOwner),
}

impl OtherServer {
    /// Finds the server at `path`.
    ///
    /// # Errors
    /// Fails if something other than a stream socket has this path, or if the file system reports an error.
    pub fn find(path: &Path) -> Result<Self, BindError> {
        let Some(path) = SocketPath::find(path)? else { return Ok(Self::None) };
        Ok(match examine(&path, Duration::ZERO)? {
            SocketState::Missing | SocketState::EmptyDirectory => Self::None,
            // A lock file shows that the socket is from a pods-api that was killed. Other servers create
            // none, and a pods-api that stops removes both files.
            SocketState::Stale(_) if path.stat(&path.lock_name())?.is_some() => Self::None,
            SocketState::Stale(_) => Self::Stopped,
            SocketState::Served(owner) => Self::Running(owner),
        })
    }
}

/// The process that listens on a socket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SocketOwner {
    /// Its process ID. `None` if it is in another PID namespace, or if it is too busy to accept a connection.
    pub pid: Option<u32>,
    /// Its executable, or its name if the executable cannot be read.
    pub executable: Option<PathBuf>,
    /// Whether its root directory is not that of this server, because one of them runs in a container. Its
    /// executable is a path there.
    pub has_other_root: bool,
}

impl fmt::Display for SocketOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.pid, &self.executable) {
            (Some(pid), Some(executable)) => {
                let place = if self.has_other_root { " in another root file system" } else { "" };
                write!(f, "{}{place} (pid {pid})", executable.display())
            }
            (Some(pid), None) => write!(f, "pid {pid}"),
            _ => f.write_str("an unknown process"),
        }
    }
}

/// Finds out whether a server listens at a path, by connecting to it.
///
/// A server that has just bound its socket refuses connections until it listens. So a socket is stale only if
/// it refuses two connections, the second one after `stale_after`. If that is zero, the socket of a server
/// that is starting can seem stale.
pub(super) fn examine(path: &SocketPath, stale_after: Duration) -> Result<SocketState, BindError> {
    // The socket file that has refused the last connection.
    let mut refused = None;
    loop {
        let Some(found) = path.stat(path.name())? else { return Ok(SocketState::Missing) };
        match found.kind {
            FileType::Socket => {}
            // Without an extension, the path is more likely that of a directory in which the user wants the
            // socket.
            FileType::Directory if path.full().extension().is_some() && path.is_empty_directory() => {
                return Ok(SocketState::EmptyDirectory);
            }
            FileType::Symlink => return Err(BindError::Symlink { path: path.full().into() }),
            other => return Err(BindError::OtherFile { path: path.full().into(), kind: describe(other) }),
        }

        match connect(path)? {
            // The socket was removed since the call of `stat`, so look again.
            ConnectResult::Missing => refused = None,
            ConnectResult::Served(owner) => return Ok(SocketState::Served(owner)),
            ConnectResult::Refused if refused == Some(found.id) => return Ok(SocketState::Stale(found.id)),
            ConnectResult::Refused => {
                refused = Some(found.id);
                std::thread::sleep(stale_after);
            }
        }
    }
}

/// Waits while the socket of a killed pods-api still listens.
///
/// The kernel releases the lock when the process ends. It cancels the requests of an `io_uring` only later,
/// and those keep the socket open. The caller must not hold the lock, because that would block a handover
/// between two other servers.
pub(super) fn wait_for_killed_server(path: &SocketPath) {
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    while StartLock::is_abandoned(path)
        && matches!(examine(path, Duration::ZERO), Ok(SocketState::Served(_)))
        && Instant::now() < deadline
    {
        std::thread::sleep(Duration::from_millis(20));
    }
}

enum ConnectResult {
    Served(SocketOwner),
    Refused,
    Missing,
}

/// Connects to the socket at a path once, without waiting, to find out whether a process listens there.
fn connect(path: &SocketPath) -> Result<ConnectResult, BindError> {
    let failed = |cause| path.error("connect to", cause);
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let probe =
        rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None).map_err(failed)?;
    match rustix::net::connect(&probe, &path.address(path.name())?) {
        Ok(()) => {
            let peer = rustix::net::sockopt::socket_peercred(&probe).map_err(failed)?;
            Ok(ConnectResult::Served(find_owner(peer.pid.as_raw_pid())))
        }
        // The backlog is full: a process listens, but accepts too slowly.
        Err(Errno::AGAIN) => Ok(ConnectResult::Served(SocketOwner::default())),
        Err(Errno::CONNREFUSED) => Ok(ConnectResult::Refused),
        Err(Errno::NOENT) => Ok(ConnectResult::Missing),
        Err(Errno::PROTOTYPE) => {
            Err(BindError::OtherFile { path: path.full().into(), kind: "a datagram socket" })
        }
        Err(cause) => Err(failed(cause)),
    }
}

fn find_owner(pid: i32) -> SocketOwner {
    let Some(pid) = u32::try_from(pid).ok().filter(|pid| *pid > 0) else { return SocketOwner::default() };
    SocketOwner { pid: Some(pid), executable: executable_of(pid), has_other_root: has_other_root(pid) }
}

/// The executable of a process, or its name if the executable cannot be read.
fn executable_of(pid: u32) -> Option<PathBuf> {
    if let Ok(executable) = std::fs::read_link(format!("/proc/{pid}/exe")) {
        return Some(executable);
    }
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    Some(name.trim_end().into())
}

/// Whether a process has another root directory than this one.
fn has_other_root(pid: u32) -> bool {
    let id_of = |path: &str| std::fs::metadata(path).map(|root| (root.dev(), root.ino())).ok();
    // If the root directory of that process cannot be read, assume that it is the same.
    let Some(root) = id_of(&format!("/proc/{pid}/root/")) else { return false };
    Some(root) != id_of("/")
}

fn describe(kind: FileType) -> &'static str {
    match kind {
        FileType::RegularFile => "a regular file",
        FileType::Directory => "a directory",
        FileType::Fifo => "a named pipe",
        _ => "a device or unknown file",
    }
}
