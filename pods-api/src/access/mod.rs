//! Identifies callers, decides what they may do, and limits how much of the server they can use.
//!
//! `service` and `watch` enforce the decisions and limits. Only `peer` and `process` read data from the
//! system.

mod grant;
mod identity;
mod peer;
mod policy;
mod process;
mod profile;
mod rate;
mod resource;
mod rule;
mod shares;
#[doc(hidden)]
pub mod testing;

pub use grant::{Grant, Operation};
pub use identity::{Identify, Identity};
pub(crate) use peer::lacks_peer_pidfd;
pub use peer::{Peer, PeerKey};
pub use policy::{Decision, Policy};
pub(crate) use process::{has_proc_of_this_namespace, is_alive};
pub use rate::{RateClass, RateConfig, RateLimited};
pub use resource::{Exhausted, Resource, ResourceLimits, Scope};
pub use rule::{Rule, RuleError, Subject};
pub(crate) use shares::CommonLimit;
pub use shares::{Share, Shares, Taken};
