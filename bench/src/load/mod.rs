//! Loads a server over many connections and streams.
//!
//! Each load whose speed is measured uses one thread, because the server has one CPU and the client the other
//! one. Outcomes show how busy the client was, so that its limit is not mistaken for the server's.

mod after_event;
mod api_connection;
mod arrivals;
mod channels;
mod containers;
mod event_watch;
mod fanout;
mod informers;
mod metadata;
mod outcome;
mod pod_changer;
mod requests;
mod single;
mod sync;
mod target;
mod ten_agents;
mod watchers;

#[cfg(test)]
mod tests;

pub(crate) use after_event::list_after_event;
pub(crate) use api_connection::{API_SERVER, ApiConnection, ClientKind, TlsEndpoint};
pub(crate) use channels::Channels;
pub(crate) use containers::{WatchUntil, watch_containers};
pub(crate) use event_watch::EventWatch;
pub(crate) use fanout::{FanoutPlan, fan_out, read_changes};
pub(crate) use informers::Informers;
pub(crate) use metadata::{watch_kinds, watch_metadata};
pub(crate) use outcome::{LoadOutcome, Observer};
pub(crate) use pod_changer::PodChanger;
pub(crate) use requests::{RequestPace, RequestPlan, observed_request, request};
pub(crate) use single::SingleCaller;
pub(crate) use sync::{initial_sync, sync_sample};
pub(crate) use target::{KUBELET_SOCKET, PODS_API_SOCKET, Target, get_calls, list_pods, uid_of};
pub(crate) use ten_agents::start_ten_agents;
pub(crate) use watchers::Watchers;

/// The longest time for which a load waits without calling its [`Observer`].
const STEP: std::time::Duration = std::time::Duration::from_millis(200);
