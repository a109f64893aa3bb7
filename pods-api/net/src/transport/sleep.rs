//! How a worker sleeps until its ring has a completion.
//!
//! By default, the kernel counts a thread that sleeps in `io_uring_enter` as waiting for I/O. An idle server
//! would then add up to 100% to the node's iowait and I/O pressure. Both ways to sleep avoid that.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// The variable with which the tests and the bench choose [`RingSleep::Poll`] on a newer kernel.
pub(super) const POLL_VARIABLE: &str = "PODS_API_TEST_RING_POLL";

#[cfg(test)]
thread_local! {
    /// Replaces [`POLL_VARIABLE`] for the reactors that this thread starts, because tests can share a
    /// process.
    pub(super) static TEST_POLLS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// The system call in which a worker sleeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RingSleep {
    /// `io_uring_enter` with IORING_ENTER_NO_IOWAIT, from Linux 6.15 on. The kernel works for the ring only
    /// in this call (IORING_SETUP_DEFER_TASKRUN).
    Enter,
    /// `poll` on the ring. Deferred work does not wake that call on every kernel, so the kernel does its work
    /// whenever the worker returns to user space (IORING_SETUP_COOP_TASKRUN).
    Poll,
}

impl RingSleep {
    /// The way to sleep if the kernel supports both.
    pub(super) fn preferred() -> Self {
        let polls = std::env::var_os(POLL_VARIABLE).is_some();
        #[cfg(test)]
        let polls = polls || TEST_POLLS.get();
        if polls { Self::Poll } else { Self::Enter }
    }
}

/// Sleeps until the ring has a completion, a signal arrives, or the time is up.
pub(super) fn poll_ring(ring: BorrowedFd<'_>, timeout: Option<Duration>) -> Result<(), Errno> {
    let timeout = timeout.and_then(|time| Timespec::try_from(time).ok());
    match poll(&mut [PollFd::from_borrowed_fd(ring, PollFlags::IN)], timeout.as_ref()) {
        Ok(_) | Err(Errno::INTR) => Ok(()),
        Err(cause) => Err(cause),
    }
}
