//! Tests of lookups by container, process and cgroup. They need root, because they create cgroups and move
//! processes into them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use crate::cgroups::{CgroupDriver, Cgroups, remove};
use crate::harness::{Need, Server, Setup, TIMEOUT, can_run, eventually, stderr};
use crate::support::lookup::{
    C1, UID, enter, file, leave_zombie_in, pid, pod, serve, start_process, start_process_in,
};

const OTHER: &str = "7c0f6a52-0000-4000-8000-00000000c0d2";
const C2: &str = "aaaa2222aaaa2222aaaa2222aaaa2222aaaa2222aaaa2222aaaa2222aaaa2222";

/// The ID of a cgroup, which is its inode number.
fn cgroup_id(cgroup: &Path) -> String {
    fs::metadata(cgroup).unwrap().ino().to_string()
}

/// The pod and the ID of the container that a lookup has printed, or its error.
type Found = Result<(String, String), String>;

fn lookup(server: &Server, key: &[&str]) -> Command {
    let output = "jsonpath=pod/{.metadata.name} {.containerId}";
    server.client_command(&[&["lookup", "-o", output], key].concat())
}

fn printed(output: &Output) -> Found {
    if !output.status.success() {
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        return Err(stderr(output));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let (pod, container) = text.split_once(' ').unwrap();
    Ok((pod.to_owned(), container.to_owned()))
}

fn find(server: &Server, key: &[&str]) -> Found {
    printed(&lookup(server, key).output().unwrap())
}

/// A lookup that waits for its pod.
struct WaitingLookup(Child);

impl WaitingLookup {
    /// Starts a lookup, and waits until the server has accepted its connection.
    fn start(server: &Server, key: &[&str]) -> Self {
        let mut command = lookup(server, &[key, &["--wait", "1m"]].concat());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        eventually("the client to connect", TIMEOUT, || {
            let is_connected = server.metric("pods_api_connections")? > 0.0;
            (is_connected || child.try_wait().unwrap().is_some()).then_some(())
        });
        Self(child)
    }

    fn end(self) -> Found {
        printed(&self.output())
    }

    fn output(mut self) -> Output {
        eventually("the lookup to end before its wait is over", TIMEOUT, || self.0.try_wait().unwrap());
        self.0.wait_with_output().unwrap()
    }
}

fn found(pod: &str, container: &str) -> Found {
    Ok((format!("pod/{pod}-node-1"), container.to_owned()))
}

#[test]
fn container_is_found_by_every_key_with_both_cgroup_drivers() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    for driver in [CgroupDriver::Cgroupfs, CgroupDriver::Systemd] {
        let cgroups = Cgroups::new();
        let cgroup = cgroups.container(driver, UID, C1);
        let process = start_process_in(&cgroup);
        let server = serve(&cgroups, &[("web", UID)]);
        let line = fs::read_to_string(format!("/proc/{}/cgroup", pid(&process))).unwrap();
        let line = line.lines().find(|line| line.starts_with("0::")).unwrap();
        let with_scheme = format!("containerd://{C1}");
        for key in [
            &["--pid", &*pid(&process)][..],
            &["--cgroup", &cgroups.path_of(&cgroup)],
            &["--cgroup", line],
            &["--cgroup", cgroup.to_str().unwrap()],
            &["--cgroup-id", &cgroup_id(&cgroup)],
            &["--container", C1],
            &["--container", &with_scheme],
            &["--container", "aaaa1"],
            &["aaaa1"],
            &[C1, "-n", "shop"],
        ] {
            assert_eq!(find(&server, key), found("web", C1), "{key:?} with {driver:?}");
        }
        let pod = cgroups.path_of(cgroup.parent().unwrap());
        assert_eq!(find(&server, &["--cgroup", &pod]), found("web", ""));
    }
}

#[test]
fn failed_lookup_reports_the_reason() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    cgroups.create(&format!("kubepods/pod{UID}/{C1}"));
    cgroups.create(&format!("kubepods/pod{OTHER}/{C2}"));
    let server = serve(&cgroups, &[("web", UID), ("db", OTHER)]);
    let refused = |key: &[&str]| find(&server, key).unwrap_err();
    let ambiguous = refused(&["--container", "aaaa"]);
    assert!(
        ambiguous.contains("is ambiguous") && ambiguous.contains(C1) && ambiguous.contains("shop/db-node-1")
    );
    let elsewhere = refused(&["default/db-node-1"]);
    assert!(elsewhere.contains("other namespaces have pods with this name: shop/db-node-1"), "{elsewhere}");
    let process = start_process();
    let pid = pid(&process);
    let reason = refused(&["--pid", &pid]);
    assert!(reason.contains("runs in no pod: its cgroup is /"), "{reason}");
    assert!(reason.contains("give the PID that the process has on the node"), "{reason}");
    drop(process);
    let reason = refused(&["--pid", &pid]);
    assert!(reason.contains(&format!("there is no process {pid}")), "{reason}");
    let reason = refused(&["--cgroup", "/system.slice/sshd.service"]);
    assert!(reason.contains(&format!("names no pod below {}", cgroups.path_of(cgroups.root()))), "{reason}");
    // This cgroup is not below the root. It can belong to another cluster.
    let reason = refused(&["--cgroup", &format!("/kubepods/pod{UID}/{C1}")]);
    assert!(reason.contains("names no pod below"), "{reason}");
    // A thread leads to its process. Use a thread of the server.
    let server_pid = server.pid().to_string();
    let thread = fs::read_dir(format!("/proc/{server_pid}/task")).unwrap().filter_map(Result::ok);
    let thread =
        thread.map(|entry| entry.file_name().into_string().unwrap()).find(|tid| *tid != server_pid).unwrap();
    let reason = refused(&["--pid", &thread]);
    assert!(reason.contains(&format!("process {server_pid} runs in no pod")), "{reason}");
}

#[test]
fn lookup_waits_for_cgroups_processes_and_pods_that_do_not_exist_yet() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let server = serve(&cgroups, &[("web", UID)]);
    let waiting = WaitingLookup::start(&server, &["--container", "aaaa1111"]);
    let container = cgroups.container(CgroupDriver::Cgroupfs, UID, C1);
    assert_eq!(waiting.end(), found("web", C1));
    // The process is moved into the cgroup, as a container runtime does.
    let process = start_process();
    let waiting = WaitingLookup::start(&server, &["--pid", &pid(&process)]);
    enter(&container, &process);
    assert_eq!(waiting.end(), found("web", C1));
    // The container creates a cgroup below its own.
    let below = container.join("init.scope");
    fs::create_dir(&below).unwrap();
    assert_eq!(WaitingLookup::start(&server, &["--cgroup-id", &cgroup_id(&below)]).end(), found("web", C1));
    // The pod runs before a source reports it.
    let early = start_process_in(&cgroups.create(&format!("kubepods/pod{OTHER}/{C2}")));
    let reason = find(&server, &["--pid", &pid(&early)]).unwrap_err();
    assert!(
        reason.contains(&format!("the pod with UID {OTHER} has left this node some time ago, or no source")),
        "{reason}"
    );
    let waiting = WaitingLookup::start(&server, &["--pid", &pid(&early)]);
    server.write_manifest(&file("db"), &pod("db", OTHER));
    assert_eq!(waiting.end(), found("db", C2));
    // The lookup ends when the process ends.
    let process = start_process();
    let waiting = WaitingLookup::start(&server, &["--pid", &pid(&process)]);
    drop(process);
    let reason = waiting.end().unwrap_err();
    // The server can look between the kill and the reaping.
    assert!(reason.contains("there is no process") || reason.contains("has ended"), "{reason}");
}

#[test]
fn lookup_by_name_waits_for_the_next_pod_after_a_deletion() {
    let server = Setup::new().without_rate_limit().manifest(&file("db"), &pod("db", UID)).start();
    let name = "shop/db-node-1";
    let is_deleted = |output: &Output| stderr(output).contains("has left this node");
    server.remove_manifest(&file("db"));
    eventually("the pod to be deleted", TIMEOUT, || {
        is_deleted(&server.client(&["lookup", name])).then_some(())
    });
    let waited = server.client(&["lookup", name, "--wait", "10ms"]);
    assert!(is_deleted(&waited), "after the wait, the deleted pod is found: {waited:?}");
    let waiting = WaitingLookup::start(&server, &[name]);
    server.write_manifest(&file("db"), &pod("db", OTHER));
    let output = waiting.output();
    assert_eq!((printed(&output), is_deleted(&output)), (found("db", ""), false));
}

#[test]
fn lookup_with_a_wait_outlasts_a_restart_of_the_server() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("link.sock");
    let start_server = || {
        let server = Setup::new().without_rate_limit().start();
        // The first server finds no link.
        let _ = fs::remove_file(&socket);
        std::os::unix::fs::symlink(server.socket(), &socket).unwrap();
        server
    };
    let mut command = Command::new(env!("CARGO_BIN_EXE_pods-api"));
    command.args(["lookup", "shop/db-node-1", "--wait=1m", "--output=name", "--socket"]).arg(&socket);
    let mut waiting = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut notes = BufReader::new(waiting.stderr.take().unwrap()).lines();
    assert!(notes.next().unwrap().unwrap().contains("waiting for pods-api"));

    let killed = start_server();
    eventually("the client to connect", TIMEOUT, || {
        (killed.metric("pods_api_connections")? > 0.0).then_some(())
    });
    drop(killed);
    let server = start_server();
    server.write_manifest(&file("db"), &pod("db", UID));
    let output = waiting.wait_with_output().unwrap();
    assert!(output.status.success(), "{:?}", notes.collect::<Vec<_>>());
    assert!(String::from_utf8_lossy(&output.stdout).contains("db-node-1"));
}

#[test]
fn missing_cgroup_root_is_reported_until_it_is_created() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let server = Setup::new().argument(&format!("{}/kubepods", cgroups.argument())).start();
    server.wait_for_report("kernel degraded");
    server.wait_for_report("correct --cgroup-root");
    eventually("a warning", TIMEOUT, || server.log().contains("correct --cgroup-root").then_some(()));
    fs::create_dir(cgroups.root().join("kubepods")).unwrap();
    server.wait_for_report("kernel ok");
}

#[test]
fn name_without_a_namespace_waits_for_a_pod_in_any_namespace() {
    let server = Setup::new().without_rate_limit().start();
    let waiting = WaitingLookup::start(&server, &["web-node-1"]);
    server.write_manifest(&file("web"), &pod("web", UID));
    assert_eq!(waiting.end(), found("web", ""));
}

#[test]
fn container_is_found_after_it_and_its_pod_were_removed() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let server = serve(&cgroups, &[("web", UID)]);
    let cgroup = cgroups.container(CgroupDriver::Cgroupfs, UID, C1);
    let process = start_process_in(&cgroup);
    let id = cgroup_id(&cgroup);
    assert_eq!(WaitingLookup::start(&server, &["--container", C1]).end(), found("web", C1));
    drop(process);
    remove(&cgroup).unwrap();
    server.remove_manifest(&file("web"));
    let deleted = eventually("the pod to be deleted", TIMEOUT, || {
        let output = server.client(&["lookup", "--container", C1]);
        String::from_utf8_lossy(&output.stdout).contains("Deleted").then_some(output)
    });
    assert!(stderr(&deleted).contains("has left this node"));
    assert_eq!(find(&server, &["--cgroup-id", &id]), found("web", C1));
}

/// A container can create cgroups with any names below its own.
#[test]
fn container_cannot_pretend_to_be_another_pod() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let cgroup = cgroups.create(&format!("kubepods/burstable/pod{UID}/{C1}/kubepods/pod{OTHER}/{C2}"));
    let process = start_process_in(&cgroup);
    let server = serve(&cgroups, &[("web", UID), ("db", OTHER)]);
    for key in [&["--pid", &*pid(&process)][..], &["--cgroup-id", &cgroup_id(&cgroup)]] {
        assert_eq!(find(&server, key), found("web", C1), "{key:?}");
    }
    let error = find(&server, &["--container", C2]).unwrap_err();
    assert!(error.contains("not found"), "{error}");
}

#[test]
fn zombie_belongs_to_its_pod_until_it_is_reaped() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    // Most machines have only cgroup v2.
    let hierarchies = [Some(Cgroups::new()), Cgroups::in_v1()];
    for cgroups in hierarchies.iter().flatten() {
        let (_parent, zombie) = leave_zombie_in(&cgroups.container(CgroupDriver::Cgroupfs, UID, C1));
        let (_host_parent, host_zombie) = leave_zombie_in(&cgroups.create("system.slice/cron.service"));
        let server = serve(cgroups, &[("web", UID)]);

        let root = cgroups.root().display();
        assert_eq!(find(&server, &["--pid", &zombie.to_string()]), found("web", C1), "{root}");
        let reason = find(&server, &["--pid", &host_zombie.to_string()]).unwrap_err();
        assert!(reason.contains("has ended"), "{root}: {reason}");
    }
}

#[test]
fn zombie_keeps_its_pod_after_its_cgroup_was_removed() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let container = cgroups.container(CgroupDriver::Cgroupfs, UID, C1);
    let mut process = start_process_in(&container);
    process.0.kill().unwrap();
    crate::leaderless::wait_for(process.0.id());
    eventually("the cgroup to be removed", TIMEOUT, || remove(&container).ok());

    let server = serve(&cgroups, &[("web", UID)]);
    assert_eq!(find(&server, &["--pid", &pid(&process)]), found("web", C1));
}
