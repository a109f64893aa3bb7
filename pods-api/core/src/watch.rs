//! The watch engine delivers each change of a pod to all watches.
//!
//! Watches with the same [`View`], that is, of the same service and with the same field mask, share one log.
//! The [`Publisher`] runs on the store's thread, and appends each event once to every log. A [`Watcher`]
//! belongs to the worker that owns the client's connection. It reads the log at the client's pace, and
//! returns messages that all watches of the view share. So the cost of publishing does not depend on the
//! number of watches, and no watch can delay the store or another watch.
//!
//! The newest changes are also kept in a `history`, so that a client whose watch ended can continue where it
//! stopped.
//!
//! The engine does no I/O.

mod coalesced;
mod containers;
mod entry;
mod event_queue;
mod history;
mod hub;
mod info;
mod listed;
mod log;
mod message;
mod metadata;
mod options;
mod pending;
mod publisher;
mod registry;
mod start;
mod start_cache;
mod stats;
mod sync;
mod view;
mod wakers;
mod watcher;

#[cfg(test)]
#[cfg(feature = "loom")]
#[path = "watch/tests/loom.rs"]
mod loom_tests;
#[cfg(test)]
#[cfg(not(feature = "loom"))]
mod tests;

pub use containers::{ContainerChange, ContainerHub};
pub(crate) use containers::{ContainerFields, ContainerWatcher};
pub(crate) use event_queue::QueuedWatch;
pub use hub::{Hub, SubscribeError};
pub use info::{WatchKind, WatcherId, WatcherInfo};
pub use listed::{ListEntry, ListedWatch};
pub use message::EventMessage;
pub use metadata::{MetadataHub, WantedKind};
pub(crate) use metadata::{MetadataRequest, MetadataWatcher};
pub use options::WatchOptions;
pub use publisher::Publisher;
pub use registry::EndReason;
pub use stats::HubStats;
pub use view::{Contract, View};
pub use wakers::WakerId;
pub use watcher::{Next, Watcher};
