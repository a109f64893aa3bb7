//! Compares the chart's seccomp profile with the default of containerd, as the runtime has applied both.

use std::collections::BTreeSet;

use pods_api_testnode::TestNode;
use serde_json::Value;

use crate::harness::succeed;

/// The node must run the server with `ioUring.enabled`. Its init container has the default profile.
pub(super) fn expect_no_more_than_the_default(node: &TestNode) {
    let [ours, default] = ["pods-api", "seccomp"].map(|container| allowed_calls(node, container));
    let is_default = |(name, arguments): &&(String, Value)| {
        default.iter().any(|(other, limits)| other == name && includes(limits, arguments))
    };
    let more: BTreeSet<_> = ours.iter().filter(|call| !is_default(call)).map(|(name, _)| &**name).collect();
    assert_eq!(more, ["bpf", "io_uring_enter", "io_uring_register", "io_uring_setup"].into());
}

/// Returns each allowed system call with the conditions for its arguments.
fn allowed_calls(node: &TestNode, container: &str) -> Vec<(String, Value)> {
    let inspect = format!("crictl inspect $(crictl ps --all --quiet --latest --name '^{container}$')");
    let status: Value =
        serde_json::from_str(&succeed(node.command("sh").unwrap().args(["-c", &inspect]))).unwrap();
    let mut calls = Vec::new();
    for rule in status["info"]["runtimeSpec"]["linux"]["seccomp"]["syscalls"].as_array().unwrap() {
        let names = rule["names"].as_array().unwrap().iter().filter(|_| rule["action"] == "SCMP_ACT_ALLOW");
        calls.extend(names.map(|name| (name.as_str().unwrap().to_owned(), rule["args"].clone())));
    }
    calls
}

/// Whether all arguments that meet the conditions `narrow` also meet `wide`.
fn includes(wide: &Value, narrow: &Value) -> bool {
    let admits_value = |limit: &Value| {
        let order = narrow[0]["value"].as_u64().cmp(&limit["value"].as_u64());
        let is_one_value = narrow[0]["op"] == "SCMP_CMP_EQ" && narrow[0]["index"] == limit["index"];
        is_one_value
            && ((limit["op"] == "SCMP_CMP_NE" && order.is_ne())
                || (limit["op"] == "SCMP_CMP_LT" && order.is_lt()))
    };
    wide == narrow || wide.as_array().is_none_or(|limits| limits.iter().all(admits_value))
}
