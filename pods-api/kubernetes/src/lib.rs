//! The Kubernetes API of pods-api, and the proxy for moved agents. The server's gRPC API works without both.
//!
//! This crate is a part of the program `pods-api`, and has no stable interface. The feature `testing` adds
//! the helpers that the tests of the other crates use.
//!
//! # Modules
//!
//! The number is the module's layer. A module imports only modules with a higher number. A test checks this.
//!
//! | | Module | |
//! |---|---|---|
//! | 0 | `proxy` | Serves moved agents, from the cache or from the API server |
//! | 1 | `api` | Serves the node's pods, its Node and the namespaces over HTTP, as an API server does |

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

pub mod api;
pub mod proxy;
