//! The loads that only experiments need. [`pods_bench::load`] has the others.

mod after_event;
mod api_connection;
mod containers;
mod event_watch;
mod fanout;
mod informers;
mod metadata;
mod pod_changer;
mod ten_agents;

#[cfg(test)]
mod tests;

pub(crate) use after_event::list_after_event;
pub(crate) use api_connection::{API_SERVER, ApiConnection, ClientKind, TlsEndpoint};
pub(crate) use containers::{WatchUntil, watch_containers};
pub(crate) use event_watch::EventWatch;
pub(crate) use fanout::{FanoutPlan, fan_out, read_changes};
pub(crate) use informers::Informers;
pub(crate) use metadata::{watch_kinds, watch_metadata};
pub(crate) use pod_changer::PodChanger;
pub(crate) use ten_agents::start_ten_agents;
