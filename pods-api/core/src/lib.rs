//! The core of pods-api: stores the pods of one node, and serves them over gRPC.
//!
//! `pods-api-sources` sends the store its updates. To follow a pod from there to a socket, read the files in
//! the order that `docs/contributing/architecture.md` gives.
//!
//! It must not know a container runtime, the eBPF programs or the Kubernetes API that the server offers.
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
//! | 0 | `grpc` | Translates gRPC calls for `service` |
//! | 1 | `service` | Admits calls, and selects the pods and fields that a caller sees |
//! | 2 | `watch` | Sends each change to each gRPC watch, once and in order |
//! | 3 | `objects` | Caches the own Node and the namespaces, once a client asks for them |
//! | 4 | `access` | Identifies callers, and has their rules, shares and rate limits |
//! | 4 | `apiserver` | The client of the API server: its credentials, its health, and lists and watches |
//! | 4 | `cgroup` | Finds the pod of a cgroup path, and the first process of a container |
//! | 4 | `state` | Saves pods and the revision for the next start |
//! | 5 | `columns` | The columns of `kubectl get pods` |
//! | 5 | `pod` | The one writer: merges the sources, and publishes snapshots |
//! | 6 | `sizing` | The largest node, the memory that pods need, and the budget of all caches |
//! | 6 | `defaults` | The paths and addresses that both the server and the commands know |

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

pub mod access;
pub mod apiserver;
pub mod cgroup;
pub mod columns;
pub mod defaults;
pub mod grpc;
pub mod objects;
pub mod pod;
pub mod service;
pub mod sizing;
pub mod state;
pub mod watch;
