//! A connection: its state, its handshake, its deadlines and its end.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;

use super::config::Http2Config;
use super::error::{ConnectionError, ErrorCode};
use super::events::{ConnectionEvent, StreamId};
use super::field_class::FieldClass;
use super::flow::{DEFAULT_WINDOW, ReceiveWindow};
use super::frame::{self, FrameKind};
use super::hpack::Decoder;
use super::rates::FrameMeter;
use super::request::IncompleteBlock;
use super::request_cache::RequestCache;
use super::sender::Sender;
use super::stalls::StallChecks;
use super::streams::{StreamEnd, Streams};

/// How long a graceful shutdown waits for the answer to its PING.
const SHUTDOWN_PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long after its start a connection can still send its first request to a server that stops.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The payload of the PING of a graceful shutdown.
pub(super) const SHUTDOWN_PING: [u8; 8] = *b"draining";
/// The last stream identifier of a GOAWAY that does not refuse any stream yet (RFC 9113 section 6.8).
const NO_LAST_STREAM: u32 = 0x7fff_ffff;
/// The event queue is kept up to this capacity. It grows beyond that if a client sends many small frames at
/// once.
const KEPT_EVENTS: usize = 256;
/// An estimate of the memory that an open stream needs for its state, its list entries and its field blocks.
const STREAM_BYTES: usize = 1024;
/// The most WINDOW_UPDATE frames that a client can still send for earlier responses.
const WINDOW_UPDATE_CREDIT: u32 = 1 << 20;

/// The phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionPhase {
    /// This number of bytes of the client's preface has arrived.
    Preface(usize),
    /// The preface is complete. The next frame must be SETTINGS.
    Settings,
    Open,
    /// The connection reads nothing more, but can still send queued control frames.
    Closed,
}

/// The stage of a graceful shutdown (RFC 9113 section 6.8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShutdownStage {
    Running,
    /// The server stops, but first waits for the request for which the client has just connected.
    Deferred {
        until: Instant,
    },
    /// The server has announced the shutdown. It still accepts requests, because the client may have sent
    /// them before it received the announcement.
    Announced {
        until: Instant,
    },
    /// The server has sent the last stream identifier, and refuses later streams.
    LastStreamFixed,
}

/// Limits the rates of frames that a peer could abuse.
#[derive(Debug)]
pub(super) struct FrameMeters {
    pub(super) pings: FrameMeter,
    pub(super) settings: FrameMeter,
    pub(super) resets: FrameMeter,
    pub(super) window_updates: FrameMeter,
    pub(super) no_op_frames: FrameMeter,
}

/// The server side of one HTTP/2 connection.
///
/// The fields that sending needs come first, so that they use few lines of the processor's caches.
#[derive(Debug)]
#[repr(C)]
pub struct Connection {
    pub(super) config: Arc<Http2Config>,
    /// The time of the owner's last call.
    pub(super) now: Instant,
    pub(super) phase: ConnectionPhase,
    pub(super) shutdown_stage: ShutdownStage,
    /// When the client must have acknowledged the server's SETTINGS. `None` if it has.
    pub(super) handshake_until: Option<Instant>,
    /// Since when the connection has no streams. `None` if it has some.
    pub(super) idle_since: Option<Instant>,
    /// A field block that continues in CONTINUATION frames.
    pub(super) block: Option<Box<IncompleteBlock>>,
    pub(super) stalls: StallChecks,
    pub(super) events: VecDeque<ConnectionEvent>,
    /// The size of the header sections in `events`, in bytes.
    pub(super) pending_heads: usize,
    /// The beginning of an incomplete frame.
    pub(super) partial: Vec<u8>,
    pub(super) receive_window: ReceiveWindow,
    /// The size of all queued response bodies, in bytes.
    pub(super) queued: usize,
    pub(super) streams: Streams,
    pub(super) send: Sender,
    pub(super) meters: FrameMeters,
    /// The highest stream identifier that the peer has used.
    pub(super) last_stream: u32,
    pub(super) decoder: Decoder<FieldClass>,
    pub(super) request_cache: RequestCache,
    /// The buffer for the fields of a block while it is decoded.
    pub(super) fields: Vec<u8>,
    /// The memory for received header sections and bodies, so that these need no allocation each.
    pub(super) arena: BytesMut,
}

impl Connection {
    /// Creates the state of an accepted connection. The server sends its SETTINGS after the client's preface,
    /// so that it can answer a client of HTTP/1.1 in that protocol.
    #[must_use]
    pub fn server(config: impl Into<Arc<Http2Config>>, now: Instant) -> Self {
        let config = config.into();
        Self {
            phase: ConnectionPhase::Preface(0),
            shutdown_stage: ShutdownStage::Running,
            now,
            events: VecDeque::new(),
            pending_heads: 0,
            partial: Vec::new(),
            block: None,
            decoder: Decoder::new(config.header_table_size),
            request_cache: RequestCache::default(),
            fields: Vec::new(),
            arena: BytesMut::new(),
            streams: Streams::default(),
            last_stream: 0,
            receive_window: ReceiveWindow::new(config.connection_window.max(DEFAULT_WINDOW)),
            meters: FrameMeters {
                pings: FrameMeter::new(config.pings, config.pings.burst, now),
                settings: FrameMeter::new(config.settings, 0, now),
                resets: FrameMeter::new(config.resets, 0, now),
                window_updates: FrameMeter::new(config.window_updates, WINDOW_UPDATE_CREDIT, now),
                no_op_frames: FrameMeter::new(config.no_op_frames, 0, now),
            },
            send: Sender::new(),
            queued: 0,
            stalls: StallChecks::default(),
            handshake_until: Some(now + config.handshake_timeout),
            idle_since: Some(now),
            config,
        }
    }

    /// Removes the next event. [`Connection::receive`], [`Connection::gather`] and [`Connection::timeout`]
    /// can add new ones. The owner can handle them later, but the connection refuses requests while too many
    /// wait.
    pub fn next_event(&mut self) -> Option<ConnectionEvent> {
        let Some(event) = self.events.pop_front() else {
            if self.events.capacity() > KEPT_EVENTS {
                self.events = VecDeque::new();
            }
            return None;
        };
        if let ConnectionEvent::Request { head, .. } = &event {
            self.pending_heads -= head.size();
        }
        Some(event)
    }

    /// Whether [`Connection::next_event`] has more.
    #[must_use]
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Whether a stream is open. The peer can reset a stream before the owner has handled its events.
    #[must_use]
    pub fn is_open(&self, stream: StreamId) -> bool {
        self.streams.get(stream).is_some()
    }

    /// Counts bytes of a request's body as consumed, so that the peer may send more.
    pub fn consume(&mut self, stream: StreamId, bytes: usize) {
        let Some(open) = self.streams.get_mut(stream) else { return };
        let bytes = open.unconsumed.min(u32::try_from(bytes).unwrap_or(u32::MAX));
        open.unconsumed -= bytes;
        if open.is_receiving
            && let Some(increment) = open.receive_window.consume(bytes)
        {
            frame::append_window_update(&mut self.send.control, stream.number, increment);
        }
        self.return_window(bytes);
    }

    /// The number of streams that are open, or whose responses have not been sent completely.
    #[must_use]
    pub fn open_streams(&self) -> usize {
        self.streams.len()
    }

    /// Estimates the memory that the connection uses because of its peer, in bytes: for unread responses,
    /// requests that the owner has not handled, incomplete frames and field blocks, and the state of each
    /// open stream.
    #[must_use]
    pub fn estimated_bytes(&self) -> usize {
        let block = self.block.as_ref().map_or(0, |block| block.held_bytes());
        let received = self.pending_heads + self.receive_window.unconsumed() as usize;
        let control = self.send.control.len();
        self.queued + control + received + self.partial.len() + block + self.streams.len() * STREAM_BYTES
    }

    /// The memory that the connection uses, in bytes, without the bodies of requests and responses. This is
    /// for tests, because it takes longer than [`Connection::estimated_bytes`].
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let block = self.block.as_ref().map_or(0, |block| block.held_bytes());
        size_of::<Self>()
            + self.events.capacity() * size_of::<ConnectionEvent>()
            + self.pending_heads
            + self.partial.capacity()
            + block
            + self.decoder.held_bytes()
            + self.request_cache.held_bytes()
            + self.fields.capacity()
            + self.arena.capacity()
            + self.streams.held_bytes()
            + self.send.held_bytes()
            + self.stalls.held_bytes()
    }

    /// Like [`Connection::shutdown`], but lets a new connection send one request first. A client whose first
    /// call gets only a GOAWAY may fail instead of connecting again.
    pub fn shutdown_after_first_request(&mut self, now: Instant) {
        let is_new = self.last_stream == 0 && self.shutdown_stage == ShutdownStage::Running;
        // A connection that has never had a stream is idle since it was opened.
        let first_request_until = self.idle_since.map(|opened| opened + FIRST_REQUEST_TIMEOUT);
        match first_request_until {
            Some(until) if is_new && now < until => self.shutdown_stage = ShutdownStage::Deferred { until },
            _ => self.shutdown(now),
        }
    }

    /// Starts a graceful shutdown (RFC 9113 section 6.8): sends GOAWAY, accepts requests for about one more
    /// round trip, and closes the connection after its last stream.
    pub fn shutdown(&mut self, now: Instant) {
        self.now = now;
        let has_begun =
            !matches!(self.shutdown_stage, ShutdownStage::Running | ShutdownStage::Deferred { .. });
        if has_begun || self.phase == ConnectionPhase::Closed {
            return;
        }
        if let ConnectionPhase::Preface(_) = self.phase {
            self.close(ErrorCode::NO_ERROR, "the server is shutting down");
            return;
        }
        self.shutdown_stage = ShutdownStage::Announced { until: now + SHUTDOWN_PING_TIMEOUT };
        frame::append_goaway(&mut self.send.control, NO_LAST_STREAM, ErrorCode::NO_ERROR, "");
        frame::append(&mut self.send.control, FrameKind::PING, 0, 0, &SHUTDOWN_PING);
    }

    /// Refuses new streams from now on, and sends the last stream identifier.
    pub(super) fn fix_last_stream(&mut self) {
        if self.shutdown_stage != ShutdownStage::LastStreamFixed {
            self.shutdown_stage = ShutdownStage::LastStreamFixed;
            frame::append_goaway(&mut self.send.control, self.last_stream, ErrorCode::NO_ERROR, "");
        }
        self.close_if_drained();
    }

    /// When to call [`Connection::timeout`].
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.phase == ConnectionPhase::Closed {
            return None;
        }
        let next_shutdown_step = match self.shutdown_stage {
            ShutdownStage::Running => self.idle_deadline(),
            ShutdownStage::Deferred { until } | ShutdownStage::Announced { until } => Some(until),
            ShutdownStage::LastStreamFixed => None,
        };
        let deadlines =
            [self.handshake_until, self.block_deadline(), next_shutdown_step, self.next_stall_check()];
        deadlines.into_iter().flatten().min()
    }

    /// When the incomplete field block must be complete, if there is one.
    fn block_deadline(&self) -> Option<Instant> {
        self.block.as_ref().map(|block| block.since + self.config.header_timeout)
    }

    /// When the connection shuts down because it has no streams. `None` if it has some, or may stay idle.
    fn idle_deadline(&self) -> Option<Instant> {
        Some(self.idle_since? + self.config.idle_timeout?)
    }

    /// Handles the deadlines that have passed.
    pub fn timeout(&mut self, now: Instant) {
        self.now = now;
        let has_passed = |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= now);
        if !has_passed(self.deadline()) {
            return;
        }

        if has_passed(self.next_stall_check()) {
            self.reset_stalled();
        } else if has_passed(self.handshake_until) {
            self.fail(ConnectionError::new(ErrorCode::SETTINGS_TIMEOUT, "the handshake took too long"));
        } else if has_passed(self.block_deadline()) {
            self.fail(ConnectionError::calm("a field block took too long"));
        } else if matches!(self.shutdown_stage, ShutdownStage::Announced { .. }) {
            // The client has not answered the PING of the shutdown.
            self.fix_last_stream();
        } else {
            // The connection was idle for too long, or a deferred shutdown has waited long enough.
            self.shutdown(now);
        }
    }

    /// Whether the connection can be closed after the owner has sent everything that it has gathered.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.phase == ConnectionPhase::Closed && self.send.control.is_empty()
    }

    /// Closes the connection because the peer has closed its side. Sends nothing more, because HTTP/2 has no
    /// half-closed connections.
    pub fn receive_end(&mut self, now: Instant) {
        self.now = now;
        if self.phase != ConnectionPhase::Closed {
            self.close(ErrorCode::NO_ERROR, "the peer closed the connection");
            self.send.control.clear();
        }
    }

    /// Closes the connection, and sends the reason to the peer.
    pub(super) fn fail(&mut self, error: ConnectionError) {
        frame::append_goaway(&mut self.send.control, self.last_stream, error.code, error.reason);
        self.close(error.code, error.reason);
    }

    /// Closes the connection. Drops everything but queued control frames.
    pub(super) fn close(&mut self, code: ErrorCode, reason: &'static str) {
        self.phase = ConnectionPhase::Closed;
        self.streams = Streams::default();
        self.queued = 0;
        self.send.remove_streams();
        self.stalls = StallChecks::default();
        self.partial = Vec::new();
        self.block = None;
        self.events.push_back(ConnectionEvent::ConnectionClosed { code, reason });
    }

    /// Closes the connection if a graceful shutdown has nothing more to wait for.
    fn close_if_drained(&mut self) {
        let is_drained = self.shutdown_stage == ShutdownStage::LastStreamFixed && self.streams.len() == 0;
        if is_drained && self.phase != ConnectionPhase::Closed {
            self.close(ErrorCode::NO_ERROR, "the connection was drained");
        }
    }

    /// Closes a stream.
    pub(super) fn close_stream(&mut self, stream: StreamId, end: StreamEnd) {
        let Some(open) = self.streams.get(stream) else { return };
        let send_state = open.send_state;
        self.queued -= open.queued;
        let unconsumed = self.streams.close(stream, end);
        self.send.count_closed(send_state, &self.streams);
        self.stalls.remove_closed(&self.streams);
        self.return_window(unconsumed);
        if self.streams.len() == 0 {
            self.idle_since = Some(self.now);
            self.close_if_drained();
        }
    }

    /// Counts received bytes as consumed in the connection's window, so that the peer may send more.
    pub(super) fn return_window(&mut self, bytes: u32) {
        if let Some(increment) = self.receive_window.consume(bytes) {
            frame::append_window_update(&mut self.send.control, 0, increment);
        }
    }
}
