//! Changes when the kernel runs a thread. Nothing here changes how much CPU time the process gets.

#![allow(unsafe_code, reason = "rustix lacks sched_setattr and sched_setscheduler")]

use std::io;
use std::sync::Once;

use procfs::KernelVersion;

/// The shortest time slice that Linux grants.
const SLICE_NANOS: u64 = 100_000;

/// Asks for a short time slice for the calling thread, which is on the path of a call or of an exit.
///
/// On a saturated CPU, Linux 6.12 and later then run the thread sooner after a wake-up. Older kernels ignore
/// the request. If all threads had the slice, work in the background would compete with these threads, and
/// exits would arrive later.
pub fn ask_for_short_slice() {
    static REFUSED: Once = Once::new();
    if let Err(error) = set_slice() {
        REFUSED.call_once(|| {
            tracing::info!(%error, "calls may wait longer on a saturated node; allow sched_setattr in the seccomp profile");
        });
    }
}

fn set_slice() -> io::Result<()> {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: 0,
        sched_flags: libc::SCHED_FLAG_KEEP_POLICY as u64,
        // The call also sets the nice value, which an operator may have chosen.
        sched_nice: rustix::process::getpriority_process(None)?,
        sched_priority: 0,
        sched_runtime: SLICE_NANOS,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel reads `size` bytes of `attributes`, which outlives the call. It writes there only if
    // `size` is invalid.
    match unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Whether a thread can preempt a task in one of our eBPF programs.
pub fn can_preempt_programs() -> bool {
    KernelVersion::current().is_ok_and(|version| version.major >= 7)
}

/// Keeps the calling thread, which the eBPF programs wake, from making the kernel skip them.
///
/// From Linux 7.0 on, the thread could preempt an exiting task in `pods_exit`. If many containers end at once
/// on one CPU, the kernel would skip the program for about half of them. With `SCHED_BATCH`, the thread waits
/// after a wake-up until the running task sleeps or has had its time slice. The thread must not ask for a
/// short slice, because that shortens the slice of the running task, too.
pub fn avoid_preempting_programs() {
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the kernel only reads `parameters`, which outlives the call.
    if unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const parameters) } != 0 {
        tracing::info!(
            error = %io::Error::last_os_error(),
            "the kernel may skip eBPF programs more often; allow sched_setscheduler in the seccomp profile"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_slice_keeps_the_policy_and_the_nice_value() {
        let scheduling = std::thread::spawn(|| {
            rustix::process::setpriority_process(None, 19).unwrap();
            avoid_preempting_programs();
            let read = || procfs::process::Process::new(rustix::thread::gettid().as_raw_pid()).unwrap();
            let of_thread =
                || read().task_from_tid(read().pid).unwrap().stat().map(|it| (it.policy, it.nice)).unwrap();
            let before = of_thread();
            set_slice().unwrap();
            (before, of_thread(), std::fs::read_to_string("/proc/thread-self/sched").unwrap_or_default())
        });
        let (before, after, text) = scheduling.join().unwrap();
        assert_eq!(before, after);
        let slice = text.lines().find(|line| line.starts_with("se.slice"));
        if KernelVersion::current().unwrap() >= KernelVersion::new(6, 12, 0) {
            assert!(slice.is_none_or(|line| line.ends_with(" 100000")), "{text}");
        }
    }
}
