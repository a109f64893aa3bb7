//! A server with pods, and processes in their cgroups.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::cgroups::Cgroups;
use crate::harness::{ChildGuard, Server, Setup, pod_manifest};

pub(crate) const UID: &str = "7c0f6a52-0000-4000-8000-00000000c0d1";
pub(crate) const C1: &str = "aaaa1111aaaa1111aaaa1111aaaa1111aaaa1111aaaa1111aaaa1111aaaa1111";

/// Starts a server with these pods, each a name and a UID. Waits until it knows the cgroups.
pub(crate) fn serve(cgroups: &Cgroups, pods: &[(&str, &str)]) -> Server {
    let setup = Setup::new().argument(&cgroups.argument()).without_rate_limit();
    let server =
        pods.iter().fold(setup, |setup, (name, uid)| setup.manifest(&file(name), &pod(name, uid))).start();
    server.wait_for_report("cgroups of pods and containers below");
    server
}

pub(crate) fn file(name: &str) -> String {
    format!("{name}.json")
}

pub(crate) fn pod(name: &str, uid: &str) -> String {
    pod_manifest(&json!({"name": name, "namespace": "shop", "uid": uid}))
}

/// Starts a process that runs until it is dropped.
pub(crate) fn start_process() -> ChildGuard {
    ChildGuard(Command::new("sleep").arg("1000").stdin(Stdio::null()).spawn().unwrap())
}

pub(crate) fn start_process_in(cgroup: &Path) -> ChildGuard {
    let process = start_process();
    enter(cgroup, &process);
    process
}

pub(crate) fn enter(cgroup: &Path, process: &ChildGuard) {
    fs::write(cgroup.join("cgroup.procs"), pid(process)).unwrap();
}

pub(crate) fn pid(process: &ChildGuard) -> String {
    process.0.id().to_string()
}
