//! `pods-bench`: loads a running server of `/v1alpha1.Pods`, and measures it.
//!
//! A release ships this program, so it must not know the helpers of the tests, the fake API server or the
//! test node. The experiments in the parent directory use it as a library, which has no stable interface.
//!
//! A module imports only those below it in this list:
//!
//! 1. [`commands`]: the command line.
//! 2. [`load`]: loads a server over sockets.
//! 3. [`client`]: the protocol, without I/O.
//! 4. [`text`] and [`units`] show results. [`measure`] reads the costs of a process. [`process`] prepares
//!    this one, and [`random`] generates numbers.

#![forbid(unsafe_code)]

pub mod client;
pub mod commands;
pub mod load;
pub mod measure;
pub mod process;
pub mod random;
pub mod text;
pub mod units;
