//! Compares the server's seccomp filter with the default profile of containerd, as the runtime has applied it.

use std::collections::BTreeSet;

use pods_api_testnode::TestNode;
use serde_json::Value;

use crate::harness::succeed;
use crate::support::documents::read;

/// The node must run the server with the profile `RuntimeDefault`.
pub(super) fn expect_no_more_than_the_default(node: &TestNode) {
    let source = read("pods-api/src/app/seccomp/calls.rs");
    let ours: BTreeSet<_> =
        source.split([' ', ',', '\n']).filter_map(|word| word.strip_prefix("SYS_")).collect();
    assert!(ours.contains("read"), "{ours:?}");

    let default = allowed_calls(node);
    let is_intended = |name: &str| ["io_uring_enter", "vmsplice"].contains(&name);
    let more: Vec<_> =
        ours.into_iter().filter(|name| !default.contains(*name) && !is_intended(name)).collect();
    assert_eq!(more, [""; 0]);
}

/// Returns the system calls that the profile of the server's container allows with any arguments.
fn allowed_calls(node: &TestNode) -> BTreeSet<String> {
    let inspect = "crictl inspect $(crictl ps --quiet --latest --name '^pods-api$')";
    let status: Value =
        serde_json::from_str(&succeed(node.command("sh").unwrap().args(["-c", inspect]))).unwrap();
    let rules = status["info"]["runtimeSpec"]["linux"]["seccomp"]["syscalls"].as_array().unwrap();
    let allowing = rules.iter().filter(|rule| rule["action"] == "SCMP_ACT_ALLOW" && rule["args"].is_null());
    let names = allowing.flat_map(|rule| rule["names"].as_array().unwrap());
    names.map(|name| name.as_str().unwrap().to_owned()).collect()
}
