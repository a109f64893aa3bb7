//! Counters that the eBPF programs keep for each CPU.

use core::mem::size_of;

/// The value of the map `pods_counters`, one for each CPU.
///
/// Each event that passes the filters counts once: as sent, or by the reason for which it is missing. An
/// entry that does not get into a map counts, too.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Events in the ring buffer.
    pub sent: u64,
    /// Lost because the ring buffer was full.
    pub ring_full: u64,
    /// Lost creations of cgroups whose path does not fit into an event. Later events of these cgroups are
    /// sent.
    pub path_too_long: u64,
    /// Lost because kernel memory could not be read.
    pub read_failed: u64,
    /// Cgroups that did not fit into `pods_tracked`. Their later events are not sent.
    pub tracked_full: u64,
    /// Processes that did not fit into `pods_processes`. The server finds their pods in `/proc`.
    pub processes_full: u64,
    /// Events and entries that were left out to keep room for other pods.
    pub over_share: u64,
}

/// An index of the array `pods_created`. Its numbers show whether the server has read the events of all new
/// cgroups.
#[repr(u32)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CgroupCount {
    /// Always 0. The array `pods_outside` shows which cgroups belong to no pod.
    Unreported = 0,
    /// The new cgroups that got an event.
    Reported = 1,
    /// The ID of the machine's newest cgroup. IDs only increase.
    Newest = 2,
}

impl Counters {
    /// Returns each reason for missing events with its count. The names are those of the metric's label.
    #[must_use]
    pub const fn losses(&self) -> [(&'static str, u64); 6] {
        [
            ("ring_full", self.ring_full),
            ("path_too_long", self.path_too_long),
            ("read_failed", self.read_failed),
            ("tracked_full", self.tracked_full),
            ("processes_full", self.processes_full),
            ("over_share", self.over_share),
        ]
    }

    /// Returns the number of lost events, after which the server scans all cgroups. Does not include the full
    /// maps, because a scan would not make room in them.
    #[must_use]
    pub const fn lost(&self) -> u64 {
        self.ring_full + self.path_too_long + self.read_failed
    }
}

// Without padding, the size is the sum of the fields.
const _: () = assert!(size_of::<Counters>() == 7 * 8);

#[cfg(test)]
mod tests {
    use super::Counters;

    #[test]
    fn full_maps_do_not_count_as_lost_events() {
        let counters =
            Counters { tracked_full: 8, processes_full: 16, over_share: 32, ..Counters::default() };
        assert_eq!(counters.lost(), 0);
        let counters = Counters { ring_full: 1, path_too_long: 2, read_failed: 4, ..counters };
        assert_eq!(counters.lost(), 7);
        assert_eq!(
            counters.losses().iter().map(|(_, count)| count).sum::<u64>(),
            63,
            "each has its own label"
        );
    }
}
