//! The eBPF programs that `build.rs` has embedded, and their tracepoints.

use super::skips::Repair;

/// An eBPF program.
#[derive(Debug)]
pub(super) struct EbpfProgram {
    /// The name in the object and in the kernel.
    pub(super) name: &'static str,
    /// The raw tracepoint to which the program is attached.
    pub(super) tracepoint: &'static str,
    /// What the server does if the kernel has skipped the program.
    pub(super) repair: Repair,
}

/// The program that checks the peer of a socket. It is loaded, but not attached.
pub(super) const PEER_PROGRAM: &str = "pods_peer";

/// The other programs, in the order in which they are attached. Programs that remove map entries are attached
/// before those that add them, so that no entry remains if its cgroup or process ends in between.
pub(super) const PROGRAMS: [EbpfProgram; 8] = [
    EbpfProgram { name: "pods_rmdir", tracepoint: "cgroup_rmdir", repair: Repair::Scan },
    EbpfProgram { name: "pods_exit", tracepoint: "sched_process_exit", repair: Repair::Sweep },
    EbpfProgram { name: "pods_mkdir", tracepoint: "cgroup_mkdir", repair: Repair::Scan },
    EbpfProgram { name: "pods_populated", tracepoint: "cgroup_notify_populated", repair: Repair::Scan },
    EbpfProgram { name: "pods_attach", tracepoint: "cgroup_attach_task", repair: Repair::Sweep },
    EbpfProgram { name: "pods_fork", tracepoint: "sched_process_fork", repair: Repair::Nothing },
    EbpfProgram { name: "pods_exec", tracepoint: "sched_process_exec", repair: Repair::Nothing },
    EbpfProgram { name: "pods_oom", tracepoint: "mark_victim", repair: Repair::Scan },
];

/// The compiled programs. Empty if the build had no eBPF tool chain.
static OBJECT: &[u8] = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/pods-api-ebpf.o"));

/// Returns the compiled programs, if this build contains them.
pub(super) fn embedded() -> Option<&'static [u8]> {
    if OBJECT.is_empty() { None } else { Some(OBJECT) }
}

/// Whether this build contains the eBPF programs.
pub fn is_built_with_ebpf() -> bool {
    embedded().is_some()
}
