//! Why a call fails, for every protocol.

use std::net::IpAddr;
use std::time::Duration;

use crate::access::{Exhausted, RateLimited};
use crate::pod::Revision;
use crate::watch::SubscribeError;

/// Why a call fails. The text is for the client: what is wrong, why, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// These sources have not been read yet.
    #[error("the server is not ready: waiting for {}", .0.join(", "))]
    NotReady(Vec<&'static str>),
    /// The policy depends on the caller's pod, which no source has reported yet.
    #[error("{0}")]
    UnknownPod(String),
    /// The policy does not allow the call.
    #[error("{0}")]
    Forbidden(String),
    /// The caller calls too often.
    #[error(transparent)]
    RateLimited(#[from] RateLimited),
    /// The caller, or all callers together, have reached a limit.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    /// The caller may see no such pod.
    #[error("{0}")]
    NotFound(String),
    /// The key of a lookup certainly belongs to no pod, but to the host.
    #[error("{0}")]
    OfHost(String),
    /// A pod has released this address, and no other one has it.
    #[error(
        "no pod has the IP {0} now, but one has just released it; to get that pod, ask for the former owner \
         (former_owner in gRPC, former-owner=true over HTTP, --former-owner on the command line)"
    )]
    Released(IpAddr),
    /// The caller looks up a process ID, and has a PID namespace of its own.
    #[error(
        "the caller's pod has no hostPID, so its process IDs are not those of the node; look up the cgroup, or give \
         the pod hostPID, or say that the ID is the node's, as one from eBPF is (node_pid in gRPC, node-pid=true over \
         HTTP, --node-pid on the command line)"
    )]
    OtherPidNamespace,
    /// Several pods match, and the call is about one.
    #[error("{0}")]
    Ambiguous(String),
    /// A watch cannot continue after this revision.
    #[error(
        "revision {0} has expired: the server does not have all changes since then; start with all pods again"
    )]
    Expired(Revision),
    /// The server shuts down.
    #[error("the server is shutting down")]
    ShuttingDown,
}

impl Refusal {
    /// After which time the same call can succeed, if that is known.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::RateLimited(limited) => Some(limited.retry_after),
            _ => None,
        }
    }

    /// Why a lookup has found no pod, as a word that programs can compare. `None` if it has not searched.
    pub fn lookup_reason(&self) -> Option<&'static str> {
        match self {
            Self::OfHost(_) => Some("HOST"),
            Self::NotFound(_) => Some("UNKNOWN"),
            Self::Released(_) => Some("RELEASED"),
            Self::Ambiguous(_) => Some("SHARED"),
            _ => None,
        }
    }
}

impl From<SubscribeError> for Refusal {
    fn from(error: SubscribeError) -> Self {
        match error {
            SubscribeError::Closed => Self::ShuttingDown,
            SubscribeError::Expired(revision) => Self::Expired(revision),
            SubscribeError::Exhausted(exhausted) => exhausted.into(),
        }
    }
}
