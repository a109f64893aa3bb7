//! Tests of the whole server: the binary with a temporary socket, and clients. `cargo xtask test --quick`
//! runs them, so a test that needs another tool belongs to `tests/system`.

#![allow(clippy::unwrap_used, clippy::print_stderr, reason = "test code that clippy takes for the product's")]

mod access;
mod annotate;
mod checks;
mod cleanup;
mod cli;
mod commit;
mod containers;
mod credentials;
mod documents;
mod full;
mod get;
mod handover;
mod inject;
mod kubernetes;
mod lookup;
mod metadata;
mod names;
mod operation;
mod protocol;
mod release;
mod resume;
mod runtime;
mod shares;
mod sockets;
mod state;
#[path = "../support/mod.rs"]
mod support;
mod values;

use support::{cgroups, harness, leaderless, raw};
