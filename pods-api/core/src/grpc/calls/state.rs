//! The states of an open call.

use pods_api_net::http2::RequestHead;

use crate::grpc::limits::REQUEST_BYTES;
use crate::grpc::list_call::ListCall;
use crate::grpc::request::WorkerRequest;
use crate::grpc::tower::TowerCall;
use crate::grpc::watches::WatchCall;
use crate::watch::{ContainerWatcher, MetadataWatcher};

/// An open call, and what it waits for.
pub(in crate::grpc) enum CallState {
    /// The rest of the request.
    Request(WorkerRequest),
    /// Room for the next part of its answer.
    List(Box<ListCall>),
    /// The next change of its pods.
    Watch(WatchCall),
    /// The next change of its containers.
    Containers(Box<ContainerWatcher>),
    /// The next change of its namespaces or of the Node.
    Metadata(Box<MetadataWatcher>),
    /// The answer of a tower service.
    Tower(TowerCall),
}

impl CallState {
    /// Whether the call can have new messages when the connection is woken.
    pub(super) fn is_streaming(&self) -> bool {
        !matches!(self, Self::Request(_))
    }

    pub(super) fn request_bytes(&self) -> usize {
        match self {
            Self::Request(request) => REQUEST_BYTES + request.head.as_ref().map_or(0, RequestHead::size),
            Self::List(_) | Self::Watch(_) | Self::Containers(_) | Self::Metadata(_) => 0,
            Self::Tower(call) => call.expected_bytes,
        }
    }

    /// Whether the client has received the head of the answer.
    pub(super) fn has_head(&self) -> bool {
        match self {
            Self::Request(_) => false,
            Self::List(_) | Self::Watch(_) | Self::Containers(_) | Self::Metadata(_) => true,
            Self::Tower(call) => call.has_head,
        }
    }
}
