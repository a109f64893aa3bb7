//! Start and end of the reactor, and its behaviour without io_uring, descriptors or a socket.

use std::os::fd::AsRawFd as _;
use std::thread;

use super::super::testing::{Helper, helper_directory, refuse};
use super::*;
use crate::transport::{Rebound, RingError, StartError};

const THIS: &str = "transport::tests::lifecycle";

fn open_descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").unwrap().count()
}

over_both_drivers! {
    fn shutdown_removes_the_socket_and_lets_connections_finish(transport) {
        let server = Server::start(transport);
        let mut busy = server.connect();
        command(&mut busy, SEND, 4 << 20);
        let mut some = vec![0; 1000];
        busy.read_exact(&mut some).unwrap();
        let path = server.path.clone();
        let reading = thread::spawn(move || {
            eventually("the socket is removed", || !path.exists());
            assert!(UnixStream::connect(&path).is_err());
            let mut rest = Vec::new();
            busy.read_to_end(&mut rest).unwrap();
            assert_eq!(rest.len(), (4 << 20) - 1000);
            assert_pattern(&rest, 1000);
        });
        let outcome = server.reactor.shutdown(Duration::from_secs(20));
        assert!(outcome.in_time && !outcome.has_panicked);
        reading.join().unwrap();
    }

    fn shutdown_closes_connections_that_do_not_finish_in_time(transport) {
        let server = Server::start(transport);
        let mut hanging = server.connect();
        command(&mut hanging, HANG, 0);
        assert_answers(&mut hanging);
        let mut stalled = server.connect();
        command(&mut stalled, SEND, 4 << 20);
        eventually("the server sends to the stalled client", || server.total(|counters| counters.bytes_sent) > 1000);
        let started = Instant::now();
        let outcome = server.reactor.shutdown(Duration::from_millis(100));
        assert!(!outcome.in_time && !outcome.has_panicked);
        assert!(started.elapsed() >= Duration::from_millis(100));
        assert_eq!(hanging.read_to_end(&mut Vec::new()).unwrap(), 0);
    }

    fn dropping_the_reactor_closes_all_connections(transport) {
        let server = Server::start(transport);
        let mut client = server.connect();
        assert_answers(&mut client);
        drop(server);
        assert_eq!(client.read_to_end(&mut Vec::new()).unwrap(), 0);
    }

    fn deleted_socket_is_bound_again_and_connections_continue(transport) {
        let server = Server::start(transport);
        let mut old = server.connect();
        assert_answers(&mut old);
        assert_eq!(server.reactor.check_listener().unwrap(), None);
        for _ in 0..3 {
            // The server may not have accepted this client when its socket is replaced.
            let mut waiting = server.connect();
            std::fs::remove_file(&server.path).unwrap();
            assert_eq!(server.reactor.check_listener().unwrap(), Some(Rebound::SocketDeleted));
            let mut new = server.connect();
            assert_answers(&mut new);
            assert_answers(&mut waiting);
            assert_answers(&mut old);
        }
    }

    fn second_socket_is_served_until_it_is_removed(transport) {
        let server = Server::start(transport);
        let directory = TempDir::new().unwrap();
        let second = Listener::bind(ListenerConfig::new(directory.path().join("second.sock"))).unwrap();
        server.reactor.set_second_socket(Some(second.socket()));
        let mut old = connect(second.path());
        assert_answers(&mut old);
        assert_answers(&mut server.connect());
        std::fs::remove_file(&server.path).unwrap();
        assert_eq!(server.reactor.check_listener().unwrap(), Some(Rebound::SocketDeleted));
        assert_answers(&mut server.connect());
        assert_answers(&mut connect(second.path()));

        // The server may not have accepted this client when the socket is removed.
        let mut waiting = connect(second.path());
        server.reactor.set_second_socket(None);
        for client in [&mut waiting, &mut old, &mut server.connect()] {
            assert_answers(client);
        }
        // The listener has one reference, and this call returns another one.
        eventually("the workers close the socket", || Arc::strong_count(&second.socket()) == 2);
    }

    fn panic_of_a_worker_is_reported(transport) {
        let server = Server::with(ReactorConfig { transport, workers: 2, ..ReactorConfig::default() });
        let mut clients = [server.connect(), server.connect()];
        clients.iter_mut().for_each(assert_answers);
        command(&mut clients[1], PANIC, 0);
        eventually("the worker has ended", || !server.status().workers[1].is_running);
        // The accepting worker continues, and gives no more connections to the other one.
        assert!(server.status().accepting);
        let mut more = [server.connect(), server.connect(), server.connect()];
        more.iter_mut().for_each(assert_answers);
        assert!(server.reactor.shutdown(Duration::from_secs(20)).has_panicked);
    }

    fn all_descriptors_are_closed(transport) {
        let root = TempDir::new().unwrap();
        let name = if transport == TransportMode::Epoll { "epoll" } else { "io_uring" };
        Helper::start(&format!("{THIS}::helper_leaves_nothing_open_on_{name}"), root.path()).passes();
    }

    fn accepting_pauses_without_descriptors(transport) {
        let root = TempDir::new().unwrap();
        let name = if transport == TransportMode::Epoll { "epoll" } else { "io_uring" };
        Helper::start(&format!("{THIS}::helper_runs_out_of_descriptors_on_{name}"), root.path()).passes();
    }
}

#[test]
fn epoll_is_used_if_seccomp_blocks_io_uring() {
    let root = TempDir::new().unwrap();
    Helper::start(&format!("{THIS}::helper_is_refused_a_ring"), root.path()).passes();
}

#[test]
fn connections_continue_with_epoll_if_io_uring_fails() {
    with_each_sleep(|| {
        let root = TempDir::new().unwrap();
        Helper::start(&format!("{THIS}::helper_loses_its_ring"), root.path()).passes();
    });
}

fn leaves_nothing_open(transport: TransportMode) {
    let before = open_descriptors();
    for _ in 0..5 {
        let server = Server::at(&helper_directory(), ReactorConfig { transport, ..ReactorConfig::default() });
        let mut clients: Vec<_> = (0..50).map(|_| server.connect()).collect();
        clients.iter_mut().for_each(assert_answers);
        for client in &mut clients[..10] {
            command(client, SEND, 4 << 20);
        }
        clients.truncate(20);
        let Server { reactor, world, .. } = server;
        reactor.shutdown(Duration::from_millis(50));
        // The wakers in `world` keep the eventfds of the workers open.
        drop((clients, world));
        assert_eq!(open_descriptors(), before);
    }
    assert_eq!(std::fs::read_dir(helper_directory()).unwrap().count(), 0);
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_leaves_nothing_open_on_io_uring() {
    leaves_nothing_open(TransportMode::IoUring);
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_leaves_nothing_open_on_epoll() {
    leaves_nothing_open(TransportMode::Epoll);
}

fn runs_out_of_descriptors(transport: TransportMode) {
    use rustix::net::{AddressFamily, SocketType};
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    // The clients are in this process, too. Create their sockets before the limit is lowered.
    let sockets: Vec<_> = (0..40)
        .map(|_| rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None).unwrap())
        .collect();
    let next = rustix::io::fcntl_dupfd_cloexec(&sockets[0], 0).unwrap();
    let limit = next.as_raw_fd() as u64 + 20;
    drop(next);
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: Some(limit), maximum }).unwrap();
    let server = Server::at(&helper_directory(), ReactorConfig { transport, ..ReactorConfig::default() });

    let address = rustix::net::SocketAddrUnix::new(&server.path).unwrap();
    let mut clients: Vec<UnixStream> = sockets
        .into_iter()
        .map(|socket| {
            rustix::net::connect(&socket, &address).unwrap();
            socket.into()
        })
        .collect();
    eventually("accepting is paused", || !server.status().accepting);
    let served = server.status().connections;
    assert!(served < 20, "{served} served");
    assert!(server.total(|counters| counters.accept_pauses) > 0);
    for client in &mut clients[..served] {
        assert_answers(client);
    }
    // When a served client closes, the server accepts a waiting one.
    for mut client in clients.drain(..) {
        assert_answers(&mut client);
    }
    eventually("the worker accepts clients again", || server.status().accepting);
    assert_eq!(server.total(|counters| counters.connections), 40);
    assert_eq!(server.total(|counters| counters.refused), 0);
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_runs_out_of_descriptors_on_io_uring() {
    runs_out_of_descriptors(TransportMode::IoUring);
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_runs_out_of_descriptors_on_epoll() {
    runs_out_of_descriptors(TransportMode::Epoll);
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_is_refused_a_ring() {
    refuse(libc::SYS_io_uring_setup);
    let server = Server::at(&helper_directory(), ReactorConfig::default());
    for worker in &server.status().workers {
        assert_eq!(worker.driver, DriverKind::Epoll);
        let refusal = worker.refusal.as_deref();
        assert!(matches!(refusal, Some(RingError::Seccomp { call: "io_uring_setup" })), "{refusal:?}");
    }
    let mut client = server.connect();
    assert_answers(&mut client);
    drop(server);

    let config = ReactorConfig { transport: TransportMode::IoUring, ..ReactorConfig::default() };
    let accept = Arc::new(TestAccept(Arc::default()));
    let Err(StartError::IoUring(cause)) = Reactor::spawn_waiting(&accept, ReactorResources::new(config))
    else {
        panic!("started")
    };
    assert!(cause.to_string().contains("seccomp"), "{cause}");
}

#[test]
#[ignore = "runs in a process of its own, started by other tests"]
fn helper_loses_its_ring() {
    let server = Server::at(&helper_directory(), ReactorConfig::default());
    assert!(server.status().workers.iter().all(|worker| worker.driver == DriverKind::IoUring));
    let mut idle: Vec<_> = (0..20).map(|_| server.connect()).collect();
    idle.iter_mut().for_each(assert_answers);
    let mut watching = server.connect();
    command(&mut watching, WATCH, 0);
    watching.read_exact(&mut [0; 8]).unwrap();
    let mut sending: Vec<_> = (0..4).map(|_| server.connect()).collect();
    for client in &mut sending {
        command(client, SEND, 4 << 20);
        client.read_exact(&mut [0; 100]).unwrap();
    }
    let open = server.status().connections;

    refuse(libc::SYS_io_uring_enter);
    // The rings fail when they send these responses.
    for client in &mut idle {
        assert_answers(client);
    }
    server.world.publish(7);
    let mut value = [0; 8];
    watching.read_exact(&mut value).unwrap();
    assert_eq!(u64::from_be_bytes(value), 7);
    for (index, client) in sending.iter_mut().enumerate() {
        let mut rest = vec![0; (4 << 20) - 100];
        client.read_exact(&mut rest).unwrap_or_else(|error| panic!("connection {index}: {error}"));
        assert_pattern(&rest, 100);
        assert_answers(client);
    }
    let status = server.status();
    for worker in &status.workers {
        assert_eq!(worker.driver, DriverKind::Epoll);
        let refusal = worker.refusal.as_deref();
        assert!(matches!(refusal, Some(RingError::Seccomp { call: "io_uring_enter" })), "{refusal:?}");
    }
    assert_eq!((status.connections, server.closed_for(CloseReason::DriverFailed)), (open, 0));
    let mut new = server.connect();
    assert_answers(&mut new);
    assert!(server.reactor.shutdown(Duration::from_secs(20)).in_time);
}
