//! Keeps the `kernel` thread from making the kernel skip the eBPF programs.
//!
//! `pods_exit` wakes the thread. From Linux 7.0 on, the thread can then preempt the exiting task in that program. If many
//! containers end at once on one CPU, the kernel skips the program for about half of them.

#![allow(unsafe_code, reason = "rustix lacks sched_setscheduler")]

use procfs::KernelVersion;

/// Makes the calling thread wait after a wake-up until its CPU is free, or until the running task has had its time slice. Its
/// share of the CPU stays the same.
pub(super) fn avoid_preempting_programs() {
    if KernelVersion::current().is_ok_and(|version| version.major < 7) {
        return;
    }
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the kernel only reads `parameters`, which outlives the call.
    if unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const parameters) } != 0 {
        tracing::info!(
            error = %std::io::Error::last_os_error(),
            "the kernel may skip eBPF programs more often; allow sched_setscheduler in the seccomp profile"
        );
    }
}
