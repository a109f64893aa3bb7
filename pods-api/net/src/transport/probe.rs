//! Creates a ring if the system allows it. Otherwise explains why not, and what to change.
//!
//! A seccomp filter does not see the operations of a ring, which could open files and sockets. So the kernel
//! restricts each ring to the operations of the driver, before the ring is enabled. That cannot be undone.

use std::{fs, io};

use io_uring::register::{Probe, Restriction};
use io_uring::{IoUring, opcode};
use rustix::io::Errno;

use super::sleep::RingSleep;

/// The oldest kernel with everything that the io_uring driver needs: single-issuer rings were the last to
/// come.
const MINIMUM_KERNEL: &str = "6.0";

/// The size of the submission queue. The worker submits after every
/// [`SENDS_PER_SUBMISSION`](super::serve::SENDS_PER_SUBMISSION) sends, or earlier.
const SUBMISSIONS: u32 = 256;

/// The completions that one connection can have at a time: one each of its receive, its send, the poll for
/// its end, and the cancellation of these.
const COMPLETIONS_PER_CONNECTION: usize = 4;

/// The kernel's limit for the completion queue.
const MAX_COMPLETIONS: usize = 1 << 16;

/// The operations that the driver submits. It sets no flag on any of them.
const OPERATIONS: [(u8, &str); 5] = [
    (opcode::Recv::CODE, "IORING_OP_RECV"),
    (opcode::Send::CODE, "IORING_OP_SEND"),
    (opcode::SendMsg::CODE, "IORING_OP_SENDMSG"),
    (opcode::PollAdd::CODE, "IORING_OP_POLL_ADD"),
    (opcode::AsyncCancel::CODE, "IORING_OP_ASYNC_CANCEL"),
];

// From include/uapi/linux/io_uring.h. The crate io-uring does not export them.
const IORING_REGISTER_PROBE: u8 = 8;
const IORING_REGISTER_ENABLE_RINGS: u8 = 12;
const IORING_REGISTER_SYNC_CANCEL: u8 = 24;

/// The opcodes with which a worker calls `io_uring_register`.
pub const REGISTER_OPCODES: [u8; 3] =
    [IORING_REGISTER_ENABLE_RINGS, IORING_REGISTER_PROBE, IORING_REGISTER_SYNC_CANCEL];

/// Why io_uring cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RingError {
    /// A sysctl does not allow it.
    #[error(
        "kernel.io_uring_disabled is {level}: set it to 0{}",
        if *.level == 1 { ", or put the server into the group kernel.io_uring_group" } else { "" }
    )]
    Sysctl {
        /// The value of the sysctl.
        level: u8,
    },
    /// A seccomp filter does not allow it.
    #[error(
        "a seccomp filter refuses {call}: allow io_uring_setup, io_uring_enter and io_uring_register in the \
         container's seccomp profile; with the chart, set ioUring.enabled=true, or seccomp.unconfined=true if the \
         kubelet gives each pod the runtime's profile"
    )]
    Seccomp {
        /// The rejected system call.
        call: &'static str,
    },
    /// Something else does not allow it.
    #[error("{call} is not permitted: look for a rule of a security module (SELinux class io_uring)")]
    Forbidden {
        /// The rejected system call.
        call: &'static str,
    },
    /// The kernel was built without it.
    #[error("this kernel has no io_uring: it was built without CONFIG_IO_URING")]
    Missing,
    /// The kernel lacks a feature.
    #[error("this kernel lacks {feature}: io_uring is used from Linux {MINIMUM_KERNEL} on")]
    TooOld {
        /// The missing feature.
        feature: &'static str,
    },
    /// There is not enough memory for the ring.
    #[error(
        "no memory for {call}: raise the container's memory limit or RLIMIT_MEMLOCK, or grant CAP_SETUID"
    )]
    NoMemory {
        /// The system call that failed.
        call: &'static str,
    },
    /// Another error.
    #[error("{call} failed")]
    Failed {
        /// The system call that failed.
        call: &'static str,
        /// Its error.
        #[source]
        cause: Errno,
    },
}

impl RingError {
    /// Finds the reason for the error of a system call.
    pub(super) fn explain(call: &'static str, cause: Errno) -> Self {
        match cause {
            Errno::PERM | Errno::ACCESS => match sysctl() {
                Some(level @ 1..) if call == "io_uring_setup" => Self::Sysctl { level },
                _ if has_seccomp_filter() => Self::Seccomp { call },
                _ => Self::Forbidden { call },
            },
            Errno::NOSYS if has_seccomp_filter() => Self::Seccomp { call },
            Errno::NOSYS => Self::Missing,
            Errno::INVAL if call == "io_uring_setup" => Self::TooOld { feature: "single-issuer rings" },
            Errno::NOMEM => Self::NoMemory { call },
            cause => Self::Failed { call, cause },
        }
    }
}

/// A restricted ring that belongs to no thread yet.
pub(super) struct DisabledRing {
    ring: IoUring,
    sleep: RingSleep,
}

impl DisabledRing {
    /// Creates a ring for so many connections. It sleeps with [`RingSleep::Enter`] if that is preferred and
    /// the kernel supports it, and otherwise with [`RingSleep::Poll`].
    pub(super) fn new(connections: usize, preferred: RingSleep) -> Result<Self, RingError> {
        let disabled = Self::unrestricted(connections, preferred)?;

        let operations = OPERATIONS.map(|(code, _)| Restriction::sqe_op(code));
        let registrations = REGISTER_OPCODES.map(Restriction::register_op);
        let mut allowed: Vec<_> = operations.into_iter().chain(registrations).collect();
        let restricted = disabled.ring.submitter().register_restrictions(&mut allowed);
        restricted.map_err(|error| RingError::explain("io_uring_register", errno(&error)))?;
        Ok(disabled)
    }

    fn unrestricted(connections: usize, preferred: RingSleep) -> Result<Self, RingError> {
        let mut builder = IoUring::builder();
        builder.setup_r_disabled().setup_submit_all().setup_cqsize(completion_entries(connections));
        builder.setup_single_issuer().setup_taskrun_flag();

        // Only a ring can report the features of the kernel.
        if preferred == RingSleep::Enter
            && let Ok(ring) = builder.clone().setup_defer_taskrun().build(SUBMISSIONS)
            && ring.params().is_feature_no_iowait()
        {
            return Ok(Self { ring, sleep: RingSleep::Enter });
        }
        match builder.setup_coop_taskrun().build(SUBMISSIONS) {
            Ok(ring) => Ok(Self { ring, sleep: RingSleep::Poll }),
            Err(error) => Err(RingError::explain("io_uring_setup", errno(&error))),
        }
    }

    /// Makes the calling thread the only one that can use the ring. Also returns how it must sleep.
    pub(super) fn enable(self) -> Result<(IoUring, RingSleep), RingError> {
        let enabled = self.ring.submitter().register_enable_rings();
        enabled.map_err(|error| RingError::explain("io_uring_register", errno(&error)))?;
        check_operations(&self.ring)?;
        Ok((self.ring, self.sleep))
    }
}

/// The size of the completion queue for so many connections.
fn completion_entries(connections: usize) -> u32 {
    let wanted = (COMPLETIONS_PER_CONNECTION * connections + 64).next_power_of_two();
    // The kernel requires at least as many completions as submissions.
    (wanted.min(MAX_COMPLETIONS) as u32).max(SUBMISSIONS)
}

/// Checks that the kernel supports every operation that the driver uses.
fn check_operations(ring: &IoUring) -> Result<(), RingError> {
    let mut probe = Probe::new();
    ring.submitter()
        .register_probe(&mut probe)
        .map_err(|error| RingError::explain("io_uring_register", errno(&error)))?;
    match OPERATIONS.into_iter().find(|(code, _)| !probe.is_supported(*code)) {
        Some((_, feature)) => Err(RingError::TooOld { feature }),
        None => Ok(()),
    }
}

pub(super) fn errno(error: &io::Error) -> Errno {
    Errno::from_io_error(error).unwrap_or(Errno::IO)
}

/// Reads the sysctl that can disable io_uring.
fn sysctl() -> Option<u8> {
    fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok()?.trim().parse().ok()
}

/// Whether a seccomp filter is active on this thread.
pub fn has_seccomp_filter() -> bool {
    fs::read_to_string("/proc/thread-self/status").is_ok_and(|status| {
        status.lines().any(|line| line.strip_prefix("Seccomp:").map(str::trim) == Some("2"))
    })
}

#[cfg(test)]
mod tests {
    use pods_api_testnode::{Need, can_run};

    use super::*;

    /// Submits an operation that the driver does not use, and registers something that it does not register.
    #[allow(unsafe_code, reason = "hands an operation to the kernel")]
    fn try_other_work(ring: DisabledRing) -> (i32, Result<(), Errno>) {
        let (mut ring, _) = ring.enable().unwrap();
        // SAFETY: the operation refers to no memory.
        unsafe { ring.submission().push(&opcode::Nop::new().build()) }.unwrap();
        ring.submit_and_wait(1).unwrap();
        let submitted = ring.completion().next().unwrap().result();
        let registered = ring.submitter().register_personality();
        (submitted, registered.map(drop).map_err(|error| errno(&error)))
    }

    #[test]
    fn ring_refuses_what_the_driver_does_not_use() {
        if !can_run(&[Need::IoUring]) {
            return;
        }
        for sleep in [RingSleep::Enter, RingSleep::Poll] {
            assert_eq!(try_other_work(DisabledRing::unrestricted(1, sleep).unwrap()), (0, Ok(())));
            assert_eq!(
                try_other_work(DisabledRing::new(1, sleep).unwrap()),
                (-libc::EACCES, Err(Errno::ACCESS))
            );
        }
    }

    #[test]
    fn restricted_ring_can_cancel_its_operations() {
        if !can_run(&[Need::IoUring]) {
            return;
        }
        let (ring, _) = DisabledRing::new(1, RingSleep::Poll).unwrap().enable().unwrap();
        ring.submitter().register_sync_cancel(None, io_uring::types::CancelBuilder::any()).unwrap();
    }

    #[test]
    fn messages_explain_what_to_change() {
        let cases = [
            (RingError::Sysctl { level: 2 }, "kernel.io_uring_disabled is 2: set it to 0"),
            (RingError::Sysctl { level: 1 }, "kernel.io_uring_group"),
            (RingError::Seccomp { call: "io_uring_setup" }, "seccomp.unconfined"),
            (RingError::TooOld { feature: "x" }, "6.0"),
            (RingError::NoMemory { call: "io_uring_setup" }, "memory limit"),
        ];
        for (error, part) in cases {
            assert!(error.to_string().contains(part), "{error}");
        }
    }

    #[test]
    fn unexpected_error_is_the_cause() {
        let error = RingError::explain("io_uring_enter", Errno::BADFD);
        assert_eq!(error.to_string(), "io_uring_enter failed");
        assert!(std::error::Error::source(&error).is_some());
    }
}
