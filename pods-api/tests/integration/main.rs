//! Tests of the whole server: the binary with a temporary socket, and clients.

#![allow(clippy::unwrap_used, clippy::print_stderr, reason = "test code that clippy takes for the product's")]

mod access;
mod cgroups;
mod chart;
mod checkout;
mod cli;
mod clients;
mod cluster;
mod commit;
mod credentials;
mod documents;
mod examples;
mod former_paths;
mod full;
mod get;
mod handover;
mod harness;
mod inject;
mod kernel;
mod kubernetes;
mod leaderless;
mod lookup;
mod names;
mod operation;
mod pages;
mod protocol;
mod raw;
mod release;
mod resume;
mod runtime;
mod shares;
mod sockets;
mod state;
mod threads;
