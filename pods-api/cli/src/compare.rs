//! Compares this server's pods with those of the kubelet's own Pods API, and explains the expected
//! differences.
//!
//! `pods-api doctor --compare` uses this, and so do the tests on a real node. Only `command` does I/O.

pub(super) mod command;
mod difference;
mod lists;
mod rules;

pub use difference::{Difference, differences};
pub use lists::{PodDifference, compare_lists};
pub use rules::{ExpectedDifference, find_rule};
