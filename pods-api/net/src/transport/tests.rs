//! Tests of the reactor with both drivers and a small test protocol.

mod fairness;
mod lifecycle;
mod pages;
mod serving;
mod stress;
mod work;

use std::collections::VecDeque;
use std::io::{Read as _, Write as _};
use std::os::fd::BorrowedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pods_api_testnode::{Need, can_run};
use tempfile::TempDir;
use work::Work;

use super::{
    Accept, CallerId, CloseReason, DriverKind, Listener, ListenerConfig, Outgoing, Protocol, Reactor,
    ReactorConfig, ReactorResources, ReactorStatus, TransportMode, WorkBudget,
};
use crate::pages::concat_in_pages;
use pods_api_process::testing::{TIMEOUT, eventually};

/// Runs each test with both drivers.
macro_rules! over_both_drivers {
    ($($(#[$attribute:meta])* fn $name:ident($transport:ident) $body:block)+) => {
        mod io_uring {
            use super::*;
            $(#[test] $(#[$attribute])* fn $name() { with_each_sleep(|| { let $transport = TransportMode::IoUring; $body }) })+
        }
        mod epoll {
            use super::*;
            $(#[test] $(#[$attribute])* fn $name() { let $transport = TransportMode::Epoll; $body })+
        }
    };
}
use over_both_drivers;

/// Runs a test of io_uring with each way in which a worker can sleep.
fn with_each_sleep(test: impl Fn()) {
    if can_run(&[Need::IoUring]) {
        for polls in [false, true] {
            eprintln!("the workers prefer poll: {polls}");
            super::sleep::TEST_POLLS.set(polls);
            test();
        }
    }
}

/// A reactor with the test protocol, on a socket in its own directory.
struct Server {
    // Dropped before the directory of its socket.
    reactor: Reactor,
    path: PathBuf,
    world: Arc<World>,
    _directory: Option<TempDir>,
}

/// What the protocols of a server share with the test.
#[derive(Default)]
struct World {
    /// Sent by watching connections whenever it has changed.
    value: AtomicU64,
    wakers: Mutex<Vec<Waker>>,
    /// The caller of the next connections.
    caller: AtomicUsize,
    /// What the workers have done for all connections together.
    work: Mutex<Work>,
    asker: Mutex<Option<Asker>>,
    /// The calls of [`Protocol::record_stall`].
    stalls: AtomicUsize,
}

/// A client whose requests the worker itself sends, so that the test does not depend on the speed of another
/// thread.
struct Asker {
    client: UnixStream,
    /// The work that was done when the open request was sent. `None` if there is none.
    asked_at: Option<Work>,
}

impl World {
    /// Sets the value and notifies every worker.
    fn publish(&self, value: u64) {
        self.value.store(value, Ordering::Relaxed);
        for waker in &*self.wakers.lock().unwrap() {
            waker.wake_by_ref();
        }
    }

    /// Sends the asker's request, unless one is open. The worker calls this while it works for a greedy
    /// caller.
    fn ask(&self) {
        if let Some(asker) = &mut *self.asker.lock().unwrap()
            && asker.asked_at.is_none()
        {
            asker.asked_at = Some(*self.work.lock().unwrap());
            command(&mut asker.client, ASK, 0);
        }
    }
}

impl Server {
    fn start(transport: TransportMode) -> Self {
        Self::with(ReactorConfig { transport, ..ReactorConfig::default() })
    }

    fn with(config: ReactorConfig) -> Self {
        let directory = TempDir::new().unwrap();
        let server = Self::at(directory.path(), config);
        Self { _directory: Some(directory), ..server }
    }

    fn at(directory: &Path, config: ReactorConfig) -> Self {
        // Create the pattern before a worker needs it, because this takes a while.
        pattern(0, 0);
        let path = directory.join("test.sock");
        let world = Arc::new(World::default());
        let listener = Listener::bind(ListenerConfig::new(&path)).unwrap();
        let reactor =
            Reactor::spawn_waiting(&Arc::new(TestAccept(Arc::clone(&world))), ReactorResources::new(config))
                .unwrap();
        reactor.set_listener(listener);
        Self { reactor, path, world, _directory: None }
    }

    fn connect(&self) -> UnixStream {
        connect(&self.path)
    }

    fn status(&self) -> ReactorStatus {
        self.reactor.monitor().status()
    }

    fn closed_for(&self, cause: CloseReason) -> u64 {
        self.status().workers.iter().map(|worker| worker.counters.closed_for(cause)).sum()
    }

    fn total(&self, counter: impl Fn(&super::TransportCounters) -> u64) -> u64 {
        self.status().workers.iter().map(|worker| counter(&worker.counters)).sum()
    }
}

fn connect(path: &Path) -> UnixStream {
    let client = UnixStream::connect(path).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.set_write_timeout(Some(TIMEOUT)).unwrap();
    client
}

/// Sends a command of the test protocol.
fn command(client: &mut UnixStream, command: u8, number: u32) {
    let mut message = [command; COMMAND_BYTES];
    message[1..].copy_from_slice(&number.to_be_bytes());
    client.write_all(&message).unwrap();
}

/// Checks that the connection works.
#[track_caller]
fn assert_answers(client: &mut UnixStream) {
    command(client, SEND, 3);
    let mut answer = [0; 3];
    client.read_exact(&mut answer).unwrap();
    assert_eq!(answer, [0, 1, 2]);
}

/// Reads to the end, and expects `length` bytes of the pattern.
#[track_caller]
fn assert_pattern_and_end(mut client: UnixStream, length: usize) {
    let mut received = Vec::new();
    client.read_to_end(&mut received).unwrap();
    assert_eq!(received.len(), length);
    assert_pattern(&received, 0);
}

#[track_caller]
fn assert_pattern(bytes: &[u8], from: usize) {
    if bytes != pattern(from, bytes.len()) {
        let wrong = bytes.iter().enumerate().find(|(index, byte)| [**byte] != *pattern(from + index, 1));
        panic!("wrong from {wrong:?} on");
    }
}

/// The bytes that the server sends from a position on. The period is a prime, so that the test notices
/// shifted or repeated pieces.
fn pattern(from: usize, length: usize) -> Bytes {
    static PATTERN: LazyLock<Bytes> =
        LazyLock::new(|| (0..PERIOD + (12 << 20)).map(|position| (position % PERIOD) as u8).collect());
    const PERIOD: usize = 251;
    PATTERN.slice(from % PERIOD..from % PERIOD + length)
}

/// The test protocol. A client sends commands of [`COMMAND_BYTES`]: one of the constants below, and a number.
struct TestProtocol {
    world: Arc<World>,
    caller: CallerId,
    input: Vec<u8>,
    output: VecDeque<Bytes>,
    piece: usize,
    is_echo: bool,
    /// The value last sent, in a connection that watches.
    watched: Option<u64>,
    deadline: Option<Instant>,
    /// Whether the world's asker sends its requests when this connection is served.
    is_greedy: bool,
    /// Whether a request of the asker has arrived on this connection.
    is_asked: bool,
    has_quit: bool,
    hangs: bool,
}

const COMMAND_BYTES: usize = 5;
/// Sends this many bytes of the pattern.
const SEND: u8 = b's';
/// Like [`SEND`], from pages that need no copy.
const SEND_PAGES: u8 = b'm';
/// Makes [`SEND`] send pieces of at most this many bytes.
const SET_PIECE: u8 = b'c';
/// Echoes all that follows.
const ECHO: u8 = b'e';
/// Sends the world's value, 8 bytes, now and after each change.
const WATCH: u8 = b'w';
/// Publishes the number as the world's value, and sends the value after each change.
const PUBLISH: u8 = b'n';
/// Sends the byte `t` after this many milliseconds.
const SET_TIMER: u8 = b't';
/// Makes the world's asker send [`ASK`] whenever this connection is served, unless its last request is open.
const BE_GREEDY: u8 = b'g';
/// Sends the [`Work`] that was done since this request was sent.
const ASK: u8 = b'a';
/// Ends the connection.
const QUIT: u8 = b'q';
/// Keeps the connection open through a shutdown.
const HANG: u8 = b'h';
/// Makes the worker panic.
const PANIC: u8 = b'p';

struct TestAccept(Arc<World>);

/// A caller at whose new connections the world's asker sends its requests.
const GREEDY: CallerId = CallerId(1);

impl Accept for TestAccept {
    type Protocol = TestProtocol;

    fn accept(
        self: &Arc<Self>,
        socket: BorrowedFd<'_>,
        _: super::SocketRole,
        waker: &Waker,
        _: Instant,
    ) -> TestProtocol {
        let peer = rustix::net::sockopt::socket_peercred(socket).unwrap();
        assert_eq!(peer.pid, rustix::process::getpid());
        let mut wakers = self.0.wakers.lock().unwrap();
        if !wakers.iter().any(|known| known.will_wake(waker)) {
            wakers.push(waker.clone());
        }
        drop(wakers);
        self.0.work.lock().unwrap().opened += 1;
        let caller = CallerId(self.0.caller.load(Ordering::Relaxed));
        if caller == GREEDY {
            self.0.ask();
        }
        TestProtocol {
            world: Arc::clone(&self.0),
            caller,
            input: Vec::new(),
            output: VecDeque::new(),
            piece: 64 * 1024,
            is_echo: false,
            watched: None,
            deadline: None,
            is_greedy: false,
            is_asked: false,
            has_quit: false,
            hangs: false,
        }
    }
}

impl TestProtocol {
    fn run(&mut self, command: u8, number: usize, now: Instant) {
        match command {
            SEND => {
                let mut from = 0;
                while from < number {
                    let length = self.piece.min(number - from);
                    self.output.push_back(pattern(from, length));
                    from += length;
                }
            }
            SEND_PAGES => self.output.push_back(concat_in_pages(&[pattern(0, number)])),
            SET_PIECE => self.piece = number,
            ECHO => self.is_echo = true,
            WATCH => self.watched = Some(u64::MAX),
            PUBLISH => {
                // Another thread could respond while the worker still handles the request.
                self.watched = Some(self.world.value.load(Ordering::Relaxed));
                return self.world.publish(number as u64);
            }
            SET_TIMER => self.deadline = Some(now + Duration::from_millis(number as u64)),
            BE_GREEDY => self.is_greedy = true,
            ASK => self.is_asked = true,
            QUIT => self.has_quit = true,
            HANG => self.hangs = true,
            PANIC => panic!("the client asked for a panic"),
            unknown => panic!("unknown command {unknown}"),
        }
        self.look();
    }

    /// Sends the world's value if this connection watches and the value has changed.
    fn look(&mut self) {
        if let Some(seen) = &mut self.watched {
            let value = self.world.value.load(Ordering::Relaxed);
            if std::mem::replace(seen, value) != value {
                self.output.push_back(value.to_be_bytes().to_vec().into());
            }
        }
    }
}

impl Protocol for TestProtocol {
    fn caller(&self) -> CallerId {
        self.caller
    }

    fn accepts_bytes(&self) -> bool {
        true
    }

    fn receive(&mut self, bytes: &[u8], now: Instant) {
        self.world.work.lock().unwrap().received_bytes += bytes.len() as u64;
        self.input.extend_from_slice(bytes);
        while !self.is_echo && self.input.len() >= COMMAND_BYTES {
            let rest = self.input.split_off(COMMAND_BYTES);
            let message = std::mem::replace(&mut self.input, rest);
            let number = u32::from_be_bytes(message[1..].try_into().unwrap());
            self.run(message[0], number as usize, now);
        }
        if self.is_echo && !self.input.is_empty() {
            self.output.push_back(std::mem::take(&mut self.input).into());
        }
    }

    fn receive_end(&mut self, _: Instant) {
        self.has_quit = true;
    }

    fn wake(&mut self) {
        self.look();
    }

    fn record_stall(&mut self) {
        self.world.stalls.fetch_add(1, Ordering::Relaxed);
    }

    fn is_behind(&self) -> bool {
        false
    }

    fn wants_wake(&self) -> bool {
        self.watched.is_some()
    }

    fn process(&mut self, out: Option<&mut Outgoing>, budget: &mut WorkBudget, now: Instant) {
        self.world.work.lock().unwrap().turns += 1;
        if self.deadline.take_if(|deadline| *deadline <= now).is_some() {
            self.output.push_back(Bytes::from_static(b"t"));
        }
        if self.is_greedy {
            self.world.ask();
        }
        let Some(out) = out else { return };
        while out.len() < budget.left()
            && let Some(piece) = self.output.pop_front()
        {
            self.world.work.lock().unwrap().sent_bytes += piece.len() as u64;
            out.push(piece);
        }
        if std::mem::take(&mut self.is_asked)
            && let Some(asker) = &mut *self.world.asker.lock().unwrap()
        {
            let before = asker.asked_at.take().unwrap();
            out.push(self.world.work.lock().unwrap().encode_since(before));
        }
    }

    fn waits_for_socket(&self) -> bool {
        !self.output.is_empty() || self.has_quit
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn shutdown(&mut self, _: Instant) {
        self.has_quit |= !self.hangs;
    }

    fn is_done(&self) -> bool {
        self.has_quit && self.output.is_empty()
    }
}

impl Drop for TestProtocol {
    fn drop(&mut self) {
        self.world.work.lock().unwrap().closed += 1;
    }
}
