//! Identifies callers, decides what they may do, and limits how much of the server they can use.
//!
//! `service` and `watch` enforce the decisions and limits. Only `peer` and `process` read data from the
//! system.

mod account;
mod advice;
mod decision;
mod entries;
mod entry;
mod grant;
mod identity;
mod no_processes;
mod options;
mod peer;
mod place;
mod policy;
mod process;
mod profile;
mod rate;
mod resource;
mod rule;
mod shares;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod usage;

pub use account::AccountName;
pub(crate) use decision::{Decision, Undecided};
pub use entries::{CurrentEntries, Entries, EntryFiles};
pub(crate) use entry::DEFAULT_PROFILE;
pub use entry::{Entry, EntryEffect};
pub use grant::{ClusterResource, Grant, Operation};
pub use identity::{Identify, Identity};
pub use no_processes::NoProcesses;
pub use peer::{Peer, PeerKey, lacks_peer_pidfd};
pub use policy::Policy;
pub use process::{has_proc_of_this_namespace, is_alive};
pub use rate::{RateClass, RateConfig, RateLimited};
pub use resource::{Exhausted, Resource, ResourceLimits, Scope};
pub use rule::{Rule, RuleError, Subject};
pub(crate) use shares::CommonLimit;
pub use shares::{IdleCount, Share, Shares, Taken, UnreadPart};
pub(crate) use usage::UsageMeter;
pub use usage::{MeteredConnection, UsageSource, UsageTotals};
