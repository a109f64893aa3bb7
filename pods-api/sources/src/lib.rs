//! The sources of pods-api: the API server, the kubelet, the manifests, the container runtime, probes and the
//! kernel. They send what they find to the store in `pods-api-core`.
//!
//! The build script compiles the eBPF programs, which `source/kernel` embeds.
//!
//! This crate is a part of the program `pods-api`, and has no stable interface.

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

pub mod source;
