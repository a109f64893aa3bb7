//! Counts the calls of a load by their status, and measures what they cost.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::ensure;
use tonic::Code;

use super::target::Target;
use crate::measure::{Costs, Latency, Meter, Sample};

/// Called several times a second with the calls so far. The load ends early if it returns false.
pub type Observer<'a> = &'a mut dyn FnMut(&LoadOutcome) -> bool;

/// The cost and latency of calls.
#[derive(Debug)]
pub struct LoadOutcome {
    /// Calls with status OK.
    pub answered: u64,
    /// All other responses, by gRPC code.
    pub failed: HashMap<Code, u64>,
    /// What the server has said about the first failure, after a colon.
    pub first_failure: String,
    /// The latencies of answered calls. An open loop adds those without a response at the end, with their
    /// time until then.
    pub latency: Latency,
    /// Set by [`LoadOutcome::finish`].
    pub costs: Costs,
    /// The time of the measurement. Set by [`LoadOutcome::finish`].
    pub elapsed: Duration,
    meter: Meter,
}

impl LoadOutcome {
    /// Starts to measure.
    pub fn start(target: &Target) -> anyhow::Result<Self> {
        let (failed, first_failure, costs, elapsed) = Default::default();
        Ok(Self {
            answered: 0,
            failed,
            first_failure,
            costs,
            elapsed,
            latency: Latency::new(),
            meter: target.meter()?,
        })
    }

    /// Counts a call that has ended with this status.
    pub fn record(&mut self, code: Code, message: &str, latency: Duration) {
        if code == Code::Ok {
            self.answered += 1;
            self.latency.record(latency);
        } else {
            *self.failed.entry(code).or_default() += 1;
            if self.first_failure.is_empty() {
                self.first_failure = format!(": {code:?}, {}", message.escape_debug());
            }
        }
    }

    /// Ends the measurement.
    pub fn finish(self) -> anyhow::Result<Self> {
        let costs = self.meter.finish()?;
        Ok(Self { costs, elapsed: costs.client.elapsed(), ..self })
    }

    /// The cost and latency of one call. Fails if a call has failed.
    pub fn sample(&self) -> anyhow::Result<Sample> {
        ensure!(
            self.failed.is_empty(),
            "calls failed, by gRPC code: {:?}{}",
            self.failed,
            self.first_failure
        );
        let per_second = self.answered as f64 / self.elapsed.as_secs_f64();
        Ok(Sample { per_second, ..Sample::new(self.answered, self.costs, self.latency.summary())? })
    }
}
