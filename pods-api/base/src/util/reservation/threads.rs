//! Moves threads into the policy `SCHED_DEADLINE`, and out of it before the kernel would stop them.
//!
//! A thread changes only its own policy, because some kernels lose the reservation of a thread that leaves
//! the policy while it sleeps. It does so in the handler of a signal, so it can leave in the middle of any
//! work. The signal has three senders:
//!
//! - [`ReservedThreads::apply`] sends it after a decision, if the thread has to change.
//! - While the thread has the policy, a timer sends it at each tick of the kernel that finds the thread
//!   running.
//! - A thread can run only between the ticks, for example for a client that calls every 20 ms. So it also
//!   calls [`leave_if_used_up`] before it sleeps.
//!
//! Each atomic value stands alone, so all accesses are relaxed. The kernel orders a signal after the writes
//! of its sender.

#![allow(unsafe_code, reason = "rustix lacks signal handlers, tgkill and timers of CPU time")]

use std::cell::Cell;
use std::ffi::c_int;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI32, AtomicU64};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, getpid};
use rustix::thread::gettid;
use rustix::time::{ClockId, clock_gettime};

use super::allowance::{Decision, PERIOD};
use crate::util::lock;
use crate::util::scheduling::{check, set_deadline_policy, set_normal_policy};

/// The CPU time of a thread between two signals of its timer. The kernel rounds it up to a tick.
const TIMER_INTERVAL: libc::timespec = libc::timespec { tv_sec: 0, tv_nsec: 1_000_000 };

/// How long a thread sleeps in place of a yield.
const YIELD_TIME: Duration = Duration::from_micros(50);

thread_local! {
    /// This thread, if it has joined. The value needs no initialization at run time and no destructor, so a
    /// signal handler can read it.
    static MEMBER: Cell<Option<&'static Member>> = const { Cell::new(None) };
}

/// The threads that run first, and the last decision.
#[derive(Debug, Default)]
pub struct ReservedThreads {
    /// The CPU time of the process at which the threads leave the policy.
    limit_nanos: AtomicU64,
    /// What each thread reserves in a period.
    runtime_nanos: AtomicU64,
    /// Locked by a thread that joins, and by those that decide and report. The signal handler takes no lock.
    members: Mutex<Vec<&'static Member>>,
}

/// What the kernel has refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    Timer(Errno),
    Policy(Errno),
}

/// One thread. Only its own signal handler writes the values.
#[derive(Debug)]
struct Member {
    threads: &'static ReservedThreads,
    id: Pid,
    /// The reservation, or zero while the thread has the normal policy.
    runtime_nanos: AtomicU64,
    /// The kernel's ID of the timer, while the thread has a reservation.
    timer: AtomicI32,
    /// The outcome of the last attempt: an error number of the policy, a negated one of the timer, or zero.
    refusal: AtomicI32,
}

impl ReservedThreads {
    /// Installs the signal handler. The result lives for ever, because the handler refers to it.
    pub(super) fn new() -> io::Result<&'static Self> {
        static HANDLER: OnceLock<signal_hook::SigId> = OnceLock::new();
        if HANDLER.get().is_none() {
            // SAFETY: the handler only uses atomic values, `MEMBER` and system calls. It does not allocate,
            // lock or panic, and the library restores `errno`.
            let handler = unsafe { signal_hook::low_level::register(signal_number(), handle_signal) }?;
            HANDLER.get_or_init(|| handler);
        }
        Ok(Box::leak(Box::default()))
    }

    /// Adds the calling thread. It takes the policy after the next decision.
    pub(super) fn join(&'static self) {
        let member = Box::leak(Box::new(Member {
            threads: self,
            id: gettid(),
            runtime_nanos: AtomicU64::new(0),
            timer: AtomicI32::new(0),
            refusal: AtomicI32::new(0),
        }));
        MEMBER.set(Some(member));
        lock(&self.members).push(member);
    }

    /// The number of threads that have joined.
    pub fn count(&self) -> usize {
        lock(&self.members).len()
    }

    /// Returns why the last attempt has failed, for each thread that the kernel has refused.
    pub fn refusals(&self) -> Vec<Refusal> {
        lock(&self.members).iter().filter_map(|member| member.refusal()).collect()
    }

    /// Makes the threads follow a decision. Wakes only those that have to change.
    pub fn apply(&self, decision: Decision) {
        let (limit, runtime, is_retry_due) = match decision {
            Decision::First(grant) => (nanos(grant.limit), nanos(grant.runtime), grant.is_retry_due),
            Decision::Off | Decision::UsedUp => (0, 0, false),
        };
        self.runtime_nanos.store(runtime, Relaxed);
        self.limit_nanos.store(limit, Relaxed);

        for member in lock(&self.members).iter() {
            let may_try = is_retry_due || member.refusal().is_none();
            if member.runtime_nanos.load(Relaxed) != runtime && may_try {
                member.signal();
            }
        }
    }

    fn is_used_up(&self) -> bool {
        nanos(process_cpu_time()) >= self.limit_nanos.load(Relaxed)
    }
}

impl Member {
    fn has_reservation(&self) -> bool {
        self.runtime_nanos.load(Relaxed) != 0
    }

    fn refusal(&self) -> Option<Refusal> {
        match self.refusal.load(Relaxed) {
            0 => None,
            code @ 1.. => Some(Refusal::Policy(Errno::from_raw_os_error(code))),
            code => Some(Refusal::Timer(Errno::from_raw_os_error(-code))),
        }
    }

    fn signal(&self) {
        // SAFETY: the call takes no pointer, and the signal has a handler. It fails if the thread has ended.
        unsafe {
            libc::syscall(libc::SYS_tgkill, getpid().as_raw_pid(), self.id.as_raw_pid(), signal_number())
        };
    }

    /// Gives the calling thread the policy that it should have now.
    fn update(&self) {
        let wanted = if self.threads.is_used_up() { 0 } else { self.threads.runtime_nanos.load(Relaxed) };
        if wanted == self.runtime_nanos.load(Relaxed) {
            return;
        }

        // After a resize, the thread does both. If it kept a smaller reservation, it could overrun that.
        if self.has_reservation() && !self.leave() {
            return;
        }
        if wanted != 0 {
            let code = match self.enter(wanted) {
                Ok(()) => 0,
                Err(Refusal::Policy(error)) => error.raw_os_error(),
                Err(Refusal::Timer(error)) => -error.raw_os_error(),
            };
            self.refusal.store(code, Relaxed);
        }
    }

    fn enter(&self, runtime_nanos: u64) -> Result<(), Refusal> {
        let timer = start_timer(self.id).map_err(Refusal::Timer)?;
        if let Err(error) = set_deadline_policy(Duration::from_nanos(runtime_nanos), PERIOD) {
            delete_timer(timer);
            return Err(Refusal::Policy(error));
        }
        self.timer.store(timer, Relaxed);
        self.runtime_nanos.store(runtime_nanos, Relaxed);
        Ok(())
    }

    /// Returns whether the thread has left. If not, its timer goes on, so it tries again at the next tick.
    fn leave(&self) -> bool {
        if set_normal_policy().is_err() {
            return false;
        }
        delete_timer(self.timer.load(Relaxed));
        self.runtime_nanos.store(0, Relaxed);
        true
    }
}

/// Gives the calling thread the normal policy if it has a reservation, and the process has reached its limit.
pub fn leave_if_used_up() {
    if let Some(member) = MEMBER.get()
        && member.has_reservation()
        && member.threads.is_used_up()
    {
        // Only the handler changes the policy, so that no change interrupts another.
        member.signal();
    }
}

/// Returns the CPU time of all threads of this process.
pub fn process_cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Returns a real-time signal, because the kernel queues those. It would merge an ordinary signal with a
/// pending one of the timer, and newer kernels drop that when the timer is deleted.
fn signal_number() -> c_int {
    libc::SIGRTMIN()
}

fn handle_signal() {
    if let Some(member) = MEMBER.get() {
        member.update();
    }
}

/// Starts a timer that signals `thread`, which must be the calling one, while it runs. Returns the timer's
/// ID.
///
/// This uses the system calls, because a signal handler may not call the C library's `timer_create`.
fn start_timer(thread: Pid) -> Result<c_int, Errno> {
    // SAFETY: the type has only numbers and raw pointers, for which zero is valid.
    let mut event: libc::sigevent = unsafe { std::mem::zeroed() };
    event.sigev_notify = libc::SIGEV_THREAD_ID;
    event.sigev_signo = signal_number();
    event.sigev_notify_thread_id = thread.as_raw_pid();
    let mut timer: c_int = 0;
    // SAFETY: the kernel reads `event` and writes an `int` to `timer`. Both outlive the call.
    check(unsafe {
        libc::syscall(libc::SYS_timer_create, libc::CLOCK_THREAD_CPUTIME_ID, &raw const event, &raw mut timer)
    })?;

    let times = libc::itimerspec { it_interval: TIMER_INTERVAL, it_value: TIMER_INTERVAL };
    let no_old_times = std::ptr::null_mut::<libc::itimerspec>();
    // SAFETY: the kernel only reads `times`, which outlives the call.
    let started = unsafe { libc::syscall(libc::SYS_timer_settime, timer, 0, &raw const times, no_old_times) };
    check(started).inspect_err(|_| delete_timer(timer))?;
    Ok(timer)
}

fn delete_timer(timer: c_int) {
    // SAFETY: the call takes no pointer, and nothing else uses the timer.
    unsafe { libc::syscall(libc::SYS_timer_delete, timer) };
}

fn nanos(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}

/// Replaces the C library's function for the whole program, and so for `std::thread::yield_now`.
///
/// With `SCHED_DEADLINE`, a yield stops a thread for the rest of its period. But the channels and locks of
/// several libraries yield while they wait for another thread. A short sleep lets that thread run, too. A
/// member also sleeps while it has the normal policy, because a signal could change that just before the
/// system call.
// SAFETY: the signature is that of the C library, and the function does what POSIX requires of it.
#[unsafe(no_mangle)]
extern "C" fn sched_yield() -> c_int {
    if MEMBER.get().is_some() {
        std::thread::sleep(YIELD_TIME);
    } else {
        // SAFETY: the call has no argument.
        unsafe { libc::syscall(libc::SYS_sched_yield) };
    }
    0
}

#[cfg(test)]
mod tests;
