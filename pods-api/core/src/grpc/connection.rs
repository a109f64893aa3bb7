//! One client connection: joins the HTTP/2 state machine with the client's calls.
//!
//! Runs on the connection's worker thread. The connection admits or rejects a call when its header section
//! arrives, before it stores any of the message. [`Calls`] serves the calls. When the caller's budget is
//! spent, the rest of the work waits for the next turn of the connection.

use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use bytes::Bytes;
use pods_api_net::http2::frame::MIN_MAX_FRAME_SIZE;
use pods_api_net::http2::{self, ConnectionEvent, ErrorCode, RequestHead, StreamId};
use pods_api_net::transport::{CallerId, Outgoing, Protocol, WorkBudget};
use tonic::Code;

use super::calls::Calls;
use super::head::{CallHead, Route};
use super::limits::{
    EVENT_COST, HEADER_BYTE_COST, HTTP2_CONFIG, LEAST_SENT, REJECTED_HTTP2_CONFIG, REJECTION_COST,
};
use super::response;
use super::server::GrpcServer;
use super::status::Status;
use crate::access::MeteredConnection;
use crate::service::{Caller, ConnectionShare};

/// The state machine of one connection.
///
/// The fields that an event of a watch needs are side by side, here and in the structs inside, which
/// `repr(C)` ensures. The worker serves hundreds of other connections between two events, so the processor's
/// caches no longer contain this one. Loading its memory takes most of the server's time for an event.
#[repr(C)]
pub struct GrpcConnection {
    server: Arc<GrpcServer>,
    caller: Arc<Caller>,
    /// What this connection uses of the caller's share.
    share: ConnectionShare,
    /// Counts for the caller's rule or entry.
    metered: MeteredConnection,
    /// The bytes that wait for the socket to send them.
    sending: usize,
    /// Whether the next turn begins with the messages of open calls, not with new requests.
    serves_calls_first: bool,
    /// Whether the client has sent something since the last frames were gathered, such as a WINDOW_UPDATE.
    has_received: bool,
    /// Whether the caller's entry has changed. The connection then rejects all calls, and closes.
    is_outdated: bool,
    calls: Calls,
    http2: http2::Connection,
}

impl GrpcConnection {
    /// Starts a connection of `caller`. If the caller has too many connections, this one rejects all calls
    /// with the reason. If the caller also has too many rejected connections, this one closes at once.
    pub(super) fn new(server: Arc<GrpcServer>, caller: Caller, waker: Waker, now: Instant) -> Self {
        let share = server.service.open_connection(&caller);
        let metered = server.service.meter_connection(&caller);
        let caller = Arc::new(caller);
        let config = if share.is_rejected() { &REJECTED_HTTP2_CONFIG } else { &HTTP2_CONFIG };
        let mut http2 = http2::Connection::server(Arc::clone(config), now);
        if share.must_close() {
            http2.receive_end(now);
        }
        let calls = Calls::new(server.clone(), caller.clone(), waker, now);
        Self {
            server,
            caller,
            share,
            metered,
            sending: 0,
            serves_calls_first: false,
            has_received: false,
            is_outdated: false,
            calls,
            http2,
        }
    }

    /// Handles HTTP/2 events until the budget is spent.
    fn take_events(&mut self, budget: &mut WorkBudget, now: Instant) {
        while !budget.is_spent()
            && let Some(event) = self.http2.next_event()
        {
            budget.spend(EVENT_COST);
            let Self { http2, calls, .. } = self;
            match event {
                // The client has cancelled the call while it waited.
                ConnectionEvent::Request { stream, .. } if !http2.is_open(stream) => {}
                ConnectionEvent::Request { stream, head, end_stream } => {
                    budget.spend(head.size() * HEADER_BYTE_COST);
                    self.start_call(stream, &head, budget, now);
                    if end_stream {
                        self.calls.receive_data(&mut self.http2, stream, &Bytes::new(), true, budget);
                    }
                }
                ConnectionEvent::Data { stream, data, end_stream } => {
                    http2.consume(stream, data.len());
                    if end_stream {
                        // The call may be answered now, which checks the caller's memory. Many calls can
                        // end in one turn, so the count from the end of the last turn is outdated.
                        self.count_bytes();
                    }
                    self.calls.receive_data(&mut self.http2, stream, &data, end_stream, budget);
                }
                ConnectionEvent::Writable { stream } => calls.pump(http2, stream, budget),
                // HTTP/2 resets a stream with this code if the client does not read it.
                ConnectionEvent::Reset { stream, code: ErrorCode::ENHANCE_YOUR_CALM } => {
                    calls.remove_stalled(stream);
                }
                ConnectionEvent::Reset { stream, .. } => {
                    calls.remove(stream, Code::Cancelled);
                }
                ConnectionEvent::ConnectionClosed { .. } => calls.remove_all(budget),
            }
        }
    }

    /// Starts a call when its header section has arrived.
    fn start_call(&mut self, stream: StreamId, head: &RequestHead, budget: &mut WorkBudget, now: Instant) {
        if self.is_outdated {
            return self.reject(stream, &outdated(), budget);
        }
        let was_rejected = self.share.is_rejected();
        if !self.share.is_admitted() {
            // The policy may have decided since the last call.
            self.server.service.update_connection(&self.caller, &mut self.share);
            self.metered = self.server.service.meter_connection(&self.caller);
        }
        // A connection beyond the caller's share closes after its first request, even if that is not a valid
        // call.
        if was_rejected || self.share.is_rejected() {
            self.http2.shutdown(now);
        }

        let call = match CallHead::read(head.method(), head.path(), head.fields()) {
            Ok(call) => call,
            Err(error) => return response::send_http_error(&mut self.http2, stream, error, head.method()),
        };
        let route = match call.route {
            Ok(route) => route,
            Err(status) => return self.reject(stream, &status, budget),
        };
        if let Err(status) = self.admit(route) {
            return self.reject(stream, &status, budget);
        }
        if let Err(status) = self.calls.start(stream, route, call.metadata, head) {
            return self.reject(stream, &status, budget);
        }

        if let Some(deadline) = call.timeout.and_then(|timeout| now.checked_add(timeout)) {
            self.calls.set_deadline(&self.http2, stream, deadline);
        }
    }

    /// Sends the error for a call that cannot start, and charges the budget for it.
    fn reject(&mut self, stream: StreamId, status: &Status, budget: &mut WorkBudget) {
        budget.spend(REJECTION_COST);
        response::send_error(&mut self.http2, stream, status);
    }

    /// Checks the caller's share, then its rights and its rate limit.
    fn admit(&mut self, route: Route) -> Result<(), Status> {
        self.count_bytes();
        let service = &self.server.service;
        service.check_share(&self.caller, &self.share)?;
        service.admit(&self.caller, route.call_kind())?;
        Ok(())
    }

    /// Moves frames to `out` until there are no more, or it has as many bytes as the budget allows.
    ///
    /// If a small window went out in one write, the server and the client would sleep in turn. So its first
    /// frame is a write of its own. The client reads that frame, and opens the window again, while the next
    /// turn writes the rest. A copy of so few bytes takes no longer than sending their pages.
    fn gather_frames(&mut self, out: &mut Outgoing, budget: &mut WorkBudget, now: Instant) {
        let has_small_window = self.http2.is_held_by_small_window();
        out.must_be_copied = has_small_window;
        let begins_window = std::mem::take(&mut self.has_received);
        if has_small_window && begins_window {
            self.http2.gather(out, MIN_MAX_FRAME_SIZE as usize, now);
            self.take_events(budget, now);
            return;
        }

        while self.http2.wants_write() && out.len() < budget.left().max(LEAST_SENT) {
            let before = out.len();
            self.http2.gather(out, budget.left().max(LEAST_SENT), now);
            // A watch may have waited for the space that is free now.
            self.take_events(budget, now);
            if out.len() == before {
                break;
            }
        }
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn open_streams(&self) -> usize {
        self.http2.open_streams()
    }

    /// Updates how much memory of the caller's share this connection uses.
    fn count_bytes(&mut self) {
        self.share.set_bytes(self.http2.estimated_bytes() + self.sending + self.calls.request_bytes());
    }
}

impl Protocol for GrpcConnection {
    fn caller(&self) -> CallerId {
        CallerId(Arc::as_ptr(&self.caller.share).addr())
    }

    fn accepts_bytes(&self) -> bool {
        !self.http2.has_events()
    }

    fn receive(&mut self, bytes: &[u8], now: Instant) {
        self.calls.received_at = now;
        self.has_received |= !bytes.is_empty();
        self.http2.receive(bytes, now);
    }

    fn receive_end(&mut self, now: Instant) {
        self.http2.receive_end(now);
    }

    fn wake(&mut self) {
        self.calls.wake();
    }

    fn wants_wake(&self) -> bool {
        self.calls.want_wake()
    }

    fn process(&mut self, out: Option<&mut Outgoing>, budget: &mut WorkBudget, now: Instant) {
        self.calls.expire(&mut self.http2, budget, now);
        self.http2.timeout(now);

        if self.serves_calls_first {
            self.calls.pump_ready(&mut self.http2, budget);
        }
        self.take_events(budget, now);
        self.calls.pump_ready(&mut self.http2, budget);
        // New requests can use up the budget of every turn. If open calls still wait, the next turn begins
        // with them.
        self.serves_calls_first = !self.serves_calls_first && self.calls.are_ready();

        if let Some(out) = out {
            let unsent = out.len();
            self.gather_frames(out, budget, now);
            self.sending = out.len();
            if self.sending > unsent {
                self.metered.count_sent(self.sending - unsent);
            }
        }
        self.count_bytes();
    }

    fn is_behind(&self) -> bool {
        self.http2.has_events() || self.calls.are_ready()
    }

    fn waits_for_socket(&self) -> bool {
        self.http2.wants_write() || self.http2.is_done() || self.share.has_counted_bytes()
    }

    fn deadline(&self) -> Option<Instant> {
        [self.calls.deadline(), self.http2.deadline()].into_iter().flatten().min()
    }

    fn record_stall(&mut self) {
        self.calls.remove_all_stalled();
    }

    fn recheck(&mut self, now: Instant) -> bool {
        if self.is_outdated || !self.server.service.check_outdated(&self.caller) {
            return false;
        }
        self.is_outdated = true;
        self.calls.end_all(&mut self.http2, &outdated());
        self.http2.shutdown(now);
        true
    }

    fn shutdown(&mut self, now: Instant) {
        self.http2.shutdown_after_first_request(now);
    }

    fn is_done(&self) -> bool {
        self.http2.is_done()
    }
}

/// The status of calls whose caller has another entry by now. Clients retry after it, as after a restart.
fn outdated() -> Status {
    Status::new(Code::Unavailable, "the entry of this caller's service account has changed; connect again")
}
