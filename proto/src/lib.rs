//! Messages, clients and servers that are generated from the `.proto` files in this directory, and their
//! descriptor set.
//!
//! It must not know the server, because agents use it, too.
//!
//! Field masks, the conversion to JSON and server reflection use the descriptor set.
//!
//! The types follow their schema, so a later version can add fields and values. Construct a message with
//! `..Default::default()`, and give a `match` on an enum an arm for other values.
//!
//! The default feature `server` enables tonic's server. Every item of this crate is available without it.

#![forbid(unsafe_code)]

#[allow(missing_docs, clippy::all, unreachable_pub, unused_qualifications)]
mod schemas {
    include!(concat!(env!("OUT_DIR"), "/schemas.rs"));
}

#[allow(missing_docs, clippy::all, unreachable_pub, unused_qualifications)]
mod runtime_schemas {
    include!(concat!(env!("OUT_DIR"), "/runtime_schemas.rs"));
}

pub use runtime_schemas::{containerd, runtime};
pub use schemas::k8s;
pub use schemas::podsapi;
pub use schemas::v1alpha1;

/// The service `Pods` that kubernetes.io documents. It has no package.
pub mod documented {
    pub use super::schemas::{
        PodGetRequest, PodGetResponse, PodListRequest, PodListResponse, PodWatchRequest, PodWatchResponse,
        pods_client, pods_server,
    };
}

/// The fields that have a marker in the schema of a pod, as sorted pairs of a message and a field. Only the
/// crates of this repository may use them.
#[doc(hidden)]
pub mod markers {
    /// Messages whose fields JSON writes into the parent object.
    pub static INLINED: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/inlined.rs"));
    /// Scalars whose zero value differs from a missing field.
    pub static ZERO_IS_KEPT: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/zero_is_kept.rs"));
    /// Fields that OpenAPI requires, or that Go never omits.
    pub static ALWAYS_WRITTEN: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/always_written.rs"));
    /// Those of them that are null if they are not set.
    pub static NULLABLE: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/nullable.rs"));
    /// The newest version whose fields the schema has, such as `1.38`.
    pub const KUBERNETES_VERSION: &str = include!(concat!(env!("OUT_DIR"), "/version.rs"));
}

/// An encoded `google.protobuf.FileDescriptorSet` with the services of this server and all their messages.
pub static DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// An encoded `google.protobuf.FileDescriptorSet` with the services of container runtimes.
pub static RUNTIME_DESCRIPTOR_SET: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/runtime_descriptors.bin"));
