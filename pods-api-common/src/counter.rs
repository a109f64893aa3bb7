//! Counters that the eBPF programs keep for each CPU.

use core::mem::size_of;

/// The value of the map `pods_counters`, one for each CPU.
///
/// The first four fields count each event that passes the filters once: as sent, or by the reason for which it was
/// lost. The last two count entries that did not fit into a full map. The event itself is sent, but later events of
/// that cgroup or process are not.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Events in the ring buffer.
    pub sent: u64,
    /// Lost because the ring buffer was full.
    pub ring_full: u64,
    /// Lost creations of cgroups whose path does not fit into an event. Later events of these cgroups are sent.
    pub path_too_long: u64,
    /// Lost because kernel memory could not be read.
    pub read_failed: u64,
    /// Cgroups that did not fit into `pods_tracked`. Their later events are not sent.
    pub tracked_full: u64,
    /// Processes that did not fit into `pods_processes`. The server finds their pods in `/proc`.
    pub processes_full: u64,
}

impl Counters {
    /// Returns each reason for missing events with its count. The names are those of the metric's label.
    #[must_use]
    pub const fn losses(&self) -> [(&'static str, u64); 5] {
        [
            ("ring_full", self.ring_full),
            ("path_too_long", self.path_too_long),
            ("read_failed", self.read_failed),
            ("tracked_full", self.tracked_full),
            ("processes_full", self.processes_full),
        ]
    }

    /// Returns the number of lost events, after which the server scans all cgroups. Does not include the full maps,
    /// because a scan would not make room in them.
    #[must_use]
    pub const fn lost(&self) -> u64 {
        self.ring_full + self.path_too_long + self.read_failed
    }
}

// Without padding, the size is the sum of the fields.
const _: () = assert!(size_of::<Counters>() == 6 * 8);

#[cfg(test)]
mod tests {
    use super::Counters;

    #[test]
    fn full_maps_do_not_count_as_lost_events() {
        let counters = Counters { tracked_full: 8, processes_full: 16, ..Counters::default() };
        assert_eq!(counters.lost(), 0);
        let counters = Counters { ring_full: 1, path_too_long: 2, read_failed: 4, ..counters };
        assert_eq!(counters.lost(), 7);
        assert_eq!(
            counters.losses().iter().map(|(_, count)| count).sum::<u64>(),
            31,
            "each has its own label"
        );
    }
}
