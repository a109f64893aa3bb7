//! A node that runs in a container, as in kind: it has namespaces of its own for processes and cgroups.

use std::fs;
use std::process::Command;

use super::callers::{AGENT, CONTAINER};
use super::can_load;
use super::pod::start_and_move_to;
use crate::cgroups::{CgroupDriver, Cgroups, remove, within};
use crate::harness::{BINARY, Server, Setup, pod_manifest, succeed};

const ENTER: &str = "echo $$ >\"$0/cgroup.procs\" && exec /usr/bin/unshare --cgroup --pid --fork --mount-proc --kill-child \"$@\"";
const MOUNT: &str = "umount -l /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && mount -t bpf bpf /sys/fs/bpf \
    && exec \"$@\"";

fn serve_in_container(node: &Cgroups, root: &str) -> Server {
    let wrapper = ["sh", "-c", ENTER, node.root().to_str().unwrap(), "sh", "-c", MOUNT, "sh"];
    let pod = pod_manifest(&serde_json::json!({"name": "agent", "uid": AGENT}));
    Setup::new().manifest("agent.json", &pod).within(&wrapper).arguments(&["--ebpf=require", root]).start()
}

#[test]
fn node_in_a_container_gets_only_its_own_events_with_its_own_pids() {
    if !can_load() {
        return;
    }
    for root in ["--cgroup-root=/kubepods", "--cgroup-root=/"] {
        let (node, neighbour) = (Cgroups::new(), Cgroups::new());
        let server = serve_in_container(&node, root);
        server.wait_for_report("events: eBPF");
        neighbour.container(CgroupDriver::Cgroupfs, AGENT, "other");
        let container = node.container(CgroupDriver::Cgroupfs, AGENT, CONTAINER);
        server.wait_for_report("[+]kernel ok: 2 cgroups of pods and containers");

        // The process that ends has a PID namespace below that of the node, as in a pod.
        let script = r#"/usr/bin/unshare --pid sh -c '/bin/true & echo $! >"$0.pid"; wait' "$1" &&
            "$0" lookup --socket "$1" --node-pid --pid "$(cat "$1.pid")" && "$0" whoami --socket "$1" -o json"#;
        let first = fs::read_to_string(format!("/proc/{0}/task/{0}/children", server.pid())).unwrap();
        let mut enter = Command::new("/usr/bin/nsenter");
        enter.args(["--target", first.trim(), "--pid", "sh", "-c", script, BINARY]).arg(server.socket());
        let output = succeed(&mut within(&container, &enter));
        assert_eq!(output.matches("agent-node-1").count(), 2, "{root}: {output}");

        remove(container.parent().unwrap()).unwrap();
        server.wait_for_report("0 cgroups of pods and containers");
        let created = server.metric("pods_api_kernel_events_read_total{kind=\"cgroup_created\"}");
        assert_eq!((created, server.metric("pods_api_kernel_scans_total")), (Some(4.0), Some(1.0)), "{root}");
    }
}

#[test]
fn server_that_cannot_see_the_processes_of_pods_asks_for_host_pid() {
    if !can_load() {
        return;
    }
    let node = Cgroups::new();
    let mut process = start_and_move_to(&node.container(CgroupDriver::Cgroupfs, AGENT, CONTAINER));
    let server = serve_in_container(&node, "--cgroup-root=/");
    server.wait_for_report("set hostPID: true");
    assert!(!server.http("/readyz?verbose").1.contains("kernel ok"));
    process.wait().unwrap();
}
