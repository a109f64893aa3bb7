//! The program `pods-api`, which serves the pods of one Kubernetes node. `docs/contributing/architecture.md`
//! shows how a change and a request go through it.
//!
//! This crate has no stable interface. `main` calls only [`run`]. The hidden modules are `pub` for the
//! benchmarks, fuzz targets and integration tests of this repository. To write an agent, use
//! `pods-api-client`.
//!
//! # Modules
//!
//! The number is the module's layer. A module imports only modules with a higher number. A test checks this.
//!
//! The core serves the pods over gRPC, and works without the parts that are marked as optional. To read it,
//! follow the order in `docs/contributing/architecture.md`.
//!
//! | | Module | |
//! |---|---|---|
//! | 0 | `program` | Parses the command line |
//! | 1 | `app` | Starts and stops the server, and reports its health, metrics and log |
//! | 2 | `config` | Turns flags into the configuration of the other modules |
//! | 3 | `cli` | *Optional.* The commands that ask a server: `get`, `lookup`, `doctor` and others |
//! | 3 | `proxy` | *Optional.* Serves moved agents, from the cache or from the API server |
//! | 4 | `api` | The protocols for clients: gRPC, and the *optional* Kubernetes API |
//! | 4 | `source` | Follows the API server, the kubelet, the manifests, the container runtime and the kernel |
//! | 5 | `service` | Admits calls, and selects the pods and fields that a caller sees |
//! | 6 | `watch` | Sends each change to each gRPC watch, once and in order |
//! | 7 | `objects` | Caches the own Node and the namespaces, once a client asks for them |
//! | 8 | `access` | Identifies callers, and has their rules, shares and rate limits |
//! | 8 | `apiserver` | The client of the API server: its credentials, its health, and lists and watches |
//! | 8 | `cgroup` | Finds the pod of a cgroup path, and the first process of a container |
//! | 8 | `state` | Saves pods and the revision for the next start |
//! | 9 | `columns` | *Optional.* The columns of `kubectl get pods` |
//! | 9 | `pod` | The one writer: merges the sources, and publishes snapshots |
//! | 10 | `net` | Sockets with io_uring or epoll, and HTTP/2 |
//! | 11 | `wire` | Pods as protobuf, JSON and YAML, and field masks |
//! | 11 | `util` | Threads, connections to other servers, histograms, and texts for errors and durations |

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod api;
mod apiserver;
#[doc(hidden)]
pub mod app;
#[doc(hidden)]
pub mod cgroup;
#[doc(hidden)]
pub mod cli;
mod columns;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod net;
mod objects;
#[doc(hidden)]
pub mod pod;
mod program;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod service;
#[doc(hidden)]
pub mod source;
mod state;
#[cfg(test)]
mod testing;
mod util;
#[doc(hidden)]
pub mod watch;
#[doc(hidden)]
pub mod wire;

pub use program::run;
