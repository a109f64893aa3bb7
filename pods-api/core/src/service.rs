//! What this server offers, independent of the protocol. Decides who may call, selects the pods that a caller
//! may see, and reads, watches and looks up these pods.
//!
//! A protocol creates a [`Caller`] for each connection, admits each call with [`Service::admit`], and reads
//! pods through a [`PodReader`]. It translates requests into the types of this module, and each [`Refusal`]
//! into a status of the protocol.
//!
//! The module does no I/O. Any thread can call it.

mod admission;
mod caller;
mod connection_share;
mod denial;
mod entry_changes;
mod lookup;
mod lookup_key;
mod lookup_wait;
mod objects;
mod open_lists;
mod reader;
mod refusal;
mod refusal_log;
mod status;
mod whoami;

pub use admission::{CallKind, Service};
pub use caller::Caller;
pub use connection_share::ConnectionShare;
pub use lookup::FoundPod;
pub use lookup_key::LookupKey;
pub use lookup_wait::Lookups;
pub use lookup_wait::MAX_WAIT as MAX_LOOKUP_WAIT;
pub use objects::{NamespaceAnswers, VisibleObjects};
pub use open_lists::{ListEnded, ListItem, OpenList, OpenLists};
pub use reader::{PodReader, Selection, VisibleFields, VisiblePods, WatchRequest};
pub use refusal::Refusal;
pub use refusal_log::{RefusalLog, RefusalReason};
pub use status::{CheckState, ReadinessCheck, ReportStatus, ServerStatus};
pub use whoami::CallerPod;
