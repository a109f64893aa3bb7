//! Events in the ring buffer. Each is a header; the event of a new cgroup also contains the cgroup's path.

use core::mem::size_of;

/// Space for a path with its NUL. The longest known paths have 330 bytes: those of a node that runs in a
/// container of another node. If a path does not fit, the event is lost, and the server finds the cgroup by a
/// scan.
pub const PATH_BYTES: usize = 512;

/// The type of an event.
#[repr(u32)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// A cgroup was created. Its path follows the header.
    CgroupCreated = 1,
    /// A cgroup became populated (`value` 1) or empty (`value` 0).
    CgroupPopulated = 2,
    /// A cgroup's directory was removed.
    CgroupReleased = 3,
    /// A process was moved into a cgroup.
    ProcessAttached = 4,
    /// A process of a tracked cgroup executed a program.
    ProcessExecuted = 5,
    /// The last thread of a process ended.
    ProcessExited = 6,
    /// The OOM killer chose a process.
    OomKilled = 7,
    /// A process in `pods_firsts` ended. `value` is its wait status.
    FirstProcessExited = 8,
}

impl EventKind {
    /// All kinds in the order of their numbers, which begin at 1, with the labels of the metric.
    pub const ALL: [(Self, &str); 8] = [
        (Self::CgroupCreated, "cgroup_created"),
        (Self::CgroupPopulated, "cgroup_populated"),
        (Self::CgroupReleased, "cgroup_released"),
        (Self::ProcessAttached, "process_attached"),
        (Self::ProcessExecuted, "process_executed"),
        (Self::ProcessExited, "process_exited"),
        (Self::OomKilled, "oom_killed"),
        (Self::FirstProcessExited, "first_process_exited"),
    ];
}

/// The start of every event.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventHeader {
    /// The number of an [`EventKind`].
    pub kind: u32,
    /// Length of the path that follows, without NUL.
    pub path_bytes: u32,
    /// The cgroup's ID in the cgroup2 hierarchy.
    pub cgroup_id: u64,
    /// Thread group ID in the server's PID namespace. 0 in events of cgroups.
    pub pid: u32,
    /// The meaning depends on the kind.
    pub value: u32,
}

impl EventHeader {
    /// Parses an event into its kind, header and path. Returns `None` if it has another format than this
    /// version's.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<(EventKind, Self, &[u8])> {
        let (kind, rest) = bytes.split_first_chunk()?;
        let (path_bytes, rest) = rest.split_first_chunk()?;
        let (cgroup_id, rest) = rest.split_first_chunk()?;
        let (pid, rest) = rest.split_first_chunk()?;
        let (value, rest) = rest.split_first_chunk()?;
        let header = Self {
            kind: u32::from_ne_bytes(*kind),
            path_bytes: u32::from_ne_bytes(*path_bytes),
            cgroup_id: u64::from_ne_bytes(*cgroup_id),
            pid: u32::from_ne_bytes(*pid),
            value: u32::from_ne_bytes(*value),
        };
        let path = rest.get(..usize::try_from(header.path_bytes).ok()?)?;
        let (kind, _) = EventKind::ALL.into_iter().find(|(kind, _)| *kind as u32 == header.kind)?;
        Some((kind, header, path))
    }
}

/// The event of a new cgroup, as the eBPF program builds it. The program sends only the used part of `path`.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct PathEvent {
    /// The header.
    pub header: EventHeader,
    /// Path below the server's mount of the cgroup2 hierarchy.
    pub path: [u8; PATH_BYTES],
}

/// The hash (FNV-1a) by which the programs compare the start of a path with the node's cgroup root.
#[doc(hidden)]
#[inline(always)]
#[must_use]
pub fn path_hash(path: &[u8]) -> u32 {
    path.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

// Without padding, the size is the sum of the fields.
const _: () = assert!(size_of::<EventHeader>() == 4 + 4 + 8 + 4 + 4);
const _: () = assert!(size_of::<PathEvent>() == size_of::<EventHeader>() + PATH_BYTES);

#[cfg(test)]
mod tests {
    extern crate std;

    use std::vec::Vec;

    use super::*;

    fn event(kind: u32, path: &str) -> Vec<u8> {
        let mut bytes = kind.to_ne_bytes().to_vec();
        bytes.extend((path.len() as u32).to_ne_bytes());
        bytes.extend(77_u64.to_ne_bytes());
        bytes.extend(12_u32.to_ne_bytes());
        bytes.extend(1_u32.to_ne_bytes());
        bytes.extend(path.as_bytes());
        bytes
    }

    #[test]
    fn every_kind_is_parsed() {
        assert!(EventKind::ALL.iter().map(|(kind, _)| *kind as u32).eq(1..=8));
        for kind in 1..=8 {
            let bytes = event(kind, "/kubepods");
            let (read, header, path) = EventHeader::parse(&bytes).unwrap();
            assert_eq!((read as u32, header.cgroup_id, header.pid, header.value), (kind, 77, 12, 1));
            assert_eq!(path, b"/kubepods");
        }
    }

    #[test]
    fn unknown_and_truncated_events_are_rejected() {
        assert_eq!(EventHeader::parse(&event(0, "")), None);
        assert_eq!(EventHeader::parse(&event(9, "")), None);
        let bytes = event(1, "/kubepods");
        for end in 0..bytes.len() {
            assert_eq!(EventHeader::parse(&bytes[..end]), None, "{end}");
        }
    }
}
