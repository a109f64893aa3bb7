//! Sends events to the ring buffer, and counts sent and lost events.
//!
//! Each event wakes the reader, which takes an interrupt. A pod can start any number of ordinary processes,
//! and the server reads their maps when it needs them. So their events are only counted.

use core::mem::size_of;
use core::ptr::from_ref;

use aya_ebpf::bindings::BPF_RB_FORCE_WAKEUP;
use aya_ebpf::helpers::generated::bpf_ringbuf_output;
use pods_api_common::{CgroupCount, Counters, EventHeader, EventKind, PATH_BYTES, PathEvent};

use crate::maps::{COUNTERS, CREATED, EVENTS, UNSENT};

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
        // SAFETY: the map exists as long as the program. Only one program writes this number, and the kernel
        // never runs it twice on one CPU.
        let counts = unsafe { &mut *counts };
        counts[kind as usize - 1] += 1;
    }
}

/// Sends the event of a new cgroup. [`path::read`](crate::path::read) has written the path into the event,
/// and has returned its length.
#[inline(always)]
pub fn report_path(event: &mut PathEvent, length: usize, cgroup_id: u64) -> Option<()> {
    if length >= PATH_BYTES {
        count(|counters| &mut counters.path_too_long);
        return None;
    }
    event.header = EventHeader {
        kind: EventKind::CgroupCreated as u32,
        path_bytes: length as u32,
        cgroup_id,
        pid: 0,
        value: 0,
    };
    let bytes = (size_of::<EventHeader>() + length) as u64;
    let ring = from_ref(&EVENTS).cast_mut().cast();
    let flags = BPF_RB_FORCE_WAKEUP.into();
    // SAFETY: the event is a valid map value. `bytes` covers the header and a part of the path, because
    // `length` is less than `PATH_BYTES`.
    let outcome = unsafe { bpf_ringbuf_output(ring, from_ref(event).cast_mut().cast(), bytes, flags) };
    count_outcome(outcome == 0);
    *cgroup_count(CgroupCount::Reported)? += u64::from(outcome == 0);
    Some(())
}

/// A number about new cgroups. Only `pods_mkdir` may call this.
#[inline(always)]
pub fn cgroup_count(which: CgroupCount) -> Option<&'static mut u64> {
    // SAFETY: the map exists as long as the program, and no other program writes it at the same time.
    CREATED.get_ptr_mut(which as u32).map(|count| unsafe { &mut *count })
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
        // SAFETY: the map exists as long as the program, and all programs change the counters atomically.
        add_atomically(field(unsafe { &mut *counters }), 1);
    }
}

/// Adds to a number that several programs write. Even in a map for each CPU, one of them can preempt another,
/// which would then write back an old value.
#[inline(always)]
pub fn add_atomically(number: &mut u64, amount: i64) {
    // SAFETY: the reference is valid and aligned. `core` has no atomic addition for this target.
    #[cfg(target_arch = "bpf")]
    unsafe {
        core::arch::asm!("lock *(u64 *)({0} + 0) += {1}", in(reg) number, in(reg) amount);
    }
    #[cfg(not(target_arch = "bpf"))]
    {
        *number = number.wrapping_add_signed(amount);
    }
}
