//! The second socket at the kubelet's path, and unusable sockets of the container runtime.

use std::fs::{self, Permissions};
use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tonic::Code;

use crate::harness::{Server, Setup, TIMEOUT, binary, eventually, succeed};
use crate::raw::{LIST, RawClient};

/// A directory that stands for /var/lib/kubelet, and the path of the second socket in it.
fn kubelet_directory() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("pods-api/pods-api.sock");
    (directory, socket)
}

fn start(kubelet_socket: &Path) -> Server {
    Setup::new().examples().argument(&format!("--kubelet-socket={}", kubelet_socket.display())).start()
}

/// Listens like a kubelet: removes the old socket, binds a temporary name and renames it.
fn start_kubelet(socket: &Path) -> UnixListener {
    let _ = fs::remove_file(socket);
    let temporary = socket.with_extension("tmp");
    let listener = UnixListener::bind(&temporary).unwrap();
    fs::rename(temporary, socket).unwrap();
    listener
}

fn is_answered(connection: &mut RawClient) -> bool {
    connection.run(LIST, &[], &[]).code() == Code::Ok
}

#[test]
fn kubelet_takes_its_path_and_keeps_it_over_a_restart() {
    let (_directory, path) = kubelet_directory();
    let mut server = start(&path);
    succeed(binary().args(["get", "pods", "-A", "--socket"]).arg(&path));
    let mut old = RawClient::connect(&path);
    assert!(is_answered(&mut old));

    let mut kubelet = start_kubelet(&path);
    for _ in 0..2 {
        server.wait_for_report("served by ");
        assert!(is_answered(&mut old), "connections from before stay open");
        succeed(&mut server.client_command(&["get", "pods", "-A"]));
        drop(kubelet);
        server.wait_for_report("its server has stopped");
        assert!(UnixStream::connect(&path).is_err(), "the path stays free for the kubelet");
        kubelet = start_kubelet(&path);
    }
    server.wait_for_report("served by ");
    assert_eq!(server.http("/readyz").0, 200, "readiness does not depend on the second socket");

    assert!(server.stop().success());
    assert!(!server.socket().exists());
    assert!(UnixStream::connect(&path).is_ok(), "the server does not remove the kubelet's socket");
}

#[test]
fn both_sockets_have_the_same_mode_and_are_removed_at_the_end() {
    let (_directory, path) = kubelet_directory();
    let mut server = Setup::new()
        .argument(&format!("--kubelet-socket={}", path.display()))
        .argument("--socket-mode=0666")
        .start();
    for socket in [&path, &server.socket()] {
        assert_eq!(fs::metadata(socket).unwrap().permissions().mode() & 0o777, 0o666);
    }
    assert!(server.stop().success());
    assert!(!path.exists() && !server.socket().exists());

    // The directory can be from a start with another mode.
    let directory = server.socket().parent().unwrap().to_owned();
    fs::set_permissions(&directory, Permissions::from_mode(0o750)).unwrap();
    server.restart();
    let warning = format!("they may not search its directory; run chmod o+x {}", directory.display());
    eventually("a warning", TIMEOUT, || server.log().contains(&warning).then_some(()));
}

#[test]
fn without_a_kubelet_directory_the_second_socket_is_left_out() {
    let (directory, path) = kubelet_directory();
    let missing = directory.path().join("missing");
    let server = start(&missing.join("pods-api/pods-api.sock"));
    server.wait_for_report("missing does not exist, so no kubelet runs here");
    assert!(!missing.exists() && !path.exists());
}

#[test]
fn unusable_runtime_socket_is_reported_with_the_fix_once_for_each_reason() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = directory.path().join("containerd");
    let socket = runtime.join("containerd.sock");
    fs::create_dir(&runtime).unwrap();
    drop(UnixListener::bind(&socket).unwrap());
    // Without search permission, even for root: the server has dropped the capability to bypass it.
    fs::set_permissions(&runtime, Permissions::from_mode(0o600)).unwrap();
    let server = Setup::new().argument(&format!("--cri-socket={}", socket.display())).listen();
    let denied = format!("permission denied on the container runtime's socket {}", socket.display());
    server.wait_for_report(&denied);
    server.wait_for_report(&format!("{} (mode 0600, owner ", runtime.display()));
    let is_root = rustix::process::geteuid().is_root();
    server.wait_for_report(if is_root { "chmod 0711 " } else { "run pods-api as root" });

    fs::set_permissions(&runtime, Permissions::from_mode(0o711)).unwrap();
    server.wait_for_report("the container runtime is down");
    fs::remove_file(&socket).unwrap();
    server.wait_for_report("no container runtime found, there is no ");
    // A gRPC server without CRI, like a containerd without its plugin.
    let other = Setup::new().start();
    symlink(other.socket(), &socket).unwrap();
    server.wait_for_report("answers, but not to CRI");

    server.wait_for_log("answers, but not to CRI");
    let log = server.log();
    for reason in [&*denied, "the container runtime is down", "there is no ", "answers, but not to CRI"] {
        let lines = log.lines().filter(|line| line.contains("WARN") && line.contains(reason));
        assert_eq!(lines.count(), 1, "{reason}: {log}");
    }
}

#[test]
fn server_of_another_protocol_is_no_container_runtime() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    let docker = UnixListener::bind(&socket).unwrap();
    // The threads end with the process of the test.
    std::thread::spawn(move || {
        for client in docker.incoming().flatten() {
            std::thread::spawn(move || refuse(client));
        }
    });
    let server = Setup::new().argument(&format!("--cri-socket={}", socket.display())).listen();
    server.wait_for_report("docker.sock answers, but not to CRI (h2 protocol error");
}

/// Answers as a web server does that does not understand the request.
fn refuse(mut client: UnixStream) {
    let _ = client.read(&mut [0; 1024]);
    let _ = client.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n400 Bad Request");
    // Closing a socket with unread data resets the connection, and the client can lose the answer.
    let _ = client.shutdown(Shutdown::Write);
    let _ = std::io::copy(&mut client, &mut std::io::sink());
}
