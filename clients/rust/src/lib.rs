//! Gives an agent the pods of its Kubernetes node.
//!
//! It must not know the server's code, so that an agent compiles none of it.
//!
//! - A [`Cache`] keeps the pods in memory, finds them by UID, name, container ID, address and log path,
//!   and reports their [`Changes`]. On request, it also has their namespaces, the Node and the cluster's UID.
//! - A [`ContainerCache`] finds the container of a kernel event, and an [`EventQueue`] does so without ever
//!   waiting.
//! - A [`Client`] asks the server what only the server knows, such as the pod of a process.
//! - A [`Watch`] has the events behind a cache, for an agent that needs every event or stores the pods in its
//!   own way.
//! - [`fake`] has a cache that a unit test fills and changes.
//!
//! ```no_run
//! use pods_api_client::{Cache, Options, PodExt as _};
//!
//! # async fn example(id: &str) -> Result<(), pods_api_client::Error> {
//! let pods = Cache::start(Options::default().fields(["metadata.labels"]));
//! pods.wait_for_sync(std::time::Duration::from_secs(30)).await?;
//! if let Some(found) = pods.by_container_id(id) {
//!     println!("{} {:?}", found.pod.name(), found.pod.labels());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Features
//!
//! [`Pod`] is generated from the protobuf schema of Kubernetes. It gains fields when that schema does, so
//! construct its types with `..Default::default()`. Two features add conversions to [`PodExt`]:
//!
//! - `k8s-openapi` adds `to_openapi`, which returns the `Pod` of k8s-openapi 0.29. As with kube-rs, the agent
//!   selects the version of Kubernetes with a feature of that crate.
//! - `json` adds `to_json`, which returns the JSON of the Kubernetes API.
//!
//! A converted pod equals the one that kube-rs gets from the API server, but for the differences of all pods
//! from pods-api, which `docs/concepts/pod-status.md` in its repository lists. Fields that a field mask or an
//! access rule removes are `None` or empty.
//!
//! # At the kubelet
//!
//! On a node without pods-api, a cache uses the kubelet's own Pods API. The kubelet ignores
//! [`Options::fields`]. Its watch misses some changes, such as new labels, so the cache reads all pods again
//! at least every 30 seconds. The calls of a client fail with [`Error::Unsupported`], and namespaces and the
//! Node are not known.
//!
//! Selectors work, because the library applies them itself. Labels and deletions can be 30 seconds late. A
//! kubelet that restarts while the API server is unreachable can list only static pods. The cache then keeps
//! its other pods, and is stale until the kubelet lists a pod of the API server again.

#![forbid(unsafe_code)]

mod addresses;
mod cache;
mod changes;
mod client;
mod connector;
mod containers;
mod entry;
mod error;
pub mod fake;
#[cfg(feature = "json")]
mod json;
mod kubelet;
mod log_path;
mod mask;
mod metadata;
mod options;
mod pacer;
mod pod;
mod rule;
#[cfg(test)]
mod scenarios;
mod selector;
mod store;
mod stream_call;
mod waiting;
mod watch;
mod writer;

pub use cache::{Cache, Changes};
pub use changes::Change;
pub use client::{Client, Identity, Key};
pub use containers::{ContainerCache, ContainerChange, ContainerChanges, ContainerMatch, EventQueue, Origin};
pub use error::Error;
#[doc(hidden)]
pub use log_path::LogPath;
pub use metadata::{MetadataChange, MetadataChanges};
pub use options::Options;
pub use pod::{Match, PodExt};
/// The types of the fields of a [`Pod`].
pub use pods_api_proto::k8s;
pub use pods_api_proto::k8s::io::api::core::v1::Pod;
pub use pods_api_proto::podsapi::v1::{Container, ObjectMetadata};
pub use rule::Index;
pub use tonic::{Code, Status};
pub use watch::{Event, Watch};
