//! What one operation has cost.

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use super::{Costs, LatencySummary};

/// The cost and latency of one operation, from one round.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) operations: u64,
    /// CPU time of the server in microseconds.
    pub(crate) cpu_micros: f64,
    pub(crate) per_second: f64,
    pub(crate) context_switches: f64,
    /// Near 1, the client was the limit. Then throughput and latency are those of the client.
    pub(crate) client_utilisation: f64,
    pub(crate) latency: LatencySummary,
}

impl Sample {
    /// Divides costs by the number of operations.
    pub(crate) fn new(operations: u64, costs: Costs, latency: LatencySummary) -> anyhow::Result<Self> {
        ensure!(operations > 0, "the server has answered nothing");
        let Costs { server, client } = costs;
        Ok(Self {
            operations,
            cpu_micros: server.micros_per(operations),
            per_second: operations as f64 / client.elapsed().as_secs_f64(),
            context_switches: server.context_switches as f64 / operations as f64,
            client_utilisation: client.utilisation(),
            latency,
        })
    }
}
