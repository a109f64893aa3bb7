//! Why a socket could not be bound, and what to do.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use super::SocketOwner;

/// The action that needs the capability CHOWN.
pub(super) const SET_GROUP: &str = "set the group of";

/// The socket could not be bound.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The path has no file name.
    #[error("{path:?} names no file: give the socket a path such as /run/pods-api/pods-api.sock (--socket)")]
    NoName {
        /// The configured path.
        path: PathBuf,
    },
    /// The file name does not fit into a socket address.
    #[error(
        "the file name of {path:?} has {length} bytes, but {limit} is the most that a socket can be bound to"
    )]
    NameTooLong {
        /// The configured path.
        path: PathBuf,
        /// The length of the file name in bytes.
        length: usize,
        /// The longest possible name, in bytes.
        limit: usize,
    },
    /// A running server uses the path.
    #[error("{path:?} is already served by {owner}: stop that server, or choose another path with --socket")]
    Served {
        /// The configured path.
        path: PathBuf,
        /// The process of that server.
        owner: SocketOwner,
    },
    /// Another server holds the lock of the path. It is starting, or its socket was deleted.
    #[error("another pods-api{} holds {path:?}: stop it, or choose another path with --socket", .pid.map_or(String::new(), |pid| format!(" (pid {pid})")))]
    Locked {
        /// The lock file.
        path: PathBuf,
        /// The process ID in the lock file.
        pid: Option<u32>,
    },
    /// The path, or the directory that holds it, is a symbolic link.
    #[error(
        "{path:?} is a symbolic link, which is not followed: remove it, or give the path it leads to (--socket)"
    )]
    Symlink {
        /// The symbolic link.
        path: PathBuf,
    },
    /// Another file has this path.
    #[error("{path:?} is {kind}, which is left alone: remove it, or choose another path with --socket")]
    OtherFile {
        /// The configured path.
        path: PathBuf,
        /// The kind of file, with its article.
        kind: &'static str,
    },
    /// The parent is not a directory.
    #[error("{path:?} is not a directory: choose another path with --socket")]
    NotADirectory {
        /// The parent of the socket's path.
        path: PathBuf,
    },
    /// The group does not exist.
    #[error("no group {name:?} in /etc/group: give its number (--socket-group)")]
    UnknownGroup {
        /// The configured name.
        name: String,
    },
    /// The system has reported another error.
    #[error("could not {action} {path:?}{}", advice(action, cause))]
    Io {
        /// What the server tried to do.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error.
        #[source]
        cause: io::Error,
    },
}

/// What to do if the server lacks the permission to create the socket.
fn advice(action: &str, cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied if action == SET_GROUP && rustix::process::geteuid().is_root() => {
            " (--socket-group needs the capability CHOWN; in a container, add it to the securityContext)"
        }
        io::ErrorKind::PermissionDenied => " (run as root, or choose another path with --socket)",
        _ => "",
    }
}

impl BindError {
    pub(super) fn io(action: &'static str, path: &Path, cause: Errno) -> Self {
        Self::Io { action, path: path.into(), cause: cause.into() }
    }

    /// Whether every start with this configuration fails in the same way.
    #[must_use]
    pub fn is_of_configuration(&self) -> bool {
        match self {
            Self::NoName { .. }
            | Self::NameTooLong { .. }
            | Self::Symlink { .. }
            | Self::NotADirectory { .. }
            | Self::UnknownGroup { .. } => true,
            Self::Served { .. } | Self::Locked { .. } | Self::OtherFile { .. } | Self::Io { .. } => false,
        }
    }
}
