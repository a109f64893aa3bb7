//! The capabilities and the system calls that a server keeps after it has loaded the programs.

use procfs::KernelVersion;
use rustix::thread::CapabilitySet;

use super::can_load;
use crate::cgroups::Cgroups;
use crate::harness::{Setup, pod_manifest, succeed};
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

/// The numbers of the calls differ between the architectures, and the C library chooses its calls by the kernel.
#[test]
fn server_with_its_filter_serves_saves_and_hands_over() {
    let state = tempfile::tempdir().unwrap();
    let manifest = pod_manifest(&serde_json::json!({"name": "web"}));
    let setup = Setup::new().manifest("web.json", &manifest);
    let mut first = setup.argument(&format!("--state-dir={}", state.path().display())).start();
    first.wait_for_report("seccomp ok: the server's own filter");
    assert!(state.path().join("revision").exists(), "{}", first.log());

    let second = first.beside(&[]);
    second.wait_for_log("took over the sockets");
    assert!(succeed(&mut second.client_command(&["get", "pods"])).contains("web"));
    assert!(first.stop().success());
    assert!(!second.log().contains("not permitted"), "{}", second.log());
}
