//! Follows the container runtime, and derives each pod's status from what it shows.
//!
//! The `runtime` thread runs everything here except `live`, which the store calls.

mod choice;
mod client;
mod events;
mod hints;
mod live;
#[cfg(test)]
mod model;
mod pod_tracker;
mod queue;
mod reconcile;
mod report;
mod session;
mod source;

pub use client::{RuntimeVersion, default_sockets};
pub use events::EventSource;
pub use hints::RuntimeHints;
pub use report::{KernelExitReport, RuntimeCounts, RuntimeReport, RuntimeStatus};
pub use source::{RuntimeConfig, RuntimeSource};
