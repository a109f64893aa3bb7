//! Sizes the maps of processes for the machine, so that a small node does not pay for the largest one.

use pods_api_common::{ENDED_KEEP_NANOS, ENDED_SLOTS};
use pods_api_core::sizing::supported_node;

/// The entries that each step adds. A machine with up to 32 CPUs has no more PIDs by default
/// (`kernel.pid_max`).
const STEP: usize = ENDED_SLOTS as usize;
/// A machine gets one step for so many CPUs, or for so much memory.
const CPUS_PER_STEP: usize = 8;
const GIB_PER_STEP: usize = 32;

const MAX_RUNNING: usize = supported_node::PROCESSES.next_multiple_of(STEP);
/// The kernel assigns PIDs in order, so a slot is needed again after as many forks as there are slots.
const MAX_ENDED: usize =
    (supported_node::FORKS_PER_SECOND * (ENDED_KEEP_NANOS / 1_000_000_000) as usize).next_multiple_of(STEP);

/// The sizes of `pods_processes` and `pods_ended`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MapSizes {
    pub(super) running: u32,
    pub(super) ended: u32,
}

impl MapSizes {
    pub(super) fn of_this_machine() -> Self {
        let system = rustix::system::sysinfo();
        let memory_bytes = (system.totalram as usize).saturating_mul(system.mem_unit as usize);
        Self::of(aya::util::nr_cpus().unwrap_or(1), memory_bytes.div_ceil(1 << 30))
    }

    fn of(possible_cpus: usize, memory_gib: usize) -> Self {
        let wanted = possible_cpus.div_ceil(CPUS_PER_STEP).max(memory_gib.div_ceil(GIB_PER_STEP));
        // A small virtual machine can have hundreds of possible CPUs.
        let entries = STEP * wanted.min(memory_gib).max(1);
        Self { running: entries.min(MAX_RUNNING) as u32, ended: entries.min(MAX_ENDED) as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_machine_has_room_for_the_supported_node_and_a_small_one_does_not_pay() {
        for (cpus, memory_gib) in [(512, 8), (64, 64), (16, 256)] {
            let sizes = MapSizes::of(cpus, memory_gib);
            assert!(sizes.running >= 100_000 && sizes.ended >= 10 * 20_000, "{cpus} CPUs: {sizes:?}");
        }
        for (cpus, memory_gib) in [(1, 0), (8, 32), (512, 1)] {
            assert_eq!(MapSizes::of(cpus, memory_gib), MapSizes { running: 32_768, ended: 32_768 });
        }
    }
}
