//! The largest node on which no fast path may turn off (docs/concepts/sizing.md). Fixed sizes are derived
//! from these numbers.

pub const PODS: usize = 1_000;
/// Each pod has four containers and a sandbox.
pub const CONTAINERS: usize = 5 * PODS;
/// crun creates two cgroups for each container.
pub const CGROUPS: usize = PODS + 2 * CONTAINERS;
pub const PROCESSES: usize = 100_000;
pub const FORKS_PER_SECOND: usize = 20_000;
