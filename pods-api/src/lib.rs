//! The library behind the program `pods-api`, which serves the pods of one Kubernetes node.
//! `docs/architecture.md` shows how a change and a request go through it.
//!
//! The program calls only [`run`]. Other items are `pub` if benchmarks, fuzz targets or integration tests use
//! them, or if a release has them.
//!
//! # Modules
//!
//! The number is the module's layer. A module imports only modules with a higher number. A test checks this.
//!
//! The core serves the pods over gRPC, and works without the parts that are marked as optional. To read it,
//! follow the order in `docs/architecture.md`.
//!
//! | | Module | |
//! |---|---|---|
//! | 0 | [`program`] | Parses the command line |
//! | 1 | [`app`] | Starts and stops the server, and reports its health, metrics and log |
//! | 1 | [`cli`] | *Optional.* The commands that ask a server: `get`, `lookup`, `doctor` and others |
//! | 2 | [`config`] | Turns flags into the configuration of the other modules |
//! | 3 | [`proxy`] | *Optional.* Serves moved agents, from the cache or from the API server |
//! | 4 | [`api`] | The protocols for clients: gRPC, and the *optional* Kubernetes API |
//! | 4 | [`source`] | Follows the API server, the kubelet, the manifests, the container runtime and the kernel |
//! | 5 | [`service`] | Admits calls, and selects the pods and fields that a caller sees |
//! | 6 | [`watch`] | Sends each change to each gRPC watch, once and in order |
//! | 7 | [`access`] | Identifies callers, and has their rules, shares and rate limits |
//! | 7 | [`apiserver`] | The client of the API server: its credentials, its health, and lists and watches |
//! | 7 | [`state`] | Saves pods and the revision for the next start |
//! | 8 | [`columns`] | *Optional.* The columns of `kubectl get pods` |
//! | 8 | [`pod`] | The one writer: merges the sources, and publishes snapshots |
//! | 9 | [`net`] | Sockets with io_uring or epoll, and HTTP/2 |
//! | 10 | [`wire`] | Pods as protobuf, JSON and YAML, and field masks |
//! | 10 | [`util`] | Threads, connections to other servers, histograms, and texts for errors and durations |

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(rustdoc::private_intra_doc_links, reason = "the table has the private modules, too")]

pub mod access;
pub mod api;
mod apiserver;
pub mod app;
pub mod cli;
mod columns;
pub mod config;
pub mod net;
pub mod pod;
mod program;
mod proxy;
pub mod service;
pub mod source;
mod state;
#[cfg(test)]
mod testing;
mod util;
pub mod watch;
pub mod wire;

pub use program::run;
pub use util::commit::set_commit;

// The paths that these modules have in release 0.1.0.
#[doc(hidden)]
pub use {
    api::{grpc, kubernetes as http, kubernetes::tokens},
    cli::compare,
    net::{http2, transport},
    source::{cri as runtime, kernel},
};
