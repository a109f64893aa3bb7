//! Types that the eBPF programs and the server share: events in the ring buffer and entries of the maps.
//!
//! It must not know the standard library, because the eBPF programs have none.
//!
//! Every type is `repr(C)` and has no padding, so that the kernel and the server agree on each byte.
//! Assertions check this at compile time. Numbers are in the machine's byte order.
//! `docs/reference/bpf-map.md` documents the map that other programs can read.

#![no_std]
#![deny(unsafe_code)]

mod cgroup;
mod counter;
mod event;
mod process;
mod tracked;

pub use cgroup::{CgroupEntry, ENTRY_VERSION, EntryTooLong, FLAG_CONTAINER, FLAG_NAMED};
pub use counter::{CgroupCount, Counters};
pub use event::{EventHeader, EventKind, PATH_BYTES, PathEvent, path_hash};
pub use process::{ENDED_KEEP_NANOS, ENDED_SLOTS, EndedProcess, PeerState, ProcessEntry};
pub use tracked::{
    MAP_ENTRIES, OUTSIDE_SLOTS, POD_CONTAINERS, POD_PROCESSES, RecentCount, Role, TrackedCgroup,
};

/// Names of the maps. At most 15 characters, because the kernel truncates longer names.
pub mod map {
    /// Ring buffer of [`EventHeader`](crate::EventHeader)s.
    pub const EVENTS: &str = "pods_events";
    /// Per-CPU [`Counters`](crate::Counters), at index 0.
    pub const COUNTERS: &str = "pods_counters";
    /// Cgroup ID to [`TrackedCgroup`](crate::TrackedCgroup), for the cgroups whose processes are reported.
    pub const TRACKED: &str = "pods_tracked";
    /// Thread group ID to [`ProcessEntry`](crate::ProcessEntry), for processes in those cgroups.
    pub const PROCESSES: &str = "pods_processes";
    /// Array of [`EndedProcess`](crate::EndedProcess)es.
    pub const ENDED: &str = "pods_ended";
    /// Thread group IDs of the first processes of containers.
    pub const FIRSTS: &str = "pods_firsts";
    /// Cgroup ID to [`CgroupEntry`](crate::CgroupEntry). Other programs can read this map.
    pub const CGROUPS: &str = "pods_cgroups";
    /// The same entries as in [`CGROUPS`], with room for [`MAP_ENTRIES`](crate::MAP_ENTRIES).
    pub const LARGE_CGROUPS: &str = "pods_cgroups16k";
    /// Per-CPU numbers of the events that are only counted, in the order of
    /// [`EventKind::ALL`](crate::EventKind::ALL).
    pub const UNSENT: &str = "pods_unsent";
    /// A `u64` for each [`CgroupCount`](crate::CgroupCount).
    pub const UNREPORTED: &str = "pods_created";
}

#[cfg(feature = "user")]
#[allow(unsafe_code, reason = "`aya::Pod` can only be implemented with `unsafe impl`")]
mod plain {
    use super::{CgroupEntry, Counters, EndedProcess, ProcessEntry, TrackedCgroup};

    // SAFETY: the type is `repr(C)`, `Copy` and has no padding (asserted in its module). Every bit pattern is
    // valid, because the fields are integers and byte arrays.
    unsafe impl aya::Pod for CgroupEntry {}

    // SAFETY: as for `CgroupEntry`.
    unsafe impl aya::Pod for Counters {}

    // SAFETY: as for `CgroupEntry`.
    unsafe impl aya::Pod for ProcessEntry {}

    // SAFETY: as for `CgroupEntry`.
    unsafe impl aya::Pod for EndedProcess {}

    // SAFETY: as for `CgroupEntry`.
    unsafe impl aya::Pod for TrackedCgroup {}
}
