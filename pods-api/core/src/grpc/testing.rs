//! A whole server without threads and sockets, and clients that send frames to it. For tests and fuzz
//! targets.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "test code; fuzz targets use a part of it"
)]

mod script;

pub use script::play;

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use pods_api_net::http2::ErrorCode;
use pods_api_net::http2::hpack::Decoder;
use pods_api_net::http2::testing::{
    Collect, Frame, block, data, frames, handshake, headers, rst_stream, window_update,
};
use pods_api_net::transport::{Outgoing, Protocol as _, WorkBudget};

use super::connection::GrpcConnection;
use super::counters::RequestCounters;
use super::server::GrpcServer;
use crate::access::{Identity, NoProcesses, Peer, Policy, RateConfig, Resource, ResourceLimits, Shares};
use crate::pod::testing::PodSketch;
use crate::pod::{ArcCell, ByteMeter, Now, PodStore, SourceId, StoreConfig, StoreWriter, Update};
use crate::service::{OpenLists, RefusalLog, Service};
use crate::watch::{Hub, Publisher};

/// After so many changes, [`play`] creates a new server. The history evicts changes from 4,096 on, and frees
/// them some time later, so that the memory in use is not known exactly.
const MAX_CHANGES: u64 = 2048;

/// How many pods a new server has.
pub(crate) const PODS: usize = 3;

/// A server whose store and services run only when the test calls them.
#[derive(Debug)]
pub struct Node {
    server: Arc<GrpcServer>,
    writer: StoreWriter<(OpenLists, Publisher)>,
    meter: ByteMeter,
    runtime: tokio::runtime::Runtime,
    version: u64,
}

/// A client with one connection, and what it has received.
pub struct Client {
    connection: GrpcConnection,
    now: Instant,
    decoder: Decoder<()>,
    answers: HashMap<u32, Answer>,
    /// The answer on streams that have received nothing.
    nothing: Answer,
    /// Whether the client sends WINDOW_UPDATE for received DATA.
    pub(crate) opens_windows: bool,
}

/// What the client has received on one stream.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    /// Every field of the header and trailer sections.
    pub(crate) fields: HashMap<String, String>,
    pub(crate) body: Vec<u8>,
    pub(crate) reset: Option<ErrorCode>,
    pub(crate) has_ended: bool,
}

impl Default for Node {
    /// A server with the default limits, and no rate limit.
    fn default() -> Self {
        let tokens = NonZeroU32::MAX;
        let unlimited = RateConfig { per_second: tokens, burst: tokens, ..RateConfig::default() };
        Self::with(Shares::new(ResourceLimits::default(), unlimited))
    }
}

impl Node {
    pub(crate) fn with(shares: Shares) -> Self {
        Self::with_policy(shares, Policy::for_root_and(1))
    }

    pub(crate) fn with_policy(shares: Shares, policy: Policy) -> Self {
        let snapshots = Arc::new(ArcCell::default());
        let meter = ByteMeter::default();
        let (hub, publisher) = Hub::new(snapshots.clone(), meter.clone(), usize::MAX);
        let lists = OpenLists::new(meter.clone(), &shares);
        let (store, writer, _) = PodStore::without_thread(
            &StoreConfig::default(),
            snapshots,
            meter.clone(),
            (lists.clone(), publisher),
        );
        let service = Service {
            store,
            hub,
            lists,
            policy,
            identify: Arc::new(NoProcesses),
            locate: Arc::new(NoProcesses),
            has_sandboxes: false,
            shares,
            refusals: RefusalLog::default(),
            watch_buffer: 1024,
            reporter: std::sync::OnceLock::new(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let others = tonic::service::Routes::default();
        let server = GrpcServer::new(Arc::new(service), others, runtime.handle().clone());
        let mut node = Self { server, writer, meter, runtime, version: 0 };
        let pods = (0..PODS).map(|number| PodSketch::new(&format!("u{number}")).source_pod()).collect();
        node.writer.apply([Update::Set { source: SourceId::Manifest, pods }], Now::read());
        node
    }

    /// Checks that the server uses no resources for calls.
    pub(crate) fn assert_unused(&self) {
        let Service { hub, shares, .. } = self.service();
        for resource in [
            Resource::Watches,
            Resource::Masks,
            Resource::Lookups,
            Resource::Bytes,
            Resource::UnadmittedBytes,
        ] {
            assert_eq!(shares.held(resource), 0, "{resource:?}");
        }
        assert_eq!((hub.watcher_count(), hub.view_count()), (0, 0));
        assert_eq!(self.old_pod_bytes(), 0, "bytes of old pods are kept");
    }

    /// The memory of old pods and of events that only clients keep.
    pub(crate) fn old_pod_bytes(&self) -> u64 {
        let Service { store, hub, lists, .. } = self.service();
        let kept = store.load().held_bytes() as u64 + hub.stats().history_bytes();
        ((self.meter.bytes() + lists.outdated_bytes()) as u64).abs_diff(kept)
    }

    pub(crate) fn counters(&self) -> &RequestCounters {
        self.server.counters()
    }

    pub(crate) fn service(&self) -> &Service {
        &self.server.service
    }

    /// Publishes a new state of a pod.
    pub(crate) fn change(&mut self, uid: &str) {
        self.put(PodSketch::new(uid));
    }

    /// Publishes this state of a pod.
    pub(crate) fn put(&mut self, sketch: PodSketch) {
        self.version += 1;
        let pods = vec![sketch.generation(self.version).source_pod()];
        let update = Update::Changes { source: SourceId::Manifest, pods, gone: Vec::new() };
        self.writer.apply([update], Now::read());
    }

    /// Runs the tower services until they wait.
    pub(crate) fn run_services(&self) {
        self.runtime.block_on(async {
            for _ in 0..32 {
                tokio::task::yield_now().await;
            }
        });
    }

    /// Connects as a user, and completes the handshake.
    pub(crate) fn connect(&self, uid: u32) -> Client {
        self.connect_as(Peer { identity: Identity::Host, ..Peer::unknown(uid, uid) })
    }

    /// Connects as any peer, and completes the handshake.
    pub(crate) fn connect_as(&self, peer: Peer) -> Client {
        let now = Instant::now();
        let caller = self.service().caller(peer);
        let connection = self.server.connect(caller, Waker::noop(), now);
        let mut client = Client {
            connection,
            now,
            decoder: Decoder::new(4096),
            answers: HashMap::new(),
            nothing: Answer::default(),
            opens_windows: true,
        };
        client.send(&handshake());
        client
    }
}

impl Client {
    /// Sends bytes, and receives what the server sends.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.connection.receive(bytes, self.now);
        self.read();
    }

    /// Sends bytes, without a turn for the server to answer.
    pub(crate) fn send_only(&mut self, bytes: &[u8]) {
        self.connection.receive(bytes, self.now);
    }

    /// Begins a call: its header section with these further fields.
    pub(crate) fn begin(&mut self, stream: u32, path: &str, more: &[(&str, &str)]) {
        self.send(&begin(stream, path, more));
    }

    /// Ends a request with its one message.
    pub(crate) fn end(&mut self, stream: u32, message: &[u8]) {
        self.send(&end(stream, message));
    }

    /// A whole request.
    pub(crate) fn call(&mut self, stream: u32, path: &str, message: &[u8]) {
        self.send(&[begin(stream, path, &[]), end(stream, message)].concat());
    }

    /// Cancels a call.
    pub(crate) fn cancel(&mut self, stream: u32) {
        self.send(&rst_stream(stream, ErrorCode::CANCEL));
    }

    /// Lets time pass.
    pub(crate) fn wait(&mut self, time: Duration) {
        self.now += time;
        self.read();
    }

    /// Wakes the connection, as its worker does after a publication or an answer of a service.
    pub(crate) fn wake(&mut self) {
        self.notify();
        self.read();
    }

    /// Notifies the connection of new messages, but gives it no turn.
    pub(crate) fn notify(&mut self) {
        self.connection.wake();
    }

    /// Does what the worker does if the client has stopped reading from the socket.
    #[cfg(test)]
    pub(crate) fn stall(&mut self) {
        self.connection.record_stall();
    }

    /// Does what the worker does after a change of the entries.
    #[cfg(test)]
    pub(crate) fn recheck(&mut self) {
        if self.connection.recheck(self.now) {
            self.read();
        }
    }

    /// Whether the server still reads from the socket.
    pub(crate) fn accepts_bytes(&self) -> bool {
        self.connection.accepts_bytes()
    }

    /// Whether the server closes the socket.
    pub(crate) fn is_gone(&self) -> bool {
        self.connection.is_done()
    }

    /// Streams that the server has open.
    pub(crate) fn open_streams(&self) -> usize {
        self.connection.open_streams()
    }

    /// What the client has received on a stream.
    pub(crate) fn answer(&self, stream: u32) -> &Answer {
        self.answers.get(&stream).unwrap_or(&self.nothing)
    }

    /// Receives everything that the server sends.
    fn read(&mut self) {
        while self.turn() {}
    }

    /// Gives the connection one turn, and receives what it sends. Returns whether it may have more to do.
    pub(crate) fn turn(&mut self) -> bool {
        let mut out = Outgoing::default();
        self.connection.process(Some(&mut out), &mut WorkBudget::default(), self.now);
        let bytes: Vec<u8> = out.chunks().flat_map(|chunk| chunk.to_vec()).collect();
        let mut windows = Vec::new();
        for frame in frames(&bytes) {
            self.receive_frame(&frame, &mut windows);
        }
        self.connection.receive(&windows, self.now);
        !bytes.is_empty() || self.connection.is_behind()
    }

    /// Adds a frame to the answer of its stream. Appends the WINDOW_UPDATEs that the client sends for it to
    /// `windows`.
    fn receive_frame(&mut self, frame: &Frame, windows: &mut Vec<u8>) {
        if frame.stream == 0 {
            return;
        }
        let answer = self.answers.entry(frame.stream).or_default();
        if frame.is_headers() {
            let mut fields = Collect::default();
            self.decoder.decode(&frame.payload, &mut fields).expect("the server's field blocks are valid");
            let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
            answer.fields.extend(fields.0.iter().map(|(name, value)| (text(name), text(value))));
        } else if frame.is_data() {
            answer.body.extend_from_slice(&frame.payload);
            if self.opens_windows && !frame.payload.is_empty() {
                let length = u32::try_from(frame.payload.len()).expect("a frame's length");
                windows.extend(window_update(0, length));
                windows.extend(window_update(frame.stream, length));
            }
        } else if frame.is_reset() {
            answer.reset = Some(ErrorCode::from_u32(frame.u32_at(0)));
        }
        if frame.ends_stream() || answer.reset.is_some() {
            answer.has_ended = true;
        }
    }
}

impl Answer {
    /// The number and the message of the gRPC status.
    pub(crate) fn status(&self) -> (&str, &str) {
        let field = |name| self.fields.get(name).map_or("", String::as_str);
        (field("grpc-status"), field("grpc-message"))
    }

    /// How many complete messages have arrived.
    pub(crate) fn messages(&self) -> usize {
        let mut rest = &*self.body;
        let mut count = 0;
        while let Some((&[_flag, a, b, c, d], after_prefix)) = rest.split_first_chunk() {
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            let Some(after_message) = after_prefix.get(length..) else { break };
            rest = after_message;
            count += 1;
        }
        count
    }
}

/// The header section of a call.
pub(crate) fn begin(stream: u32, path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "localhost"),
        ("te", "trailers"),
        ("content-type", "application/grpc"),
    ];
    headers(stream, 0, &block(&[&fields, more].concat()))
}

/// The end of a request: its one message.
pub(crate) fn end(stream: u32, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("a message's length").to_be_bytes();
    data(stream, 1, &[&[0], &length[..], message].concat())
}
