//! Latencies, and the costs of a process, measured from outside.

mod cost;
mod latency;
mod meter;
mod sample;
mod statistics;

pub use cost::{Cost, Memory, Usage, stored_bytes, written_bytes};
pub use latency::{Latency, LatencySummary};
pub use meter::{Costs, Meter};
pub use sample::Sample;
pub use statistics::{Spread, fit_exponent};
