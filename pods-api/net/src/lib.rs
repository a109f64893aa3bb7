//! Sockets, HTTP/2 and TLS. `transport` sends and receives bytes with io_uring or epoll, and `http2` turns them
//! into requests.
//!
//! It must not know what a pod is, or what a request means.
//!
//! This crate is a part of the program `pods-api`, and has no stable interface. The feature `testing` adds
//! the helpers that the tests of the other crates use.

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

pub mod dial;
pub mod http2;
pub mod pages;
pub mod tcp_port;
pub mod tls;
pub mod transport;
