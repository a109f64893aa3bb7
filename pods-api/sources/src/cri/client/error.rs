//! Errors of the connection to a container runtime, with advice for the operator.

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tonic::{Code, Status};

use super::codec;
use super::denial::SocketDenial;

/// Why a call to the runtime failed, or the connection to it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CriError {
    /// None of the sockets exists.
    #[error(
        "no container runtime found, there is no {}: start the runtime, or give its socket with {}",
        list(sockets),
        socket_setting()
    )]
    NoSocket { sockets: Vec<PathBuf> },
    /// The runtime has answered before, and has removed its socket.
    #[error(
        "the container runtime has stopped, and {} is gone: start the runtime, or restart pods-api if the node has \
         another one now",
        socket.display()
    )]
    Stopped { socket: PathBuf },
    /// This process may not connect to the socket.
    #[error("permission denied on the container runtime's socket {}: {denial}", socket.display())]
    Denied { socket: PathBuf, denial: SocketDenial },
    /// The socket exists, but no process listens on it.
    #[error(
        "the container runtime is down, {} refuses connections: start the runtime, or give the socket of another one \
         with {}",
        socket.display(),
        socket_setting()
    )]
    Down { socket: PathBuf },
    /// The server on the socket does not offer CRI.
    #[error(
        "{} answers, but not to CRI ({reason}): give the socket of the node's container runtime with {}; if \
         this is the node's containerd, remove \"cri\" from disabled_plugins in its config.toml and restart it",
        socket.display(),
        socket_setting()
    )]
    NoCri { socket: PathBuf, reason: String },
    /// Connecting failed for another reason.
    #[error("cannot connect to {}", socket.display())]
    Connect {
        socket: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A call returned an error.
    #[error("{call} failed")]
    Call {
        call: &'static str,
        #[source]
        source: Box<Status>,
    },
    /// The runtime did not answer in time. For example, a hanging unmount blocks a call for ever.
    #[error("{call} did not return within {timeout:?}")]
    Timeout { call: &'static str, timeout: Duration },
    /// A task that calls the runtime panicked, which is a bug in this program.
    #[error("a task that calls the container runtime panicked")]
    Panicked,
}

/// Names the setting for the runtime's socket that the operator of this server has.
pub fn socket_setting() -> &'static str {
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        "the chart's runtime.socket, such as /run/cri-dockerd.sock for Docker with cri-dockerd (without the chart, set \
         --cri-socket and mount its directory)"
    } else {
        "--cri-socket PATH (--cri-socket none on a machine without one; in a container, mount the socket's directory)"
    }
}

impl CriError {
    /// Explains why connecting to `socket` failed.
    pub(super) fn from_connect(socket: PathBuf, source: std::io::Error) -> Self {
        match source.kind() {
            std::io::ErrorKind::NotFound => Self::NoSocket { sockets: vec![socket] },
            std::io::ErrorKind::PermissionDenied => {
                Self::Denied { denial: SocketDenial::find(&socket), socket }
            }
            std::io::ErrorKind::ConnectionRefused => Self::Down { socket },
            _ => Self::Connect { socket, source },
        }
    }

    /// Explains why the first call on `socket` failed.
    ///
    /// Connecting to a server of another protocol, such as Docker's, succeeds. Only the first call fails, and
    /// tonic then reports the unreadable response as an internal error.
    pub(super) fn from_first_call(socket: &Path, error: Self) -> Self {
        let Self::Call { source: status, .. } = &error else { return error };
        let lacks_service = status.code() == Code::Unimplemented;
        let is_other_protocol = status.code() == Code::Internal && status.source().is_some();
        if lacks_service || is_other_protocol {
            return Self::NoCri { socket: socket.to_owned(), reason: status.message().to_owned() };
        }
        error
    }

    /// Selects the error to report after all sockets failed: that of the first socket that exists. It most
    /// likely belongs to the node's runtime.
    pub(in crate::cri) fn most_relevant(errors: Vec<Self>) -> Self {
        let mut missing = Vec::new();
        for error in errors {
            match error {
                Self::NoSocket { sockets } => missing.extend(sockets),
                other => return other,
            }
        }
        Self::NoSocket { sockets: missing }
    }

    /// Whether the connection failed, and not only one call.
    pub(in crate::cri) fn is_connection_lost(&self) -> bool {
        match self {
            Self::NoSocket { .. }
            | Self::Stopped { .. }
            | Self::Denied { .. }
            | Self::Down { .. }
            | Self::NoCri { .. }
            | Self::Connect { .. }
            // The result of the panicked task is missing. Reconnecting reads everything again.
            | Self::Panicked => true,
            Self::Timeout { .. } => false,
            // Only a status that comes from the transport has a source. A status from the runtime concerns
            // one call, even UNAVAILABLE: containerd returns that for a single sandbox whose shim has died.
            Self::Call { source, .. } => source.source().is_some(),
        }
    }

    /// Whether the runtime does not have the sandbox or container. cri-dockerd passes on Docker's message,
    /// without a code.
    pub(super) fn is_not_found(&self) -> bool {
        let Self::Call { source, .. } = self else { return false };
        source.code() == Code::NotFound
            || (source.code() == Code::Unknown && source.message().contains("No such container"))
    }

    /// Whether the runtime has answered, but its response cannot be decoded.
    pub(in crate::cri) fn is_undecodable(&self) -> bool {
        matches!(self, Self::Call { source, .. } if codec::is_undecodable(source))
    }
}

fn list(sockets: &[PathBuf]) -> String {
    sockets.iter().map(|socket| socket.display().to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_container_is_recognized_with_and_without_a_code() {
        let is_not_found =
            |status| CriError::Call { call: "ContainerStatus", source: Box::new(status) }.is_not_found();
        assert!(is_not_found(Status::not_found("a0")));
        assert!(is_not_found(Status::unknown("Error response from daemon: No such container: a0")));
        assert!(!is_not_found(Status::unknown("Cannot connect to the Docker daemon")));
    }

    #[test]
    fn error_is_about_the_first_existing_socket_or_names_all() {
        let missing = |path: &str| CriError::NoSocket { sockets: vec![path.into()] };
        let error = CriError::most_relevant(vec![missing("/run/a.sock"), missing("/run/b.sock")]).to_string();
        assert!(error.contains("there is no /run/a.sock, /run/b.sock: start the runtime"), "{error}");
        assert!(error.contains("--cri-socket none"), "{error}");
        let down = CriError::Down { socket: "/run/b.sock".into() };
        let error = CriError::most_relevant(vec![missing("/run/a.sock"), down]).to_string();
        assert!(error.contains("is down, /run/b.sock refuses connections"), "{error}");
    }
}
