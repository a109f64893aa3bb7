//! The reasons why a connection to the kubelet ends.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use pods_api_core::sizing::memory::ListTooLarge;
use tonic::{Code, Status};

/// Why a connection failed or ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpstreamError {
    #[error("{} does not exist", .0.display())]
    NoSocket(PathBuf),
    #[error("pods-api itself serves {}", .0.display())]
    PodsApi(PathBuf),
    /// There was a kubelet, and now its socket is gone, or served by pods-api.
    #[error(
        "the kubelet has stopped, or no longer serves the Pods API; in the second case, restart pods-api"
    )]
    Left,
    #[error("nothing listens at {}: the kubelet has stopped, or its Pods API was turned off", .0.display())]
    Stopped(PathBuf),
    #[error("cannot connect to {}: {source}", socket.display())]
    Connect { socket: PathBuf, source: io::Error },
    #[error("{} does not speak gRPC: {source}", socket.display())]
    Handshake { socket: PathBuf, source: tonic::transport::Error },
    /// After its start, the kubelet first reads its pods, and waits for the API server.
    #[error("the kubelet is not ready: {0}")]
    NotReady(String),
    #[error("{call} failed: {} ({:?})", status.message(), status.code())]
    Call { call: &'static str, status: Box<Status> },
    #[error("{call} took longer than {} s", timeout.as_secs())]
    Timeout { call: &'static str, timeout: Duration },
    #[error("the kubelet ended the watch")]
    Closed,
    #[error("the kubelet's list {0}")]
    TooLarge(#[from] ListTooLarge),
    #[error("the answer to ListPods is malformed: {0}")]
    MalformedList(&'static str),
}

impl UpstreamError {
    pub(super) fn call(call: &'static str, status: Status) -> Self {
        match status.code() {
            Code::FailedPrecondition => Self::NotReady(status.message().to_owned()),
            _ => Self::Call { call, status: Box::new(status) },
        }
    }

    /// Whether no kubelet serves the Pods API on this node. Otherwise there is a kubelet, but it does not
    /// respond.
    pub(super) fn is_absence(&self) -> bool {
        matches!(self, Self::NoSocket(_) | Self::PodsApi(_))
    }

    /// Whether the error is normal while a kubelet starts or is busy, or ends a watch.
    pub(super) fn is_expected(&self) -> bool {
        match self {
            Self::NoSocket(_) | Self::PodsApi(_) | Self::NotReady(_) | Self::Closed => true,
            // A stopping kubelet ends its watches with one of these. `ResourceExhausted` can also mean that a
            // watch was too slow, or that the rate limit was exceeded.
            Self::Call { status, .. } => {
                matches!(status.code(), Code::Unavailable | Code::ResourceExhausted | Code::Cancelled)
            }
            _ => false,
        }
    }
}
