//! Loads a server over many connections and streams.
//!
//! Each load whose speed is measured uses one thread, because the server has one CPU and the client the other
//! one. Outcomes show how busy the client was, so that its limit is not mistaken for the server's.

mod arrivals;
mod channels;
mod outcome;
mod requests;
mod single;
mod sync;
mod target;
mod watchers;

pub use channels::Channels;
pub use outcome::{LoadOutcome, Observer};
pub(crate) use requests::observed_request;
pub use requests::{RequestPace, RequestPlan, request};
pub use single::SingleCaller;
pub use sync::{initial_sync, sync_sample};
pub use target::{KUBELET_SOCKET, PODS_API_SOCKET, Target, get_calls, list_pods, uid_of};
pub use watchers::{Delivery, WatchState, Watchers};

/// The longest time for which a load waits without calling its [`Observer`].
const STEP: std::time::Duration = std::time::Duration::from_millis(200);
