//! The Kubernetes API, read-only, with the pods of this node.
//!
//! Programs that read pods from the API server can read them here without a change: informers, kubectl, log shippers.
//! This module parses their requests, decides which events they get, and writes pods. Hyper speaks HTTP.
//! Pods with the label `pods-api/view` get the whole Kubernetes API; see [`agents`].
//!
//! One thread serves all connections: those of a UNIX socket, and those of TCP addresses if the user has configured
//! some. The store's thread appends each change to a [`PodTimeline`], which all requests read.

mod agents;
mod answer;
mod connection;
mod counters;
mod discovery;
mod form;
mod format;
mod list;
mod network;
mod open_watch;
mod options;
mod pod_json;
mod protobuf;
mod publications;
mod request;
mod served_pod;
mod server;
mod status;
mod timeline;
pub mod tokens;
mod upgrade;
mod watch;
mod watch_timer;

#[doc(hidden)]
pub use agents::fuzzing;
pub(crate) use agents::{Agents, AnswerPlace, ReachApiServer};
pub use counters::{KubernetesRequestCounters, RequestKind};
pub(crate) use network::max_new_connections;
pub use network::{AddressStatus, CertificateAuthority, CertificateError, ClientFiles, NetworkAddress};
pub use server::KubernetesServer;
pub use timeline::{PodTimeline, Recorder};
