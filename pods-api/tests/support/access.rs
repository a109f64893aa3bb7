//! Clients for tests of how the server identifies its callers.

pub(crate) mod calls;
pub(crate) mod connect;

use std::fs;
use std::os::unix::net::UnixStream;

use pods_api_proto::podsapi::v1::WhoAmIResponse;
use rustix::process::{Pid, Signal, kill_process};

pub(crate) use self::calls::CallClient;
pub(crate) use self::connect::{connect_if_asked, connected_by};
use crate::harness::{Server, TIMEOUT, eventually};

pub(crate) fn ask(connection: UnixStream) -> WhoAmIResponse {
    CallClient::over(connection).who_am_i()
}

/// Suspends the server until this is dropped, so that it does not accept connections.
pub(crate) struct SuspendedServer(Pid);

impl SuspendedServer {
    pub(crate) fn new(server: &Server) -> Self {
        let pid = Pid::from_raw(server.pid().cast_signed()).unwrap();
        kill_process(pid, Signal::STOP).unwrap();
        eventually("each thread of the server to be stopped", TIMEOUT, || {
            let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap().flatten();
            let mut stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
            stats.all(|stat| stat.rsplit_once(") ").unwrap().1.starts_with('T')).then_some(())
        });
        Self(pid)
    }
}

impl Drop for SuspendedServer {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}
