//! The parts of pods-api that keep no pods: sockets, HTTP/2, encodings and threads.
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
//! | 0 | `net` | Sockets with io_uring or epoll, and HTTP/2 |
//! | 1 | `wire` | Pods as protobuf, JSON and YAML, and field masks |
//! | 1 | `util` | Threads, connections to other servers, histograms, and texts for errors and durations |

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

pub mod net;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod util;
pub mod wire;
