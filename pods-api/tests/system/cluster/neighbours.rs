//! Two nodes in containers share a kernel. The eBPF programs of each server assist only its own node.

use pods_api_testnode::{NODE_NAME, TEST_IMAGE, TestNode};

use super::agent::KUBECTL_TIMEOUT;
use super::served::TIMEOUT;
use crate::harness::{BINARY, eventually, succeed};

/// Both nodes must run the chart. Only `node` has mounted `/sys/fs/bpf`.
pub(super) fn expect_separate_kernel_events(node: &TestNode, neighbour: &TestNode) {
    neighbour.install(BINARY.as_ref()).unwrap();
    let doctor = shell(neighbour, "pods-api doctor | grep '^ok *ebpf'");
    assert!(doctor.contains("mount -t bpf bpf /sys/fs/bpf"), "{doctor}");
    let metric = |node, name: &str| -> u64 {
        let metrics = shell(node, "/bin/busybox wget -qO- http://127.0.0.1:9477/metrics");
        metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
    };
    let created = || metric(neighbour, "pods_api_kernel_events_read_total{kind=\"cgroup_created\"}");
    let exits = || metric(node, "pods_api_kernel_exits_total{answer=\"confirmed\"}");
    let watched = || metric(node, "pods_api_kernel_first_processes");
    let before = (created(), exits(), watched());

    let placement = format!(r#"--overrides={{"spec": {{"nodeName": "{NODE_NAME}"}}}}"#);
    node.kubectl(&[
        "run",
        "job",
        "--image",
        TEST_IMAGE,
        "--restart=Never",
        &placement,
        "--command",
        "--",
        "tail",
        "-f",
        "/dev/null",
    ])
    .unwrap();
    node.kubectl(&["wait", "--for=condition=Ready", "pod/job", KUBECTL_TIMEOUT]).unwrap();
    eventually("the kernel to watch the container", TIMEOUT, || (watched() > before.2).then_some(()));
    let pid = shell(node, "pidof tail");
    let cgroup = shell(
        node,
        &format!(
            "stat -c %i $(findmnt -nlt cgroup2 -o TARGET | head -1)$(sed -n s/^0:://p /proc/{pid}/cgroup)"
        ),
    );
    shell(node, &format!("kill -9 {pid}; while [ -e /proc/{pid} ]; do sleep 0.1; done"));
    for key in [format!("--pid {pid}"), format!("--cgroup-id {cgroup}")] {
        let lookup = format!("pods-api lookup {key} || true");
        assert!(shell(node, &lookup).contains("job"), "{key}");
        assert!(!shell(neighbour, &lookup).contains("job"), "{key}");
    }
    eventually("the exit from the kernel", TIMEOUT, || (exits() > before.1).then_some(()));
    assert_eq!(created(), before.0);
}

#[track_caller]
fn shell(node: &TestNode, script: &str) -> String {
    succeed(node.command("sh").unwrap().args(["-c", script])).trim().to_owned()
}
