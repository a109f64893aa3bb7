//! The capabilities that a server keeps after it has loaded the programs.

use procfs::KernelVersion;
use rustix::thread::CapabilitySet;

use super::can_load;
use crate::cgroups::Cgroups;
use crate::harness::Setup;
use crate::support::capabilities::assert_keeps_only;

#[test]
fn server_drops_perfmon_and_keeps_bpf_only_on_old_kernels() {
    if !can_load() {
        return;
    }
    let cgroups = Cgroups::new();
    // It pins its map in a file system of its own.
    let wrapper = ["unshare", "-m", "sh", "-c", "mount -t bpf bpf /sys/fs/bpf && exec \"$@\"", "sh"];
    let server = Setup::new().within(&wrapper).arguments(&["--ebpf=require", &cgroups.argument()]).start();
    server.wait_for_report("ebpf ok: attached");
    let mut kept = CapabilitySet::SYS_PTRACE;
    kept.set(CapabilitySet::BPF, KernelVersion::current().unwrap() < KernelVersion::new(5, 19, 0));
    assert_keeps_only(&server, kept);
}
