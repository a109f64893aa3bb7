//! The errors of this crate, and which of them a retry can cure.

use std::error::Error as _;
use std::io;
use std::iter::successors;
use std::path::PathBuf;
use std::sync::Arc;

use tonic::{Code, Status};

use crate::Index;

/// Why a call has failed, or why a cache is stale.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The socket cannot be opened.
    #[error("cannot connect to {}: {cause}; {}", socket.display(), advice(cause))]
    Connect {
        /// The path of the socket.
        socket: PathBuf,
        /// The error of the system.
        cause: Arc<io::Error>,
    },
    /// The call was rejected, or its connection has broken.
    #[error("{}", describe(.0))]
    Call(Status),
    /// The server is the kubelet, and only pods-api has the call.
    #[error("the kubelet does not have this call; install pods-api on the node")]
    Unsupported,
    /// The first sync of a cache has neither ended nor failed.
    #[error("the server has not sent all pods yet")]
    NotSynced,
    /// The kubelet has restarted, and lists only static pods. The other pods probably still run, so keep
    /// them.
    #[error("the kubelet lists only static pods; it may not have reached the API server since its restart")]
    OnlyStaticPods,
    /// The agent's access rule hides fields that an index of the cache needs.
    #[error("the cache finds no pod by {}; add {} to the fields of the access rule", index.key(), fields.join("+"))]
    #[non_exhaustive]
    HiddenFields {
        /// The index that finds nothing.
        index: Index,
        /// The paths of the hidden fields.
        fields: Vec<&'static str>,
    },
    /// The server is the kubelet, or an earlier release of pods-api.
    #[error(
        "the server is the kubelet or an older pods-api, and has no stream of containers; install pods-api 0.5.0 or later"
    )]
    NoContainers,
    /// The server is the kubelet, or a release of pods-api before 0.11.0.
    #[error(
        "the server is the kubelet or an older pods-api, and has no namespaces and no Node; install pods-api 0.12.0 or later"
    )]
    NoMetadata,
    /// The server does not follow the namespaces or the Node at the API server, or has not sent them yet. The
    /// text says why.
    #[error("{0}")]
    MetadataStale(Arc<str>),
    /// The cache does not have a namespace, the Node or the cluster's UID. The text says why. An object that is
    /// not known can have any labels, so do not treat it as one without labels.
    ///
    /// An object is not known in these cases:
    ///
    /// - The agent's access rule restricts it in any way, and does not name the method `metadata`.
    /// - The server may not list that kind, or has never reached the API server. With the kubelet's
    ///   credentials, it has the Node, but neither namespaces nor the cluster's UID. To get them, install the
    ///   chart, or give the server a `--kubeconfig` that may list and watch namespaces.
    /// - The server is the kubelet.
    /// - The pod is new, and the API server has not answered yet. That usually takes a moment, but lasts as
    ///   long as the server's requests fail. [`Changes`](crate::Changes) waits for the namespace, but a read
    ///   does not.
    /// - The server's first consistent list of namespaces has failed, as it does while etcd is down. The
    ///   first sync then has the namespaces by name, but [`Cache::namespace_of`](crate::Cache::namespace_of)
    ///   needs an answer that the server has saved, or a later read that succeeds.
    /// - The pod's namespace was already deleted when the server asked, for example because no agent had
    ///   asked for namespaces before.
    ///
    /// After a refusal by the access rule or by the API server, the cache also drops the objects that it had.
    /// In an outage of the API server, the objects keep their last state.
    #[error("not known: {0}")]
    NotKnown(Arc<str>),
    /// The cache does not follow the server, for this reason. See
    /// [`Cache::owner_of_ip`](crate::Cache::owner_of_ip).
    #[error("the cache of pods is stale: {0}")]
    Stale(Box<Error>),
    /// The last pod with the address has finished, lost its sandbox, or left.
    #[error("the last pod with this IP has released it")]
    AddressReleased,
    /// Several pods show the address, or pods on the host's network share it with the node.
    #[error("this IP does not identify one pod, because other pods or the node have it, too")]
    AddressShared,
    /// No pod of the cache has the address.
    #[error("no pod has this IP")]
    NoOwner,
    /// It is not known whether a cgroup belongs to a pod. See [`Origin::Unknown`](crate::Origin::Unknown).
    #[error("the cgroup is not known; it may have been removed before the server saw it")]
    UnknownCgroup,
}

impl Error {
    /// Whether the error lasts until somebody changes the agent or the server. Examples are an invalid mask,
    /// a denial by the access rules, and a missing permission for the socket.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::Connect { cause, .. } => {
                matches!(cause.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput)
            }
            Self::Call(status) => matches!(
                status.code(),
                Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented
            ),
            Self::Unsupported | Self::NoContainers | Self::NoMetadata | Self::HiddenFields { .. } => true,
            Self::Stale(reason) => reason.is_refusal(),
            Self::NotSynced
            | Self::AddressReleased
            | Self::AddressShared
            | Self::NoOwner
            | Self::OnlyStaticPods
            | Self::MetadataStale(_)
            | Self::NotKnown(_)
            | Self::UnknownCgroup => false,
        }
    }

    /// Whether the access rules or the mode of the socket deny the agent.
    pub(crate) fn is_denial(&self) -> bool {
        match self {
            Self::Connect { cause, .. } => cause.kind() == io::ErrorKind::PermissionDenied,
            Self::Call(status) => status.code() == Code::PermissionDenied,
            _ => false,
        }
    }

    /// Whether a cache warns of this problem after the `last` one. An orderly end of the server is none,
    /// unless the next attempt fails.
    pub(crate) fn is_news_after(&self, last: Option<&Self>) -> bool {
        let is_orderly =
            matches!(self, Self::Call(status) if status.message() == "the server is shutting down");
        !is_orderly && last.is_none_or(|last| last.to_string() != self.to_string())
    }
}

fn describe(status: &Status) -> String {
    // A status with a source is not from the server. Its message calls each broken connection a protocol
    // error.
    match successors(status.source(), |error| (*error).source()).last() {
        Some(cause) => format!("the server has stopped answering or has closed the connection: {cause}"),
        None => format!("{} ({:?})", status.message(), status.code()),
    }
}

fn advice(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied => {
            "admit the agent: in the chart of pods-api with helm upgrade \
             --reset-then-reuse-values --set access.accounts.NAME.serviceAccount=NAMESPACE/ACCOUNT, and \
             otherwise with --accounts-dir and --socket-mode 0666 of the server"
        }
        _ => "check that pods-api runs, and that this directory is mounted",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_socket_is_a_denial_that_shows_the_value_of_the_chart() {
        let error =
            Error::Connect { socket: "s".into(), cause: Arc::new(io::ErrorKind::PermissionDenied.into()) };
        assert!(error.is_denial() && error.is_refusal());
        assert!(error.to_string().contains("--set access.accounts.NAME.serviceAccount=NAMESPACE/ACCOUNT"));
    }

    #[test]
    fn each_new_problem_is_news_except_an_orderly_end() {
        let [lost, stopped] =
            ["lost", "the server is shutting down"].map(|text| Error::Call(Status::unavailable(text)));
        assert!(lost.is_news_after(None) && lost.is_news_after(Some(&stopped)));
        assert!(!lost.is_news_after(Some(&lost)) && !stopped.is_news_after(None));
    }
}
