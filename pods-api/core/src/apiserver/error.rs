//! The reasons why a connection to the API server ends. The messages say how to fix the problem.

use std::error::Error;
use std::time::Duration;

use crate::sizing::memory::ListTooLarge;
use pods_api_process::causes::{self, with_causes};

use super::response::{ApiStatus, MalformedResponse, ResourceVersion};
use super::{ApiUser, IMPERSONATION_ADVICE};
use crate::pod::NodeName;

/// The error of a function that creates a client for the API server.
pub type ConnectError = Box<dyn Error + Send + Sync>;

/// Why a connection failed or ended.
#[derive(Debug, thiserror::Error)]
pub enum ApiServerError {
    #[error("no usable credentials for the API server: {}", with_causes(&**.0))]
    Credentials(#[source] ConnectError),
    #[error("the API server cannot be reached: {}", first_cause(.0))]
    Unreachable(#[source] kube_client::Error),
    #[error("the API server did not respond within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The watch was open, but nothing arrived.
    #[error("the watch was silent for {} s", .0.as_secs())]
    Silent(Duration),
    #[error(
        "the API server rejects the credentials: {}; check that they are for this cluster and have not expired{}",
        .status.message,
        .origin.as_ref().map(|origin| format!(": {origin}")).unwrap_or_default()
    )]
    Unauthorized { status: ApiStatus, origin: Option<String> },
    #[error("not allowed to {action}: {}; {}", .status.message, advice(.identity, .status))]
    Forbidden { action: String, identity: ApiUser, status: ApiStatus },
    /// The API server no longer has the requested version, or does not have it yet.
    #[error("the API server does not have the requested version: {0}")]
    Gone(String),
    #[error("the API server refused the request: {} {}: {}", .status.code, .status.reason, .status.message)]
    Refused { status: ApiStatus, retry_after: Option<Duration> },
    #[error("the response is not from an API server: {0}; check the server's address and any proxies")]
    Malformed(#[from] MalformedResponse),
    #[error("the API server's list {0}")]
    TooLarge(#[from] ListTooLarge),
    #[error("the connection to the API server was lost during a response")]
    Incomplete,
    /// The server closed the watch between two events, as it does every few minutes.
    #[error("the API server closed the watch")]
    Closed,
    #[error("the initial events of the watch did not end in time")]
    EndlessList,
    #[error("the API server returned version {received} after version {known}")]
    OlderVersion { known: ResourceVersion, received: ResourceVersion },
    #[error("the cluster has no node {name}; set the node's name with --node-name{}", suggestion(.similar))]
    UnknownNode { name: NodeName, similar: Vec<String> },
    /// The API server has let the token impersonate this node, so the name is right.
    #[error("the cluster has no node {0}; restart the kubelet, so that it registers the node again")]
    UnregisteredNode(NodeName),
}

/// Why a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartReason {
    /// The server closed the watch, as it does after some minutes.
    Closed,
    /// The watch was silent for too long.
    Silent,
    /// The server did not have the version to continue from.
    Expired,
    /// The connection failed or was lost.
    Unreachable,
    /// The credentials are invalid, a permission is missing, or the node is unknown.
    Denied,
    /// The server refused the request, for example because of its load.
    Refused,
    /// The response was invalid.
    Malformed,
    /// The list did not fit into the server's memory.
    TooLarge,
}

impl RestartReason {
    /// All reasons.
    pub const ALL: [Self; 8] = [
        Self::Closed,
        Self::Silent,
        Self::Expired,
        Self::Unreachable,
        Self::Denied,
        Self::Refused,
        Self::Malformed,
        Self::TooLarge,
    ];

    /// The name in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Silent => "silent",
            Self::Expired => "expired",
            Self::Unreachable => "unreachable",
            Self::Denied => "denied",
            Self::Refused => "refused",
            Self::Malformed => "malformed",
            Self::TooLarge => "too_large",
        }
    }
}

impl ApiServerError {
    /// Converts an ERROR event of a watch.
    pub(crate) fn from_event(status: ApiStatus) -> Self {
        if status.is_gone() {
            Self::Gone(status.message)
        } else {
            Self::Refused { status, retry_after: None }
        }
    }

    pub fn reason(&self) -> RestartReason {
        match self {
            Self::Credentials(_)
            | Self::Unauthorized { .. }
            | Self::Forbidden { .. }
            | Self::UnknownNode { .. }
            | Self::UnregisteredNode(_) => RestartReason::Denied,
            Self::Unreachable(_) | Self::Timeout(_) | Self::Incomplete => RestartReason::Unreachable,
            Self::Silent(_) => RestartReason::Silent,
            Self::Closed => RestartReason::Closed,
            Self::Gone(_) | Self::OlderVersion { .. } => RestartReason::Expired,
            Self::Refused { .. } | Self::EndlessList => RestartReason::Refused,
            Self::Malformed(_) => RestartReason::Malformed,
            Self::TooLarge(_) => RestartReason::TooLarge,
        }
    }

    /// Whether an ordinary list may succeed after a streaming list failed with this error.
    ///
    /// Servers without streaming lists respond with 422 Invalid: those before 1.27 reject
    /// `resourceVersionMatch`, later ones reject `sendInitialEvents` if the feature gate `WatchList` is off.
    /// With an old etcd, such as 3.4.23, the watch begins with an ERROR event of code 500. Some proxies drop
    /// the bookmark that ends the initial events.
    pub(crate) fn suggests_ordinary_list(&self) -> bool {
        match self {
            Self::Refused { status, .. } => !matches!(status.code, 408 | 429 | 502..=504),
            Self::Malformed(_) | Self::Incomplete | Self::Closed | Self::EndlessList => true,
            _ => false,
        }
    }

    /// Whether the API server has refused a request that it may accept in a moment.
    pub(super) fn is_transient_refusal(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if matches!(status.code, 429 | 500..))
    }

    /// Describes the error without advice, if that can be wrong: an API server that starts denies everything
    /// until it has read its roles.
    pub fn describe_unconfirmed(&self) -> String {
        match self {
            Self::Forbidden { action, .. } => {
                format!("the API server has refused to {action}, possibly because it is starting")
            }
            _ => self.to_string(),
        }
    }

    /// The HTTP status, if the API server has answered with an error.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Unauthorized { status, .. }
            | Self::Forbidden { status, .. }
            | Self::Refused { status, .. } => Some(status.code),
            _ => None,
        }
    }

    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Refused { retry_after, .. } => *retry_after,
            _ => None,
        }
    }
}

/// Says how to fix a missing permission.
fn advice(identity: &ApiUser, status: &ApiStatus) -> &'static str {
    if identity.is_node() {
        return IMPERSONATION_ADVICE;
    }
    // The message contains the user name. The names of kubelets have this prefix.
    if status.message.contains("\"system:node:") {
        "a kubelet's credentials are only valid for its own node; set the node's name with --node-name"
    } else {
        "grant this user the ClusterRole in deploy/kubernetes"
    }
}

fn suggestion(similar: &[String]) -> String {
    if similar.is_empty() { String::new() } else { format!("; existing nodes: {}", similar.join(", ")) }
}

/// Returns the message of the innermost cause. The outer errors only name internal parts of the HTTP client.
fn first_cause(error: &(dyn Error + 'static)) -> String {
    causes::chain(error).last().unwrap_or(error).to_string()
}
