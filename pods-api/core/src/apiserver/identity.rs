//! As whom pods-api sends a request.
//!
//! With constrained impersonation (KEP-5284), a service account may act as the node that its pod runs on, for
//! chosen verbs. The Node authorizer then allows only the pods of that node and its Node, so the token needs
//! no permission for other nodes. A node may not read namespaces or the keys of tokens. So the identity belongs
//! to a request, and one connection carries both kinds.

use http::request::Builder;

use crate::pod::NodeName;

/// What to do if the API server refuses a request that impersonates the node.
pub const IMPERSONATION_ADVICE: &str = "--impersonate-node needs the API server's feature gate \
    ConstrainedImpersonation, the Node authorizer, and the ClusterRole of the narrow service account; if the \
    cluster lacks one of the first two, or if a proxy in front of the API server refuses the impersonation, \
    set the chart's impersonateNode=false";

/// The user of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiUser {
    /// The user of the credentials.
    Own,
    /// The kubelet of this node.
    Node(NodeName),
}

impl ApiUser {
    /// Returns the identity for requests about the pods of `node` and about its Node.
    pub fn on(node: &NodeName, impersonates_node: bool) -> Self {
        if impersonates_node { Self::Node(node.clone()) } else { Self::Own }
    }

    pub fn is_node(&self) -> bool {
        matches!(self, Self::Node(_))
    }

    /// Says for `doctor` with which identity the process reads.
    pub fn describe(&self) -> &'static str {
        match self {
            Self::Own => "reads as itself",
            Self::Node(_) => "reads as its node",
        }
    }

    /// Makes a request one of this user. The API server adds the node's group, and refuses a request that
    /// names any.
    pub(super) fn apply(&self, request: Builder) -> Builder {
        match self {
            Self::Own => request,
            Self::Node(name) => request.header("impersonate-user", format!("system:node:{name}")),
        }
    }
}
