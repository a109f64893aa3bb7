//! With `--seccomp`, confines the server to the system calls that it needs after its start.
//!
//! The default profile of a container runtime refuses io_uring, because a ring can do what a filter forbids.
//! A process can be more exact, because it knows when its start has ended. By then, the server has created
//! and restricted its rings, so its own filter allows their use, but no new ring.
//!
//! The main thread installs the filter while it is the only one. Later threads inherit it, and so does a
//! credential plugin.

#![allow(unsafe_code, reason = "seccompiler cannot install a filter with flags")]

mod calls;

use std::collections::BTreeMap;
use std::{env, io};

use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_net::transport::REGISTER_OPCODES;
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};
use tracing::{info, warn};

use super::status_view::check;

/// The flags of `clone` that create namespaces.
const NEW_NAMESPACES: libc::c_int = libc::CLONE_NEWCGROUP
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWNS
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWUTS;

/// The C library asks for the node's addresses with netlink, to sort the answers of DNS.
const SOCKET_FAMILIES: [libc::c_int; 4] = [libc::AF_UNIX, libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK];

/// The seccomp filters that apply to the server.
#[derive(Debug)]
pub(super) struct Filters {
    own: OwnFilter,
    /// Whether the process had a filter at its start, as from a container runtime or from systemd.
    has_inherited: bool,
}

#[derive(Debug)]
enum OwnFilter {
    Off,
    Installed,
    Failed(SeccompError),
}

/// Why the server's own filter cannot be installed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SeccompError {
    #[error("it cannot be compiled: {0}")]
    Compile(#[from] BackendError),
    #[error("seccomp(2) fails: {0}")]
    Install(io::Error),
}

impl Filters {
    /// Installs the server's own filter if that `is_wanted`. Fails only if the server then has no filter at
    /// all. The calling thread must have `no_new_privs`.
    pub(super) fn install(is_wanted: bool) -> Result<Self, SeccompError> {
        let has_inherited = pods_api_net::transport::has_seccomp_filter();
        if !is_wanted {
            return Ok(Self { own: OwnFilter::Off, has_inherited });
        }
        let own = match confine() {
            Ok(()) => {
                info!("installed the seccomp filter");
                OwnFilter::Installed
            }
            Err(error) if has_inherited => {
                warn!(%error, "only the inherited seccomp filter applies; allow the call seccomp in its profile");
                OwnFilter::Failed(error)
            }
            Err(error) => return Err(error),
        };
        Ok(Self { own, has_inherited })
    }

    /// Returns the line of `doctor`. It is always `ok`, because clients lose nothing.
    pub(super) fn check(&self) -> ReadinessCheck {
        const INHERITED: &str = "the filter of the container runtime or of systemd";
        let detail = match (&self.own, self.has_inherited) {
            (OwnFilter::Installed, false) => "the server's own filter".to_owned(),
            (OwnFilter::Installed, true) => format!("the server's own filter, and {INHERITED}"),
            (OwnFilter::Failed(error), _) => {
                format!("{INHERITED}; the server has none of its own, because {error}")
            }
            (OwnFilter::Off, true) => INHERITED.to_owned(),
            (OwnFilter::Off, false) => "no filter; --seccomp installs the server's own".to_owned(),
        };
        check("seccomp", CheckState::Ok, detail)
    }
}

/// Confines the calling thread, and all that it will start.
fn confine() -> Result<(), SeccompError> {
    let architecture = env::consts::ARCH.try_into()?;

    // A filter cannot read the flags of `clone3`. After ENOSYS, the C library calls `clone`. It does so for
    // each thread, so this refusal has a filter of its own, which the kernel does not log.
    let clone3 = [(libc::SYS_clone3, Vec::new())].into();
    let missing = SeccompAction::Errno(libc::ENOSYS as u32);
    let hide_clone3 = SeccompFilter::new(clone3, SeccompAction::Allow, missing, architecture)?;
    load(&hide_clone3.try_into()?, 0)?;

    let refused = SeccompAction::Errno(libc::EPERM as u32);
    let allowed = SeccompFilter::new(allowed_calls()?, refused, SeccompAction::Allow, architecture)?;
    load(&allowed.try_into()?, libc::SECCOMP_FILTER_FLAG_LOG)
}

/// Returns each allowed call. If it has rules, one of them must match its arguments.
fn allowed_calls() -> Result<BTreeMap<i64, Vec<SeccompRule>>, BackendError> {
    let rule = |argument, comparison, value| {
        SeccompRule::new(vec![SeccompCondition::new(argument, SeccompCmpArgLen::Dword, comparison, value)?])
    };
    let without_namespaces = rule(0, SeccompCmpOp::MaskedEq(NEW_NAMESPACES as u64), 0)?;
    let families = SOCKET_FAMILIES.map(|family| rule(0, SeccompCmpOp::Eq, family as u64));
    let opcodes = REGISTER_OPCODES.map(|opcode| rule(1, SeccompCmpOp::Eq, opcode.into()));

    let mut allowed: BTreeMap<_, _> = calls::with_any_arguments().map(|call| (call, Vec::new())).collect();
    allowed.insert(libc::SYS_clone, vec![without_namespaces]);
    allowed.insert(libc::SYS_socket, families.into_iter().collect::<Result<_, _>>()?);
    allowed.insert(libc::SYS_io_uring_register, opcodes.into_iter().collect::<Result<_, _>>()?);
    // The other filter refuses it.
    allowed.insert(libc::SYS_clone3, Vec::new());
    Ok(allowed)
}

fn load(program: &BpfProgram, flags: libc::c_ulong) -> Result<(), SeccompError> {
    // Before Linux 5.16, a filter would otherwise turn on costly mitigations for sandboxes of untrusted code.
    let flags = flags | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_ptr().cast_mut().cast() };
    // SAFETY: seccompiler's instructions have the layout of the kernel's, and it compiles at most 4,096 of
    // them. The kernel only reads `program` and these, which outlive the call.
    match unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
    } {
        0 => Ok(()),
        _ => Err(SeccompError::Install(io::Error::last_os_error())),
    }
}

#[cfg(test)]
mod tests;
