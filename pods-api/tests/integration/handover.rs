//! One server replaces another, and its clients notice only that their watches end.

mod refusals;

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::process::{Command, Output};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

use crate::harness::{BINARY, Need, Server, Setup, TIMEOUT, can_run, eventually, stderr, transports};
use crate::support::handover::load::Versions;
use crate::support::handover::{Shared, change_pods};
use crate::support::port::ReservedPort;

#[test]
fn ten_handovers_under_load_fail_no_call() {
    let (shared, mut versions) = (Shared::new(), Versions::new());
    let mut server = shared.setup().start();
    change_pods(&server, 0, &mut versions);
    let load = shared.load(&server);
    load.expect(&versions);
    for round in 1..=10 {
        let transport = transports().iter().cycle().nth(round as usize / 2).unwrap();
        let new = server.beside(&[transport]);
        let mut old = std::mem::replace(&mut server, new);
        old.wait_for_log("a new server is starting");
        change_pods(&server, round, &mut versions);
        old.wait_for_log("idle until a stop signal");
        server.wait_for_log(" serving ");
        load.expect(&versions);
        assert!(!old.log().contains("did not end in time"));

        // The new server replaces the other files of the state directory at any time.
        let inode = || shared.path("state/handover.sock").metadata().unwrap().ino();
        let before = inode();
        assert!(old.stop().success(), "the old server waits for its signal");
        assert_eq!(inode(), before, "the old server leaves the new one's socket alone");
    }
    load.expect(&versions);
    load.report();
    drop(load);
    assert!(server.stop().success());
    for socket in [server.socket(), server.kubernetes_socket(), shared.kubelet_socket()] {
        assert!(!socket.exists(), "the last server removes {}", socket.display());
    }
    assert!(TcpStream::connect(shared.http.address()).is_err());
}

#[test]
fn new_server_applies_its_own_settings_to_the_sockets() {
    let shared = Shared::new();
    let old = shared.setup().start();
    let inode = old.socket().metadata().unwrap().ino();
    let http = ReservedPort::new();
    let port = format!("--kubernetes-http={}", http.number());
    let new = old.beside(&["--socket-mode=0666", "--kubelet-socket=off", &port]);
    old.wait_for_log("idle until a stop signal");
    new.wait_for_log(" serving ");
    let socket = new.socket().metadata().unwrap();
    assert_eq!((socket.ino(), socket.permissions().mode() & 0o777), (inode, 0o666));
    let peer = rustix::net::sockopt::socket_peercred(UnixStream::connect(new.socket()).unwrap()).unwrap();
    assert_eq!(peer.pid.as_raw_pid().cast_unsigned(), new.pid());
    assert!(!shared.kubelet_socket().exists());
    assert!(TcpStream::connect(http.address()).is_ok() && TcpStream::connect(shared.http.address()).is_err());
    assert_eq!(new.admin(), old.admin());
}

#[test]
fn old_server_leaves_the_state_directory_alone() {
    let shared = Shared::new();
    let mut old = shared.setup().examples().start();
    let new = old.beside(&[]);
    old.wait_for_log("idle until a stop signal");
    new.wait_for_log(" serving version=");
    // Stop the new server, because it saves at any time.
    let pid = Pid::from_raw(new.pid().cast_signed()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    waitpid(Some(pid), WaitOptions::UNTRACED).unwrap();
    let files = || {
        let entries = fs::read_dir(shared.path("state")).unwrap().map(|entry| entry.unwrap());
        let entries = entries.map(|entry| (entry.path(), entry.metadata().unwrap()));
        entries.map(|(path, file)| (path, file.ino(), file.mtime(), file.mtime_nsec())).collect::<Vec<_>>()
    };
    let before = files();
    assert!(old.stop().success());
    assert_eq!(files(), before);
}

#[test]
fn old_server_exits_if_no_server_is_left() {
    let shared = Shared::new();
    let mut old = shared.plain().start();
    let new = old.beside(&[]);
    new.wait_for_log(" serving ");
    drop(new);
    assert_eq!(old.wait().code(), Some(1));
    assert!(old.log().contains("the server that took over the sockets has ended; start this one again"));
}

/// Runs a server in a mount namespace of its own, as in a container.
const CONTAINER: [&str; 2] = ["unshare", "--mount"];

fn probe(server: &Server, kind: &str) -> Output {
    let namespace = format!("--mount=/proc/{}/ns/mnt", server.pid());
    Command::new("nsenter").args([&namespace, BINARY, "probe", kind]).output().unwrap()
}

#[test]
fn each_probe_asks_the_server_of_its_own_container() {
    if !can_run(&[Need::Namespaces]) {
        return;
    }
    let shared = Shared::new();
    let old = shared.plain().within(&CONTAINER).start();
    let stuck = old.beside(&["--manifests=/dev/null"]);
    stuck.wait_for_log("not taking over yet");
    assert!(probe(&old, "ready").status.success() && probe(&stuck, "live").status.success());
    let output = probe(&stuck, "ready");
    assert!(output.status.code() == Some(1) && stderr(&output).contains("no sockets yet"), "{output:?}");

    let new = old.beside(&[]);
    old.wait_for_log("idle until a stop signal");
    eventually("the new server to be ready", TIMEOUT, || probe(&new, "ready").status.success().then_some(()));
    assert!(probe(&old, "live").status.success(), "the kubelet must not restart the old server");

    let output = Command::new("unshare").args(["--mount", BINARY, "probe", "live"]).output().unwrap();
    assert!(stderr(&output).contains("no answer from a server in this container"), "{output:?}");
}

#[test]
fn server_beside_one_that_cannot_hand_over_is_ready_and_serves_after_it() {
    if !can_run(&[Need::Namespaces]) {
        return;
    }
    // As on a full disk, this server has no socket in the state directory.
    let shared = Shared::new();
    assert!(shared.plain().start().stop().success());
    let mut old = Setup::new().examples().within(&CONTAINER).start();
    let new = old.beside(&[&format!("--state-dir={}", shared.path("state").display())]);
    new.wait_for_log("the running server cannot hand over its sockets");
    assert!(probe(&new, "ready").status.success());
    assert!(old.stop().success());
    new.wait_for_log(" serving ");
    assert!(new.client(&["get", "pods", "-A"]).status.success());
}
