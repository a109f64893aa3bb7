//! Who does not get the sockets of a running server.

use std::fs;
use std::io::{IoSliceMut, Write as _};
use std::mem::MaybeUninit;
use std::net::{Shutdown, TcpListener};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use serde_json::json;

use super::Shared;
use crate::harness::{Server, TIMEOUT};

#[track_caller]
fn expect_serving(server: &Server) {
    assert!(server.client(&["get", "pods", "-A"]).status.success());
    assert!(server.http("/readyz").0 == 200 && !server.log().contains("handed the sockets over"));
}

/// Asks at a socket as a new server does, and returns how many descriptors come back.
fn ask(socket: &Path, server: &Server) -> usize {
    let mut stream = UnixStream::connect(socket).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = json!({"Ask": {"socket": server.socket(), "failing": []}});
    stream.write_all(format!("{request}\n").as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let (mut bytes, mut space) = ([0; 4096], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(32))]);
    let mut descriptors = 0;
    loop {
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let received =
            recvmsg(&stream, &mut [IoSliceMut::new(&mut bytes)], &mut control, RecvFlags::CMSG_CLOEXEC);
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(sockets) = message {
                descriptors += sockets.count();
            }
        }
        if !received.is_ok_and(|received| received.bytes > 0) {
            return descriptors;
        }
    }
}

/// All sockets in a directory and below it.
fn sockets_in(directory: &Path) -> Vec<PathBuf> {
    // The server renames files meanwhile, so take the type from the directory's entry.
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    let sockets = entries.flat_map(|entry| match entry.file_type().unwrap() {
        kind if kind.is_dir() => sockets_in(&entry.path()),
        kind => kind.is_socket().then(|| entry.path()).into_iter().collect(),
    });
    sockets.collect()
}

/// The test runs as the server's user, which is root in CI.
#[test]
fn client_that_mounts_the_directory_of_the_sockets_cannot_get_them() {
    let shared = Shared::new();
    let server = shared.setup().start();
    let mounted = server.socket().parent().unwrap().to_owned();
    let reachable = [sockets_in(&mounted), sockets_in(&shared.path("kubelet"))].concat();
    assert_eq!(reachable.len(), 3, "{reachable:?}");
    assert!(reachable.iter().all(|socket| ask(socket, &server) == 0));

    let private = shared.path("state/handover.sock");
    assert_eq!(private.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(ask(&private, &server), 6, "the same request works in the state directory");
    server.wait_for_log("a new server has not taken over; this one goes on");
    expect_serving(&server);

    let exposed = server.beside(&[
        &format!("--socket={}", shared.path("run/pods-api.sock").display()),
        &format!("--state-dir={}", shared.path("run/state").display()),
        &format!("--kubernetes-socket={}", shared.path("run/kubernetes.sock").display()),
    ]);
    exposed.wait_for_log("--state-dir is in a directory that clients mount");
    assert!(sockets_in(&shared.path("run/state")).is_empty());
}

#[test]
fn old_server_goes_on_while_the_new_one_cannot_serve_as_well() {
    let shared = Shared::new();
    let old = shared.setup().examples().start();
    fs::create_dir(shared.path("invalid")).unwrap();
    fs::write(shared.path("invalid/pod.yaml"), "kind: [").unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    for (argument, reason) in [
        ("--manifests=/dev/null".to_owned(), "waiting for manifest"),
        (
            format!("--manifests={}", shared.path("invalid").display()),
            "source/manifest works in the running server, but not in this one",
        ),
        (format!("--kubernetes-http={}", taken.local_addr().unwrap().port()), "cannot listen at 127.0.0.1:"),
    ] {
        let mut new = old.beside(&[&argument]);
        new.wait_for_log(reason);
        expect_serving(&old);
        assert!(new.stop().success());
        expect_serving(&old);
    }
}

#[test]
fn server_with_another_state_directory_does_not_start() {
    let shared = Shared::new();
    let old = shared.plain().start();
    let mut new = old.beside(&[&format!("--state-dir={}", shared.path("other").display())]);
    assert_eq!(new.wait().code(), Some(1));
    assert!(new.log().contains("is already served by"));
    expect_serving(&old);
}

#[test]
fn server_that_started_before_the_running_one_does_not_take_revisions_back() {
    let shared = Shared::new();
    let first = shared.plain().start();
    std::os::unix::fs::symlink("/dev/null", shared.path("late")).unwrap();
    let mut slow = first.beside(&[&format!("--manifests={}", shared.path("late").display())]);
    slow.wait_for_log("waiting for manifest");
    let fast = first.beside(&[]);
    fast.wait_for_log(" serving ");
    fs::remove_file(shared.path("late")).unwrap();
    fs::create_dir(shared.path("late")).unwrap();
    slow.wait_for_log("a server that started after this one has served in the meantime");
    assert_eq!(slow.wait().code(), Some(1));
    expect_serving(&fast);
}
