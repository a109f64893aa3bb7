//! The Kubernetes API, read-only, with the pods of this node, its Node and the namespaces.
//!
//! Programs that read pods from the API server can read them here without a change: informers, kubectl, log
//! shippers. This module parses their requests, decides which events they get, and writes pods. Hyper speaks
//! HTTP. Pods with the label `pods-api/view` get the whole Kubernetes API; see [`agents`].
//!
//! One thread serves all connections: those of a UNIX socket, and those of TCP addresses if the user has
//! configured some. The store's thread appends each change to a [`PodTimeline`], which all requests read.
//!
//! It must not know the proxy, which it reaches only through the traits in [`agents`].
//!
//! This crate is a part of the program `pods-api`, and has no stable interface. The feature `testing` adds
//! the helpers that the tests of the other crates use.

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

pub mod agents;
pub mod answer;
mod client_stream;
pub mod connection;
pub mod counters;
mod current_caller;
mod discovery;
pub mod form;
pub mod format;
mod list;
mod lookup;
mod lookup_query;
mod metadata;
pub mod mirrors;
pub mod network;
pub mod objects;
mod open_watch;
pub mod options;
pub mod pod_json;
pub mod protobuf;
pub(crate) mod publications;
pub mod request;
mod served_pod;
mod server;
mod share;
pub mod status;
pub mod timeline;
pub mod tokens;
pub(crate) mod unsent;
pub mod upgrade;
mod watch;
pub(crate) mod watch_timer;

pub use counters::{KubernetesRequestCounters, RequestKind};
pub use network::{
    AddressStatus, CertificateAuthority, CertificateError, ClientFiles, NetworkAddress, max_new_connections,
};
pub use server::KubernetesServer;
pub use timeline::{PodTimeline, Recorder};
