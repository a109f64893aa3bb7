//! Parses arbitrary bytes as BTF, the kernel's description of its types. This takes a limited time.
#![no_main]

use libfuzzer_sys::fuzz_target;
use pods_api_sources::kernel::btf::Btf;

fuzz_target!(|data: &[u8]| {
    if let Ok(btf) = Btf::parse(data) {
        let _ = btf.offset("task_struct", "tgid");
        let _ = btf.offset("cgroup", "kn");
        let _ = btf.arguments("cgroup_mkdir");
        let _ = btf.arguments("sched_process_exit");
    }
});
