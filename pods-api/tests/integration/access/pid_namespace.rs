//! Tests of callers in other PID namespaces, and of reused process IDs.

use std::fs;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use pods_api_proto::podsapi::v1::lookup_request::Key;
use tonic::Code;

use super::manifest;
use super::peers::{CONTAINER, DECOY, OTHER, POD, setup};
use crate::cgroups::{CgroupDriver, Cgroups, within};
use crate::harness::{ChildGuard, Need, Setup, TIMEOUT, can_run, eventually, transports};
use crate::support::access::calls::CallClient;
use crate::support::access::connect::{connect_if_asked, connected_by, this_test};
use crate::support::access::{SuspendedServer, ask};

/// An environment variable of a test that runs again in a PID namespace.
const INSIDE: &str = "TEST_RUNS_IN_PID_NAMESPACE";

/// Runs a test again in a new PID namespace with its own `/proc`.
fn in_pid_namespace(name: &str) {
    let inside = this_test(name);
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--mount-proc", "--kill-child"]).arg(inside.get_program());
    let output = command.args(inside.get_args()).env(INSIDE, "1").stdin(Stdio::null()).output().unwrap();
    let said =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("1 passed"), "{said}");
}

#[test]
fn reused_process_id_never_leads_to_another_pod() {
    let name = "access::pid_namespace::reused_process_id_never_leads_to_another_pod";
    if connect_if_asked() || !can_run(&[Need::Cgroups, Need::Namespaces]) {
        return;
    }
    if std::env::var_os(INSIDE).is_none() {
        return in_pid_namespace(name);
    }
    for transport in transports() {
        let cgroups = Cgroups::new();
        let server = setup(&cgroups).argument(transport).argument("--allow=unknown;namespace=bank").start();
        let (pod, other) = (
            cgroups.container(CgroupDriver::Cgroupfs, POD, CONTAINER),
            cgroups.container(CgroupDriver::Cgroupfs, OTHER, DECOY),
        );
        let stopped = SuspendedServer::new(&server);
        let (connection, gone) = connected_by(name, &server, &pod, false);
        // Start a process with the process ID of the one that has connected and ended.
        let victim = (0..100).find_map(|_| {
            fs::write("/proc/sys/kernel/ns_last_pid", (gone.0.id() - 1).to_string()).unwrap();
            let mut sleep = Command::new("sleep");
            let child = within(&other, sleep.arg("600")).stdin(Stdio::null()).spawn().unwrap();
            let child = ChildGuard(child);
            (child.0.id() == gone.0.id()).then_some(child)
        });
        let victim = victim.expect("numbers are given out in order");
        let membership = format!("/proc/{}/cgroup", victim.0.id());
        eventually("the victim to be in its pod", TIMEOUT, || {
            fs::read_to_string(&membership).unwrap().contains(OTHER).then_some(())
        });
        drop(stopped);
        let me = ask(connection);
        assert_eq!((me.known, &*me.pod_uid, &*me.rule), (false, "", "unknown"), "{transport}");
        assert_eq!(me.pid, victim.0.id().cast_signed(), "the number is the victim's now");
        // The server identifies callers in the other pod as usual.
        let (connection, _stays) = connected_by(name, &server, &other, true);
        let me = ask(connection);
        assert_eq!((me.known, &*me.pod_uid, &*me.rule), (true, OTHER, "namespace=bank"));
    }
}

#[test]
fn caller_in_another_pid_namespace_is_unknown() {
    // The caller is outside of the server's PID namespace. Processes in the namespace have low process IDs,
    // too.
    if !can_run(&[Need::Namespaces]) {
        return;
    }
    let server = Setup::new()
        .manifest("web.json", &manifest(POD, "shop", "s3cr3t", "1"))
        .within(&["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"])
        .argument("--allow=unknown,methods=get;uid=0")
        .start();
    let me = ask(UnixStream::connect(server.socket()).unwrap());
    assert_eq!((me.known, me.pid, me.uid), (false, 0, 0));
    assert_eq!((&*me.executable, &*me.pod_uid, &*me.rule), ("", "", "unknown,methods=get"));
    // If `/proc` belongs to another PID namespace, its process IDs are those of other processes, so the
    // server does not use it.
    let server = Setup::new()
        .manifest("web.json", &manifest(POD, "shop", "s3cr3t", "1"))
        .within(&["unshare", "--pid", "--fork", "--kill-child"])
        .argument("--allow=uid=0")
        .start();
    let me = ask(UnixStream::connect(server.socket()).unwrap());
    assert_eq!((me.known, me.pid, &*me.executable), (false, 0, ""));
    let mut calls = CallClient::connect(&server.socket());
    let (code, message) = calls.lookup(Key::Pid(1)).unwrap_err();
    assert!(code == Code::NotFound && message.contains("/proc is of another PID namespace"), "{message}");
}
