//! What one operation has cost.

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use super::{Costs, LatencySummary};

/// The cost and latency of one operation, from one round.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// How many operations the round had.
    pub operations: u64,
    /// CPU time of the server in microseconds.
    pub cpu_micros: f64,
    /// Operations in a second.
    pub per_second: f64,
    /// Those of the server, for one operation.
    pub context_switches: f64,
    /// Near 1, the client was the limit. Then throughput and latency are those of the client.
    pub client_utilisation: f64,
    /// As the client has seen it.
    pub latency: LatencySummary,
}

impl Sample {
    /// Divides costs by the number of operations.
    pub fn new(operations: u64, costs: Costs, latency: LatencySummary) -> anyhow::Result<Self> {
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
