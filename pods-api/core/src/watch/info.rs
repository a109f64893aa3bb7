//! Descriptions of open watches.

use std::sync::Arc;
use std::time::Instant;

use pods_api_wire::Mask;

use super::view::Contract;
use crate::access::Peer;
use crate::pod::Selector;

/// Identifies a watch. IDs are unique until the server restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatcherId(pub u64);

/// What a watch sends, and through which API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchKind {
    /// Pods, through this gRPC service.
    Pods(Contract),
    /// Pods, through the Kubernetes API.
    KubernetesPods,
    /// The resource with this name, which is not pods, through the Kubernetes API.
    KubernetesObjects(&'static str),
    /// Containers.
    Containers,
    /// Namespaces and the Node.
    Metadata,
}

/// A description of an open watch.
#[derive(Debug, Clone)]
pub struct WatcherInfo {
    /// The ID of the watch.
    pub id: WatcherId,
    /// What it watches, and through which API.
    pub kind: WatchKind,
    /// The fields that the client gets.
    pub fields: Mask,
    /// Selects the pods to watch. `None` selects all.
    pub selector: Option<Arc<Selector>>,
    /// Whether it continues with the newest state of each pod when it is slow.
    pub coalesce: bool,
    /// The client that opened the watch.
    pub caller: Peer,
    /// When it was opened.
    pub opened: Instant,
    /// Whether the client has received all pods, or all changes that it had missed.
    pub synced: bool,
    /// The number of messages that were sent.
    pub sent: u64,
    /// The size of these messages.
    pub sent_bytes: u64,
    /// The number of events that wait to be sent.
    pub pending: u64,
}
