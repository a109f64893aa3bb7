//! The commands of the manual that find the pods of processes over HTTP.

use std::process::Command;

use serde_json::Value;

use super::{WEB, manifest, setup};
use crate::cgroups::{CgroupDriver, Cgroups};
use crate::harness::{Need, can_run, root, succeed};
use crate::support::documents::code_blocks;
use crate::support::lookup::{C1, pid, start_process_in};

#[test]
fn curl_and_python_label_processes_by_pod() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let processes = [cgroups.container(CgroupDriver::Cgroupfs, WEB, C1), cgroups.create("system.slice")]
        .map(|cgroup| start_process_in(&cgroup));
    let [in_pod, on_host] = processes.each_ref().map(pid);
    let server =
        setup().argument(&cgroups.argument()).manifest("web.json", &manifest(WEB, "web", "a")).start();
    server.wait_for_report("cgroups of pods and containers below");

    let socket = server.kubernetes_socket();
    let blocks = code_blocks("docs/guides/lookup.md", "## Try it on a node", "console");
    let run = |block: &str| {
        // jq only shortens the output. The real `pgrep` would find the web servers of other tests.
        let line = block.lines().next().unwrap().strip_prefix("# ").unwrap();
        let command = line.split(" | jq").next().unwrap();
        let command = command
            .replace("/run/pods-api/kubernetes.sock", socket.to_str().unwrap())
            .replace("$(pgrep -d, httpd)", &format!("{in_pod},{on_host}"))
            .replace("1 $(pgrep httpd)", &format!("{in_pod} {on_host}"));
        let mut shell = Command::new("bash");
        shell.args(["-e", "-c", &command]).current_dir(root()).env("PODS_API_KUBERNETES_SOCKET", &socket);
        succeed(&mut shell)
    };
    let answers: Vec<Value> =
        run(&blocks[0]).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(answers[0]["pod"]["metadata"]["name"], "web-node-1", "{answers:?}");
    assert_eq!(answers[1]["details"]["causes"][0]["reason"], "HOST", "{answers:?}");
    assert_eq!(run(&blocks[1]), format!("{in_pod} shop/web-node-1\n{on_host} HOST\n"));
}
