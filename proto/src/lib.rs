//! Messages, clients and servers that are generated from the `.proto` files in this directory, and their descriptor
//! set.
//!
//! Field masks, the conversion to JSON and server reflection use the descriptor set.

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

/// An encoded `google.protobuf.FileDescriptorSet` with the services of this server and all their messages.
pub static DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// An encoded `google.protobuf.FileDescriptorSet` with the services of container runtimes.
pub static RUNTIME_DESCRIPTOR_SET: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/runtime_descriptors.bin"));
