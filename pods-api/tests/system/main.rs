//! Tests of the server with other programs: eBPF, containerd, Kubernetes nodes, Helm, systemd, and clients in
//! other languages. `cargo xtask setup` installs what they need.

#![allow(clippy::unwrap_used, clippy::print_stderr, reason = "test code that clippy takes for the product's")]

mod chart;
mod checkout;
mod clients;
mod cluster;
mod containerd;
mod examples;
mod kernel;
mod kubernetes;
#[path = "../support/mod.rs"]
mod support;
mod systemd;
mod threads;

use support::{cgroups, harness, leaderless, raw};
