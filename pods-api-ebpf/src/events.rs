//! Sends events to the ring buffer, and counts sent and lost events.
//!
//! Waking the reader costs far more than an event, because it takes an interrupt. So events of ordinary processes, of
//! which a pod can cause any number, wait in the buffer. They get only half of it, so that they displace no other
//! event. All other events wake the reader at once.

use core::mem::size_of;
use core::ptr::from_ref;

use aya_ebpf::bindings::{BPF_RB_AVAIL_DATA, BPF_RB_FORCE_WAKEUP, BPF_RB_NO_WAKEUP, BPF_RB_RING_SIZE};
use aya_ebpf::helpers::generated::{bpf_ringbuf_output, bpf_ringbuf_query};
use pods_api_common::{Counters, EventHeader, EventKind, PATH_BYTES, PathEvent};

use crate::maps::{COUNTERS, EVENTS, UNREPORTED};

/// Waiting events wake the reader when they fill this part of the buffer. An exit waits until they are read.
const WAITING_SHARE: u64 = 16;

/// Sends an event without a path.
#[inline(always)]
pub fn report(kind: EventKind, cgroup_id: u64, pid: u32, value: u32) {
    let header = EventHeader { kind: kind as u32, path_bytes: 0, cgroup_id, pid, value };
    let mut flags = BPF_RB_FORCE_WAKEUP;
    if matches!(kind, EventKind::ProcessAttached | EventKind::ProcessExecuted | EventKind::ProcessExited) {
        let (used, size) = (query(BPF_RB_AVAIL_DATA), query(BPF_RB_RING_SIZE));
        if used >= size / 2 {
            return count(|counters| &mut counters.over_share);
        }
        if used < size / WAITING_SHARE {
            flags = BPF_RB_NO_WAKEUP;
        }
    }
    count_outcome(EVENTS.output(header, flags.into()).is_ok());
}

/// Returns a property of the ring buffer.
#[inline(always)]
fn query(property: u32) -> u64 {
    // SAFETY: the map is a ring buffer. The helper returns 0 for an unknown property.
    unsafe { bpf_ringbuf_query(from_ref(&EVENTS).cast_mut().cast(), property.into()) }
}

/// Sends the event of a new cgroup. [`path::read`](crate::path::read) has written the path into the event, and has
/// returned its length.
#[inline(always)]
pub fn report_path(event: &mut PathEvent, length: usize, cgroup_id: u64) {
    if length >= PATH_BYTES {
        return count(|counters| &mut counters.path_too_long);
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
}

/// Counts a new cgroup that gets no event, although it may belong to a pod. Returns `None`, which ends the program.
#[inline(always)]
pub fn omit_cgroup() -> Option<()> {
    let count = UNREPORTED.get_ptr_mut(0)?;
    // SAFETY: the map exists as long as the program, and no other program writes it at the same time.
    let count = unsafe { &mut *count };
    *count = count.wrapping_add(1);
    None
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
