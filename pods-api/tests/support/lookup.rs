//! A server with pods, and processes in their cgroups.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::cgroups::{Cgroups, within};
use crate::harness::{ChildGuard, Server, Setup, TIMEOUT, eventually, pod_manifest};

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

/// Leaves a zombie in a cgroup. Returns its parent, which never reaps it, and its PID.
pub(crate) fn leave_zombie_in(cgroup: &Path) -> (ChildGuard, u32) {
    let script = "sleep 1000 & echo $!; exec sleep 1000";
    let mut command = within(cgroup, Command::new("sh").args(["-c", script]));
    let mut parent = ChildGuard(command.stdout(Stdio::piped()).spawn().unwrap());
    let line = BufReader::new(parent.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let child: u32 = line.parse().unwrap();

    let name = format!("/proc/{}/comm", pid(&parent));
    eventually("the shell, which would reap, to be replaced", TIMEOUT, || {
        (fs::read_to_string(&name).unwrap() == "sleep\n").then_some(())
    });
    kill_process(Pid::from_raw(child.cast_signed()).unwrap(), Signal::KILL).unwrap();
    crate::leaderless::wait_for(child);
    (parent, child)
}
