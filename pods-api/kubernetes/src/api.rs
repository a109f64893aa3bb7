//! The Kubernetes API, read-only, with the pods of this node, its Node and the namespaces.
//!
//! Programs that read pods from the API server can read them here without a change: informers, kubectl, log
//! shippers. This module parses their requests, decides which events they get, and writes pods. Hyper speaks
//! HTTP. Pods with the label `pods-api/view` get the whole Kubernetes API; see [`agents`].
//!
//! One thread serves all connections: those of a UNIX socket, and those of TCP addresses if the user has
//! configured some. The store's thread appends each change to a [`PodTimeline`], which all requests read.

pub(crate) mod agents;
pub(crate) mod answer;
mod client_stream;
pub(crate) mod connection;
pub(crate) mod counters;
mod current_caller;
mod discovery;
pub(crate) mod form;
pub(crate) mod format;
mod list;
mod lookup;
mod lookup_query;
mod metadata;
pub(crate) mod mirrors;
pub mod network;
pub(crate) mod objects;
mod open_watch;
pub(crate) mod options;
pub(crate) mod pod_json;
pub(crate) mod protobuf;
pub(crate) mod publications;
pub(crate) mod request;
mod served_pod;
mod server;
mod share;
pub(crate) mod status;
pub(crate) mod timeline;
pub mod tokens;
pub(crate) mod unsent;
pub(crate) mod upgrade;
mod watch;
pub(crate) mod watch_timer;

pub use counters::{KubernetesRequestCounters, RequestKind};
pub use network::{
    AddressStatus, CertificateAuthority, CertificateError, ClientFiles, NetworkAddress, max_new_connections,
};
pub use server::KubernetesServer;
pub use timeline::{PodTimeline, Recorder};
