//! Agents that the label `pods-api/view` moves from the API server to pods-api.
//!
//! Two experiments use a real API server with simulated nodes: [`fleet`] measures what the control plane
//! saves, and [`moved`] what changes for one agent. Each runs on one thread, which enters the network
//! namespace of the API server. [`chart()`] measures what the installed chart costs a real node.

mod agents;
mod changes;
mod chart;
mod control_plane;
mod distant;
mod figures;
mod node_server;
mod one_agent;
mod runs;

pub(crate) use chart::chart;
pub(crate) use one_agent::{MovedOptions, moved};
pub(crate) use runs::{FleetOptions, fleet};

fn block_on<T>(experiment: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(experiment)
}
