//! The code that the test programs `integration` and `system` share. It has no tests of its own.

#![allow(dead_code, unused_imports, reason = "each program uses only a part")]

pub(crate) mod access;
pub(crate) mod capabilities;
pub(crate) mod cgroups;
pub(crate) mod documents;
pub(crate) mod handover;
pub(crate) mod harness;
pub(crate) mod inject;
pub(crate) mod kubernetes;
pub(crate) mod leaderless;
pub(crate) mod lookup;
pub(crate) mod metadata;
pub(crate) mod port;
pub(crate) mod raw;
pub(crate) mod release;
pub(crate) mod runtime;
