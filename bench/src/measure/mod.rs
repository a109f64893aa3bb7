//! Latencies, and the costs of a process, measured from outside.

mod cgroup;
mod cost;
mod latency;
mod meter;
mod sample;
mod statistics;

pub(crate) use cgroup::{Cgroup, ServerCgroups};
pub(crate) use cost::{Cost, Memory, Usage, stored_bytes, written_bytes};
pub(crate) use latency::{Latency, LatencySummary};
pub(crate) use meter::{Costs, Meter};
pub(crate) use sample::Sample;
pub(crate) use statistics::{Spread, fit_exponent};
