//! Access rules without eBPF, on kernels with and without SO_PEERPIDFD. `cargo xtask vm` runs this on both
//! kinds.

use crate::harness::{Setup, binary, stderr, succeed};

#[test]
fn rule_about_pods_works_or_the_server_names_the_kernel() {
    const REASON: &str = "before Linux 6.5";
    let user = format!("uid={}", rustix::process::geteuid().as_raw());
    let rules = format!("--allow=serviceaccount=monitoring/agent;{user}");
    let server = Setup::new().argument(&rules).start();
    let output = server.client(&["get", "pods"]);
    for text in
        [stderr(&output), server.log(), succeed(binary().args(["serve", "--check", "--ebpf=off", &rules]))]
    {
        assert_eq!(text.contains(REASON), !output.status.success(), "{text}");
    }
    // What these messages advise.
    let server = Setup::new().argument(&format!("--allow={user};serviceaccount=monitoring/agent")).start();
    succeed(&mut server.client_command(&["get", "pods"]));
}
