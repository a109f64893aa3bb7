//! The program `pods-api`, which serves the pods of one Kubernetes node. `docs/contributing/architecture.md` shows how a
//! change and a request go through it.
//!
//! This crate creates the parts of the server and connects them. It has no stable interface, and `main` calls
//! only [`run`]. To write an agent, use `pods-api-client`.
//!
//! It must not know the rules for a pod's status, or how a request is answered.
//!
//! # Crates
//!
//! | Crate | Has | Uses |
//! |---|---|---|
//! | [`pods_api_cli`] | The commands that ask a server | The core |
//! | [`pods_api_proxy`] | The proxy for moved agents | The Kubernetes API |
//! | [`pods_api_kubernetes`] | The Kubernetes API, at a socket and over TLS | The core |
//! | [`pods_api_sources`] | The API server, the kubelet, the manifests, the container runtime and the kernel | The core |
//! | [`pods_api_core`] | The store of pods, watches, access rules and the gRPC API | The three below |
//! | [`pods_api_wire`] | Pods as protobuf, JSON and YAML, and field masks | |
//! | [`pods_api_net`] | Sockets, HTTP/2 and TLS | The process |
//! | [`pods_api_process`] | Threads, signals and files | |
//!
//! # Modules
//!
//! The number is the module's layer. A module imports only modules with a higher number. A test checks this.
//!
//! | | Module | |
//! |---|---|---|
//! | 0 | `program` | Parses the command line |
//! | 1 | `app` | Starts and stops the server, and reports its health, metrics and log |
//! | 2 | `config` | Turns flags into the configuration of the other crates |

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

mod app;
mod config;
mod program;

pub use program::run;
