//! Reads the cgroups of pods: which pod and container a path belongs to, and the first process of a
//! container.
//!
//! The server uses this in `sources/kernel`, and the client commands when they search `/proc` themselves.

pub mod first_process;
pub mod path;
