//! Follows the container runtime, and sends the store the sandboxes and containers of each pod.
//!
//! The `runtime` thread runs everything here except `hints`, which other threads call.

mod choice;
mod client;
mod events;
mod hints;
#[cfg(test)]
mod model;
mod pod_tracker;
mod queue;
mod reconcile;
mod relist;
mod report;
mod session;
mod source;

pub use client::{RuntimeVersion, default_sockets, socket_setting};
pub use events::EventSource;
pub use hints::RuntimeHints;
pub use report::{KernelExitReport, RuntimeCounts, RuntimeReport, RuntimeStatus};
pub use source::NodeView;
pub use source::{RuntimeConfig, RuntimeSource};
