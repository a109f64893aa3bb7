//! Computes the values of the read-only globals of the eBPF programs from the BTF of the running kernel: the
//! offsets of fields, and which arguments some tracepoints have.
//!
//! Also checks the type of each argument that the programs use. If the arguments of a tracepoint have
//! changed, the server reports this instead of reading wrong data.

use super::btf::{Argument, Btf};
use super::unavailable::EbpfUnavailable;

/// The BTF of the running kernel.
pub(super) const BTF_PATH: &str = "/sys/kernel/btf/vmlinux";

/// Names and values of the globals, which `pods-api-ebpf/src/kernel.rs` declares.
pub(super) type Globals = Vec<(&'static str, u32)>;

/// The globals for offsets. Each has the offset of a field in a structure.
const FIELDS: [(&str, &str, &str); 32] = [
    ("CGROUP_KN", "cgroup", "kn"),
    ("CGROUP_ROOT", "cgroup", "root"),
    ("CGROUP_LEVEL", "cgroup", "level"),
    ("CSS_PARENT", "cgroup_subsys_state", "parent"),
    ("ROOT_HIERARCHY", "cgroup_root", "hierarchy_id"),
    ("KN_ID", "kernfs_node", "id"),
    ("KN_NAME", "kernfs_node", "name"),
    ("TASK_PID", "task_struct", "pid"),
    ("TASK_TGID", "task_struct", "tgid"),
    ("TASK_LEADER", "task_struct", "group_leader"),
    ("TASK_EXIT_CODE", "task_struct", "exit_code"),
    ("TASK_FILES", "task_struct", "files"),
    ("TASK_PID_LINKS", "task_struct", "pid_links"),
    ("TASK_SIGNAL", "task_struct", "signal"),
    ("TASK_CGROUPS", "task_struct", "cgroups"),
    ("CSS_DFL_CGRP", "css_set", "dfl_cgrp"),
    ("SIGNAL_LIVE", "signal_struct", "live"),
    ("SIGNAL_FLAGS", "signal_struct", "flags"),
    ("SIGNAL_EXIT_CODE", "signal_struct", "group_exit_code"),
    ("FILES_TABLE", "files_struct", "fdt"),
    ("TABLE_LENGTH", "fdtable", "max_fds"),
    ("TABLE_FILES", "fdtable", "fd"),
    ("FILE_PRIVATE", "file", "private_data"),
    ("SOCKET_SOCK", "socket", "sk"),
    ("SOCK_PEER_PID", "sock", "sk_peer_pid"),
    ("PID_TASKS", "pid", "tasks"),
    ("TASK_THREAD_PID", "task_struct", "thread_pid"),
    ("PID_LEVEL", "pid", "level"),
    ("PID_NUMBERS", "pid", "numbers"),
    ("UPID_NUMBER", "upid", "nr"),
    ("UPID_NAMESPACE", "upid", "ns"),
    ("NAMESPACE_REBOOT", "pid_namespace", "reboot"),
];

const CGROUP: Argument<'_> = Argument::Structure("cgroup");
const TASK: Argument<'_> = Argument::Structure("task_struct");

/// The expected types of the first arguments of each tracepoint. If they differ, the programs are not loaded.
const TRACEPOINTS: [(&str, &[Argument<'_>]); 7] = [
    ("cgroup_mkdir", &[CGROUP, Argument::Pointer]),
    ("cgroup_rmdir", &[CGROUP]),
    ("cgroup_notify_populated", &[CGROUP, Argument::Pointer, Argument::Value]),
    ("cgroup_attach_task", &[CGROUP, Argument::Pointer, TASK]),
    ("sched_process_fork", &[TASK, TASK]),
    ("sched_process_exec", &[TASK]),
    ("sched_process_exit", &[TASK]),
];

/// Computes the globals for the running kernel.
pub(super) fn of_running_kernel() -> Result<Globals, EbpfUnavailable> {
    let bytes = std::fs::read(BTF_PATH).map_err(|source| match source.kind() {
        std::io::ErrorKind::NotFound => EbpfUnavailable::NoBtf,
        _ => EbpfUnavailable::UnreadableBtf(source),
    })?;
    from_btf(&bytes)
}

/// Computes the values of the eBPF programs' global variables from the kernel's BTF: the offsets of the
/// fields that the programs read, and which arguments two tracepoints have. Fails if the programs cannot run
/// on this kernel.
fn from_btf(bytes: &[u8]) -> Result<Globals, EbpfUnavailable> {
    let btf = Btf::parse(bytes)?;
    let mut globals = Globals::new();
    for (name, structure, field) in FIELDS {
        globals.push((name, btf.offset(structure, field)?));
    }
    let namespace_inode = btf.offset("pid_namespace", "ns")? + btf.offset("ns_common", "inum")?;
    globals.push(("NAMESPACE_INODE", namespace_inode));

    // Reject a kernel whose structures or tracepoints differ from what the programs expect.
    if btf.offset("cgroup", "self")? != 0 {
        return Err(EbpfUnavailable::Other("this kernel's cgroups have an unknown layout".to_owned()));
    }
    for (tracepoint, expected) in TRACEPOINTS {
        if !btf.arguments(tracepoint)?.starts_with(expected) {
            return Err(EbpfUnavailable::Tracepoint(tracepoint));
        }
    }

    // The arguments of two tracepoints depend on the kernel's version.
    let exit = btf.arguments("sched_process_exit")?;
    let exit_has_group_dead = exit.get(1) == Some(&Argument::Value);
    globals.push(("EXIT_HAS_GROUP_DEAD", u32::from(exit_has_group_dead)));
    let victim = btf.arguments("mark_victim")?;
    let victim_is_task = match victim.first() {
        Some(&TASK) => 1,
        Some(Argument::Value) => 0,
        _ => return Err(EbpfUnavailable::Tracepoint("mark_victim")),
    };
    globals.push(("VICTIM_IS_TASK", victim_is_task));
    Ok(globals)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_global_is_found_in_the_running_kernel() {
        if !std::path::Path::new(BTF_PATH).exists() {
            return pods_api_testnode::cannot_run("the kernel has no BTF to read");
        }
        let globals = of_running_kernel().unwrap();
        assert_eq!(globals.len(), FIELDS.len() + 3);
        let tgid = globals.iter().find(|(name, _)| *name == "TASK_TGID").unwrap();
        assert!((1..65_536).contains(&tgid.1), "{tgid:?}");
    }

    #[test]
    fn bytes_that_are_not_btf_are_rejected() {
        assert!(matches!(from_btf(b"ELF"), Err(EbpfUnavailable::UnknownBtf(_))));
    }
}
