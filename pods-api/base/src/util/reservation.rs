//! Lets the threads of calls and exits run before other pods, while the server uses less than its CPU
//! request.
//!
//! On a saturated node, the scheduler gives a pod its request, but often milliseconds after a thread was
//! woken. A thread with the policy `SCHED_DEADLINE` runs at once. That policy has a *reservation*: a runtime
//! in each period. The kernel stops a thread that overruns it, even on an idle node. So the reservations are
//! much larger than the request, and the server keeps to its request by itself:
//!
//! - Once in each period, [`Allowance`] decides how much more CPU time the whole process may use.
//! - [`ReservedThreads`] lets each thread take the policy, and leave it when the process has used that time.
//!
//! Without `--cpu-request-file`, no thread joins, and the functions here do nothing.

mod allowance;
mod threads;

use std::io;
use std::sync::OnceLock;

pub use allowance::{Allowance, Decision, Millicores, PERIOD, Reading};
pub use threads::{Refusal, ReservedThreads, leave_if_used_up, process_cpu_time};

/// The threads of this process. They start in four modules, which need not know the configuration.
static THREADS: OnceLock<&ReservedThreads> = OnceLock::new();

/// Makes [`join`] take effect. Call this before those threads start.
pub fn enable() -> io::Result<&'static ReservedThreads> {
    let threads = ReservedThreads::new()?;
    Ok(THREADS.get_or_init(|| threads))
}

/// Adds the calling thread to those that run first. It must call [`leave_if_used_up`] before it sleeps.
pub fn join() {
    if let Some(threads) = THREADS.get() {
        threads.join();
    }
}
