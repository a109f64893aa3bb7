//! Sends events to the ring buffer, and counts sent and lost events.
//!
//! Each event wakes the reader, which takes an interrupt. A pod can start any number of ordinary processes, and the server
//! reads their maps when it needs them. So their events are only counted.

use core::mem::size_of;
use core::ptr::from_ref;

use aya_ebpf::bindings::BPF_RB_FORCE_WAKEUP;
use aya_ebpf::helpers::generated::bpf_ringbuf_output;
use pods_api_common::{CgroupCount, Counters, EventHeader, EventKind, PATH_BYTES, PathEvent};

use crate::maps::{COUNTERS, EVENTS, UNREPORTED, UNSENT};

/// Sends an event without a path.
#[inline(always)]
pub fn report(kind: EventKind, cgroup_id: u64, pid: u32, value: u32) {
    let header = EventHeader { kind: kind as u32, path_bytes: 0, cgroup_id, pid, value };
    count_outcome(EVENTS.output(header, BPF_RB_FORCE_WAKEUP.into()).is_ok());
}

/// Counts an event of an ordinary process.
#[inline(always)]
pub fn count_unsent(kind: EventKind) {
    if let Some(counts) = UNSENT.get_ptr_mut(0) {
        // SAFETY: as in `count`.
        let counts = unsafe { &mut *counts };
        counts[kind as usize - 1] += 1;
    }
}

/// Sends the event of a new cgroup. [`path::read`](crate::path::read) has written the path into the event, and has
/// returned its length.
#[inline(always)]
pub fn report_path(event: &mut PathEvent, length: usize, cgroup_id: u64) -> Option<()> {
    if length >= PATH_BYTES {
        count(|counters| &mut counters.path_too_long);
        return omit_cgroup();
    }
    event.header = EventHeader {
        kind: EventKind::CgroupCreated as u32,
        path_bytes: length as u32,
        cgroup_id,
        pid: 0,
        value: 0,
    };
    let bytes = (size_of::<EventHeader>() + length) as u64;
    let (ring, flags) = (from_ref(&EVENTS).cast_mut().cast(), BPF_RB_FORCE_WAKEUP.into());
    // SAFETY: the event is a valid map value. `bytes` covers the header and a part of the path, because `length` is
    // less than `PATH_BYTES`.
    let outcome = unsafe { bpf_ringbuf_output(ring, from_ref(event).cast_mut().cast(), bytes, flags) };
    count_outcome(outcome == 0);
    *cgroup_count(if outcome == 0 { CgroupCount::Reported } else { CgroupCount::Unreported })? += 1;
    Some(())
}

/// Counts a new cgroup that gets no event, although it may belong to a pod. Returns `None`, which ends the program.
#[inline(always)]
pub fn omit_cgroup() -> Option<()> {
    *cgroup_count(CgroupCount::Unreported)? += 1;
    None
}

/// A number about new cgroups. Only `pods_mkdir` may call this.
#[inline(always)]
pub fn cgroup_count(which: CgroupCount) -> Option<&'static mut u64> {
    // SAFETY: the map exists as long as the program, and no other program writes it at the same time.
    UNREPORTED.get_ptr_mut(which as u32).map(|count| unsafe { &mut *count })
}

#[inline(always)]
fn count_outcome(is_sent: bool) {
    if is_sent {
        count(|counters| &mut counters.sent);
    } else {
        // There is no other reason for a failure.
        count(|counters| &mut counters.ring_full);
    }
}

/// Increments one of the counters of this CPU.
#[inline(always)]
pub fn count(field: fn(&mut Counters) -> &mut u64) {
    if let Some(counters) = COUNTERS.get_ptr_mut(0) {
        // SAFETY: the map exists as long as the program, and other CPUs have other values. If another program
        // interrupts this one on the same CPU, an increment can be lost, but the value stays valid.
        let count = field(unsafe { &mut *counters });
        *count = count.wrapping_add(1);
    }
}
