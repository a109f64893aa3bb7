//! Finds the file or directory that denies this process access to a socket.
//!
//! The server runs as root but without `CAP_DAC_OVERRIDE`, so file modes apply to it. For example, it cannot
//! search a directory of mode 0600.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

/// What denies access to a socket.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SocketDenial {
    /// This process has no search permission on a directory of the path.
    Directory(DeniedFile),
    /// This process has no write permission on the socket.
    Socket(DeniedFile),
    /// All file modes permit access, so a security module or seccomp denies it.
    Policy,
}

/// A file with its mode and owner, if they can be read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DeniedFile {
    path: PathBuf,
    mode: Option<u32>,
    owner: Option<u32>,
}

impl SocketDenial {
    /// Checks each directory of the path from the root down, and then the socket.
    pub(super) fn find(socket: &Path) -> Self {
        let is_denied = |path: &Path, access| {
            rustix::fs::access(path, access).is_err_and(|error| error == rustix::io::Errno::ACCESS)
        };
        let mut directories: Vec<_> = socket.ancestors().skip(1).collect();
        directories.reverse();
        match directories.into_iter().find(|directory| is_denied(directory, Access::EXEC_OK)) {
            Some(directory) => Self::Directory(DeniedFile::new(directory)),
            None if is_denied(socket, Access::WRITE_OK) => Self::Socket(DeniedFile::new(socket)),
            None => Self::Policy,
        }
    }
}

impl DeniedFile {
    fn new(path: &Path) -> Self {
        let status = std::fs::metadata(path).ok();
        Self {
            path: path.to_owned(),
            mode: status.as_ref().map(|status| status.mode() & 0o7777),
            owner: status.map(|status| status.uid()),
        }
    }
}

impl fmt::Display for DeniedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())?;
        match (self.mode, self.owner) {
            (Some(mode), Some(owner)) => write!(f, " (mode {mode:04o}, owner {owner})"),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for SocketDenial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let uid = rustix::process::geteuid();
        match self {
            Self::Policy => f.write_str(
                "all file modes permit access, so look for denials by SELinux, AppArmor or seccomp",
            ),
            Self::Directory(file) | Self::Socket(file) if !uid.is_root() => {
                write!(f, "{file} denies access to user {uid}; run pods-api as root")
            }
            Self::Directory(file) => {
                write!(f, "{file} denies search permission even to root, because pods-api drops ")?;
                write!(f, "CAP_DAC_OVERRIDE; run chmod 0711 {}", file.path.display())
            }
            Self::Socket(file) => {
                write!(f, "{file} denies write permission even to root, because pods-api drops ")?;
                write!(f, "CAP_DAC_OVERRIDE; run chown root {}", file.path.display())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_names_the_file_and_a_fix() {
        let file = |path: &str| DeniedFile { path: path.into(), mode: Some(0o600), owner: Some(0) };
        let directory = SocketDenial::Directory(file("/run/containerd")).to_string();
        assert!(directory.starts_with("/run/containerd (mode 0600, owner 0) "), "{directory}");
        let fix = if rustix::process::geteuid().is_root() { "chmod 0711 /run/containerd" } else { "as root" };
        assert!(directory.ends_with(fix), "{directory}");
    }
}
