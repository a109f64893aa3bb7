//! The server keeps its fast paths after other processes of root have used up the limits that they share.

use std::io::PipeWriter;

use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use super::can_load;
use super::pages::kernel_takes_pages;
use crate::harness::Setup;

const PIPE_BYTES: usize = 1 << 20;
/// The argument of `setpriv` for the capabilities of the chart, without `CAP_SETUID`.
pub(super) const CAPABILITIES: &str = "--bounding-set=-all,+sys_ptrace,+bpf,+perfmon,+chown";

/// Opens pipes until root has no pages left for more, as the containers of a dense node do.
pub(crate) fn use_up_pipes() -> Vec<PipeWriter> {
    let pages: usize =
        std::fs::read_to_string("/proc/sys/fs/pipe-user-pages-soft").unwrap().trim().parse().unwrap();
    let open = |_| {
        let (_, writer) = std::io::pipe().unwrap();
        rustix::pipe::fcntl_setpipe_size(&writer, PIPE_BYTES).unwrap();
        writer
    };
    (0..=pages * rustix::param::page_size() / PIPE_BYTES).map(open).collect()
}

#[test]
fn lists_and_rings_need_neither_the_pipes_nor_the_locked_memory_of_root() {
    if !can_load() || !kernel_takes_pages() {
        return;
    }
    // A ring of 1 MiB counts as locked memory if its thread lacks this capability.
    let lock_memory = || {
        let mut sets = capabilities(None).unwrap();
        sets.effective.remove(CapabilitySet::IPC_LOCK);
        set_capabilities(None, sets).unwrap();
        io_uring::IoUring::<io_uring::squeue::Entry>::builder().setup_cqsize(1 << 16).build(1).unwrap()
    };
    let _used = (use_up_pipes(), std::thread::spawn(lock_memory).join().unwrap());
    let start = |more: &str| {
        Setup::new()
            .within(&["prlimit", "--memlock=1048576", "setpriv", &format!("{CAPABILITIES}{more}")])
            .start()
    };
    let server = start(",+setuid");
    for text in ["transport ok: io_uring;", "zero-copy lists"] {
        server.wait_for_report(text);
    }
    let status = procfs::process::Process::new(server.pid().cast_signed()).unwrap().status().unwrap();
    assert_eq!((status.ruid, status.euid, status.suid), (0, 0, 0));

    // An operator can leave the capability out.
    let server = start("");
    for text in ["transport ok", "lists are copied", "grant CAP_SETUID, or raise the sysctl"] {
        server.wait_for_report(text);
    }
}
