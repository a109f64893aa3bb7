//! `pods-experiments`: measures what servers of `/v1alpha1.Pods` cost.
//!
//! A module imports only those below it in this list:
//!
//! 1. `commands`: the command line.
//! 2. `compare`, `density`, `detect`, `kernel`, `cluster`, `fleet`, `neighbour`, `peaks`, `namespaces`: the
//!    experiments. `soak`: a long test with faults. `setup` is their common input.
//! 3. `launch`: starts pods-api and the comparison servers.
//! 4. `servers`: the comparison servers, and simulated sources of pods.
//! 5. `load`: loads a server over sockets, and changes its pods.
//! 6. `floor`: the protocol of a comparison server, without I/O.
//!
//! All of them use these: `generate` makes pods, `cgroup` limits and measures a server, and `report` stores
//! and shows results. The client and the basic loads are in [`pods_bench`].

#![forbid(unsafe_code)]

mod cgroup;
mod cluster;
mod commands;
mod compare;
mod density;
mod detect;
mod fleet;
mod floor;
mod generate;
mod kernel;
mod launch;
mod load;
mod namespaces;
mod neighbour;
mod peaks;
mod report;
mod servers;
mod setup;
mod soak;

use std::process::ExitCode;

#[allow(clippy::print_stderr, reason = "prints the error of the command")]
fn main() -> ExitCode {
    match commands::run() {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
