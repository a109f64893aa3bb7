//! Connections that another process has opened.

use std::io::{BufRead as _, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::net::{AddressFamily, SocketAddrUnix, SocketType, connect, socket};

use crate::cgroups::within;
use crate::harness::{ChildGuard, Server};

/// An environment variable of child processes: the path of the socket to which a child connects its standard
/// input.
const CONNECT_TO: &str = "TEST_CONNECTS_STDIN_TO";

/// An environment variable of child processes that keep running after they have connected.
const AND_STAY: &str = "TEST_STAYS_CONNECTED";

/// A command that runs one test of this binary.
pub(crate) fn this_test(name: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", name, "--nocapture", "--test-threads=1"]);
    command
}

/// Connects the standard input to a socket if this process is a child for which [`CONNECT_TO`] is set.
/// Returns `false` in other processes.
pub(crate) fn connect_if_asked() -> bool {
    let Some(path) = std::env::var_os(CONNECT_TO) else { return false };
    let address = SocketAddrUnix::new(Path::new(&path)).unwrap();
    connect(std::io::stdin(), &address).unwrap();
    eprintln!("connected");
    if std::env::var_os(AND_STAY).is_some() {
        loop {
            std::thread::park();
        }
    }
    true
}

/// Creates a connection that one process opens and another one uses: a child in the cgroup connects the
/// socket, and this process keeps it. If `stays`, the child keeps running.
pub(crate) fn connected_by(
    test: &str,
    server: &Server,
    cgroup: &Path,
    stays: bool,
) -> (UnixStream, ChildGuard) {
    connected_by_command(this_test(test), server, cgroup, stays)
}

/// Like [`connected_by`], with any command that calls [`connect_if_asked`].
pub(crate) fn connected_by_command(
    mut command: Command,
    server: &Server,
    cgroup: &Path,
    stays: bool,
) -> (UnixStream, ChildGuard) {
    let ours: OwnedFd = socket(AddressFamily::UNIX, SocketType::STREAM, None).unwrap();
    command.env(CONNECT_TO, server.socket());
    if stays {
        command.env(AND_STAY, "1");
    }
    let mut command = within(cgroup, &command);
    command.stdin(ours.try_clone().unwrap()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = ChildGuard(command.spawn().unwrap());
    let said = BufReader::new(child.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(said.into_iter().any(|line| line == "connected"), "the child connects");
    if !stays {
        assert!(child.0.wait().unwrap().success());
    }
    (ours.into(), child)
}
