//! What the eBPF programs know of processes: the entries of `pods_processes` and `pods_ended`, and the
//! answers of the program `pods_peer`.

use core::mem::size_of;

/// The number of slots in the array `pods_ended` on a small machine. A process uses the slot of its ID modulo
/// the number of slots.
pub const ENDED_SLOTS: u32 = 32_768;
/// How long an ended process is found, unless another one needs its ID or its slot earlier.
pub const ENDED_KEEP_NANOS: u64 = 10_000_000_000;

/// An entry of the map `pods_processes`, whose keys are thread group IDs.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessEntry {
    /// The tracked cgroup that the process is in or below.
    pub cgroup_id: u64,
}

/// A slot of the array `pods_ended`: the last process of a pod that has ended, of those that use the slot.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndedProcess {
    /// The last cgroup of the process.
    pub cgroup_id: u64,
    /// When it ended, in nanoseconds of `CLOCK_MONOTONIC`.
    pub ended_at: u64,
    /// Its thread group ID. 0 if the slot is empty.
    pub pid: u32,
    /// How it ended, as `waitpid` reports it.
    pub wait_status: u32,
    /// No lock guards a slot. This value shows whether a copy mixes the fields of two processes.
    check: u64,
}

impl EndedProcess {
    /// Creates the content of a slot.
    #[must_use]
    pub const fn new(pid: u32, cgroup_id: u64, wait_status: u32, ended_at: u64) -> Self {
        let check = cgroup_id.rotate_left(16) ^ ((pid as u64) << 32 | wait_status as u64);
        Self { cgroup_id, ended_at, pid, wait_status, check }
    }

    /// Whether the slot describes the process with this ID, and only that one.
    #[must_use]
    pub const fn is_of(&self, pid: u32) -> bool {
        self.pid == pid && self.check == Self::new(pid, self.cgroup_id, self.wait_status, 0).check
    }
}

/// What the program `pods_peer` has found out about the process that connected a UNIX socket.
#[repr(u32)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    /// Its ID may belong to another process by now.
    Unknown = 0,
    /// It still has its ID, and is not in the given cgroup.
    Elsewhere = 1,
    /// It still has its ID, and is in the given cgroup.
    InCgroup = 2,
}

// Without padding, the size is the sum of the fields.
const _: () = assert!(size_of::<ProcessEntry>() == 8);
const _: () = assert!(size_of::<EndedProcess>() == 8 + 8 + 4 + 4 + 8);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_that_mixes_two_processes_describes_neither() {
        let (old, new) = (EndedProcess::new(7, 100, 0, 1), EndedProcess::new(7 + ENDED_SLOTS, 200, 9, 2));
        assert!(old.is_of(old.pid) && new.is_of(new.pid) && !new.is_of(old.pid));
        for mixed in [
            EndedProcess { cgroup_id: new.cgroup_id, ..old },
            EndedProcess { wait_status: new.wait_status, ..old },
            EndedProcess { pid: new.pid, ..old },
        ] {
            assert!(!mixed.is_of(old.pid) && !mixed.is_of(new.pid), "{mixed:?}");
        }
    }
}
