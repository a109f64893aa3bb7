//! Restarts under a stand-in for systemd's file descriptor store. `cargo xtask vm --package` tests the real one.

use std::collections::BTreeMap;
use std::io::IoSliceMut;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::sync::{Arc, Mutex};

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, Signal, kill_process};
use tonic::Code;

use super::load::Versions;
use super::{Shared, change_pods};
use crate::harness::{Server, Setup, TIMEOUT, eventually};
use crate::raw::{LIST, RawClient};

/// Receives the notifications of a server, and holds the sockets that come with them.
struct Systemd {
    variable: String,
    sockets: Arc<Mutex<BTreeMap<String, OwnedFd>>>,
}

impl Systemd {
    fn start(shared: &Shared) -> Self {
        let socket = UnixDatagram::bind(shared.path("notify")).unwrap();
        let sockets = Arc::<Mutex<BTreeMap<_, _>>>::default();
        let store = Arc::downgrade(&sockets);
        std::thread::spawn(move || {
            loop {
                let (mut bytes, mut space) =
                    ([0; 1024], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
                let mut control = RecvAncillaryBuffer::new(&mut space);
                let parts = &mut [IoSliceMut::new(&mut bytes)];
                let length = recvmsg(&socket, parts, &mut control, RecvFlags::CMSG_CLOEXEC).unwrap().bytes;
                let text = String::from_utf8_lossy(&bytes[..length]);
                let Some(name) = text.lines().find_map(|line| line.strip_prefix("FDNAME=")) else { continue };
                let Some(store) = store.upgrade() else { return };
                let mut store = store.lock().unwrap();
                match control.drain().next() {
                    Some(RecvAncillaryMessage::ScmRights(mut sockets)) if text.contains("FDSTORE=1") => {
                        assert!(store.insert(name.to_owned(), sockets.next().unwrap()).is_none());
                    }
                    _ => assert!(text.contains("FDSTOREREMOVE=1") && store.remove(name).is_some()),
                }
            }
        });
        Self { variable: format!("NOTIFY_SOCKET={}", shared.path("notify").display()), sockets }
    }

    fn service(&self, setup: Setup) -> Server {
        setup.within(&["env", &self.variable, "sh", "-c", "LISTEN_PID=$$ exec \"$@\"", "sh"]).start()
    }

    #[track_caller]
    fn wait_for_sockets(&self, count: usize) {
        eventually("the stored sockets", TIMEOUT, || {
            (self.sockets.lock().unwrap().len() == count).then_some(())
        });
    }

    /// Starts the next process, with the stored sockets from the descriptor 3 on.
    fn restart(&self, ended: &Server, changes: &[&str]) -> Server {
        let sockets = self.sockets.lock().unwrap();
        let names: Vec<_> = sockets.keys().cloned().collect();
        // No copy may have a number that another one is about to get.
        let copies: Vec<_> =
            sockets.values().map(|it| rustix::io::fcntl_dupfd_cloexec(it, 100).unwrap()).collect();
        let numbers: Vec<_> = copies.iter().map(|copy| copy.as_raw_fd()).collect();
        let pass = move || {
            for (number, copy) in (3..).zip(&numbers) {
                // SAFETY: the child is about to execute a program, so it no longer uses the replaced descriptor.
                unsafe { libc::dup2(*copy, number) };
            }
            Ok(())
        };
        ended.beside_with(changes, |command| {
            command.env("LISTEN_FDS", names.len().to_string()).env("LISTEN_FDNAMES", names.join(":"));
            // SAFETY: between fork and exec, the closure only makes system calls.
            unsafe { command.pre_exec(pass) };
        })
    }
}

#[test]
fn restarts_under_load_fail_no_call() {
    let (shared, mut versions) = (Shared::new(), Versions::new());
    let systemd = Systemd::start(&shared);
    let mut server = systemd.service(shared.setup());
    systemd.wait_for_sockets(6);
    change_pods(&server, 0, &mut versions);
    let load = shared.load(&server);
    load.expect(&versions);
    for round in 1..=3 {
        assert!(server.stop().success());
        change_pods(&server, round, &mut versions);
        server = systemd.restart(&server, &[]);
        load.expect(&versions);
    }
    load.report();
}

#[test]
fn client_waits_over_a_crash_until_the_next_server_is_ready() {
    let shared = Shared::new();
    let systemd = Systemd::start(&shared);
    let mut killed = systemd.service(shared.setup().examples());
    systemd.wait_for_sockets(6);
    kill_process(Pid::from_raw(killed.pid().cast_signed()).unwrap(), Signal::KILL).unwrap();
    killed.wait();
    let waiting = UnixStream::connect(killed.socket()).unwrap();
    let mut waiting = RawClient::over(waiting, &[]);
    let call = waiting.call(LIST, &[], &[]);

    let server = systemd.restart(&killed, &["--kubelet-socket=off"]);
    let answer = waiting.finish(call);
    assert!(answer.code() == Code::Ok && !answer.messages()[0].is_empty(), "{answer:?}");
    // A socket that nobody serves would let its clients wait for ever.
    systemd.wait_for_sockets(5);

    let mut second = server.beside_with(&[], |command| {
        command.env_remove("LISTEN_FDS");
    });
    assert_eq!(second.wait().code(), Some(1), "a service is not replaced");
}

#[test]
fn server_that_does_not_become_ready_tells_the_waiting_clients_why() {
    let shared = Shared::new();
    let systemd = Systemd::start(&shared);
    let mut first = systemd.service(shared.plain());
    systemd.wait_for_sockets(2);
    assert!(first.stop().success());
    let server = systemd.restart(&first, &["--manifests=/dev/null"]);
    server.wait_for_log(" serving ");
    let answer = RawClient::connect(&server.socket()).run(LIST, &[], &[]);
    assert_eq!(answer.code(), Code::FailedPrecondition);
}
