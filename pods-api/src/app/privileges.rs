//! Uses and then drops the capabilities that the server needs only for its start.
//!
//! Each thread has its own capabilities, and cannot change those of others. So the main thread drops them
//! while it is the only one. Later threads inherit the rest, and cannot get more.
//!
//! `CAP_DAC_OVERRIDE` is dropped even if the runtime's socket needs it, because it allows writing every file
//! of the node. Connecting first would help only until the runtime restarts.

use rustix::io::Errno;
use rustix::process::{Gid, Uid, getegid, getgroups, getuid};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, capability_is_in_bounding_set, clear_ambient_capability_set,
    remove_capability_from_bounding_set, set_capabilities, set_no_new_privs, set_thread_res_uid,
};

/// The number of possible capabilities. Each kernel knows only some of them.
const MAX_CAPABILITIES: u32 = 64;

/// A user ID that no process has, because its processes could send signals to the server while that uses the
/// ID. Neither Kubernetes nor systemd assigns it, and the next two stand for "nobody" and "unchanged".
const UNUSED_USER: u32 = u32::MAX - 2;

/// The work for which the running server needs capabilities.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PrivilegedWork {
    /// Set the group of the socket, if the server has to bind it again.
    pub socket_group: bool,
    /// Write the maps of the eBPF programs. From Linux 5.19 on, this needs no capability.
    pub ebpf: bool,
}

/// Why the capabilities cannot be dropped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrivilegesError {
    /// There are other threads, which would keep their capabilities.
    #[error("{0} threads run already, of which all but one would keep their capabilities")]
    Threads(usize),
    #[error("{call} failed")]
    SystemCall { call: &'static str, source: std::io::Error },
}

impl PrivilegedWork {
    /// Returns the necessary capabilities.
    ///
    /// SYS_PTRACE is for `/proc/PID/exe` of other users' processes. DAC_READ_SEARCH is not kept, because it
    /// allows reading every file of the machine. So the server cannot read a manifest that only another user
    /// may read.
    fn capabilities(self) -> CapabilitySet {
        let mut needed = CapabilitySet::SYS_PTRACE;
        needed.set(CapabilitySet::CHOWN, self.socket_group);
        needed.set(CapabilitySet::BPF, self.ebpf);
        needed
    }
}

/// Calls `create` with another real user ID, if this thread has `CAP_SETUID`. Its permissions stay the same.
///
/// The kernel limits pipe pages and locked memory for each real user ID. A container runtime holds four pipes
/// for each container as root, so from about 250 containers on, root gets no large pipe. The perf buffers of
/// other agents use up the locked memory that a ring needs.
pub(crate) fn with_own_user_limits<T>(create: impl FnOnce() -> T) -> Result<T, PrivilegesError> {
    let own = getuid();
    let may_change = capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SETUID));
    if !may_change {
        return Ok(create());
    }
    let changed = set_thread_res_uid(Uid::from_raw(UNUSED_USER), None, None);
    // It fails in a user namespace that does not map the ID. The limits of the own user may still be enough.
    if changed.is_err() {
        return Ok(create());
    }

    let created = create();
    set_thread_res_uid(own, None, None).map_err(failed("setresuid"))?;
    Ok(created)
}

/// Drops all capabilities except those for `work`, from this thread and all that it will start. Also prevents
/// the process from getting new ones when it executes a program. If a capability for `work` is missing, the
/// server runs without it. Returns the names of the kept capabilities.
pub(crate) fn drop_all_except(work: PrivilegedWork) -> Result<String, PrivilegesError> {
    let threads = std::fs::read_dir("/proc/self/task")
        .map_err(|source| PrivilegesError::SystemCall { call: "reading /proc/self/task", source })?
        .count();
    if threads != 1 {
        return Err(PrivilegesError::Threads(threads));
    }

    let had = capabilities(None).map_err(failed("capget"))?;
    let kept = had.permitted & work.capabilities();
    limit_bounding_set(kept).map_err(failed("PR_CAPBSET_DROP"))?;
    // EINVAL: the kernel has no ambient capabilities.
    match clear_ambient_capability_set() {
        Ok(()) | Err(Errno::INVAL) => {}
        Err(cause) => return Err(failed("PR_CAP_AMBIENT")(cause)),
    }
    let sets = CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() };
    set_capabilities(None, sets).map_err(failed("capset"))?;
    set_no_new_privs(true).map_err(failed("PR_SET_NO_NEW_PRIVS"))?;
    Ok(names(kept))
}

/// Removes all other capabilities from the bounding set. Without SETPCAP this is not allowed, and
/// `no_new_privs` has to be enough.
fn limit_bounding_set(kept: CapabilitySet) -> Result<(), Errno> {
    for number in 0..MAX_CAPABILITIES {
        let capability = CapabilitySet::from_bits_retain(1 << number);
        let is_in_set = match capability_is_in_bounding_set(capability) {
            Ok(is_in_set) => is_in_set,
            // The kernel knows no capabilities from this number on.
            Err(Errno::INVAL) => return Ok(()),
            Err(cause) => return Err(cause),
        };
        if !is_in_set || kept.contains(capability) {
            continue;
        }
        match remove_capability_from_bounding_set(capability) {
            Ok(()) => {}
            Err(Errno::PERM) => return Ok(()),
            Err(cause) => return Err(cause),
        }
    }
    Ok(())
}

/// Returns a function for `map_err` that names the system call.
fn failed(call: &'static str) -> impl Fn(Errno) -> PrivilegesError {
    move |cause| PrivilegesError::SystemCall { call, source: cause.into() }
}

/// Formats capabilities for the log.
fn names(capabilities: CapabilitySet) -> String {
    let names: Vec<_> = capabilities.iter_names().map(|(name, _)| format!("CAP_{name}")).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(",") }
}

/// Whether this thread may give its files to `group`.
pub(crate) fn may_set_group(group: Gid) -> bool {
    capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::CHOWN))
        || getegid() == group
        || getgroups().is_ok_and(|groups| groups.contains(&group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_necessary_capabilities_are_kept() {
        let text = |work: PrivilegedWork| names(work.capabilities());
        assert_eq!(text(PrivilegedWork::default()), "CAP_SYS_PTRACE");
        assert_eq!(
            text(PrivilegedWork { socket_group: true, ebpf: true }),
            "CAP_CHOWN,CAP_SYS_PTRACE,CAP_BPF"
        );
        assert_eq!(names(CapabilitySet::empty()), "none");
    }

    #[test]
    fn process_with_several_threads_keeps_its_capabilities() {
        let before = capabilities(None).unwrap();
        let (release, wait) = std::sync::mpsc::channel::<()>();
        let other = std::thread::spawn(move || {
            let _ = wait.recv();
        });
        assert!(matches!(drop_all_except(PrivilegedWork::default()), Err(PrivilegesError::Threads(2..))));
        assert_eq!(capabilities(None).unwrap(), before);
        drop(release);
        other.join().unwrap();
    }
}
