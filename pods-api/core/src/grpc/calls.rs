//! The open calls of one connection.
//!
//! ListPods, GetPod and most lookups are answered as soon as their request is complete, unless a list is
//! long. Watches and tower calls stay open, and send messages when there are new ones.
//! A *tower call* is a call of a tower service: health, reflection or podsapi.v1. All work uses the caller's
//! budget. If the client has reset a stream, nothing is sent on it, and the stream's `Reset` event ends the
//! call.

mod answer;
mod state;

use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use bytes::Bytes;
use pods_api_net::http2::{Connection, ErrorCode, RequestHead, StreamId};
use pods_api_net::transport::{ShortQueue, WorkBudget};
use tonic::Code;

use super::counters::{Api, Method};
use super::deadlines::Deadlines;
use super::head::{Metadata, Route};
use super::limits::{EVENT_COST, MESSAGE_COST};
use super::node_watches;
use super::options::LastMask;
use super::request::WorkerRequest;
use super::response::{self, ResponseHeads};
use super::server::GrpcServer;
use super::status::Status;
use super::stream_map::StreamMap;
use super::tower::ResponsePart;
use super::watches::{PumpEnd, QUEUE_LOW_WATER};
use crate::service::{Caller, Service};
use crate::watch::QueuedWatch as _;
use state::CallState;

/// The open calls of one connection.
///
/// The fields that an event needs are side by side in memory, as in
/// [`GrpcConnection`](super::GrpcConnection).
#[repr(C)]
pub(super) struct Calls {
    /// Wakes the connection's worker.
    waker: Waker,
    /// When the worker last read from the connection. It reads again only after it has handled all requests,
    /// so the duration of a call starts here, and includes the wait for its turn. The worker has read the
    /// clock anyway.
    pub(super) received_at: Instant,
    last_mask: LastMask,
    heads: ResponseHeads,
    caller: Arc<Caller>,
    server: Arc<GrpcServer>,
    deadlines: Deadlines,
    /// The number of open watches, deferred lists and tower calls.
    streaming_calls: usize,
    /// The memory that unfinished requests and tower calls can need.
    request_bytes: usize,
    /// The streams of calls that may have something to send, each once. Can contain calls that have ended.
    ready: ShortQueue<StreamId>,
    open: StreamMap<OpenCall>,
}

/// An open call.
struct OpenCall {
    state: CallState,
    /// Whether [`Calls::ready`] contains this call.
    is_ready: bool,
}

impl OpenCall {
    /// Adds the call to the queue [`Calls::ready`], unless it is there.
    fn enqueue(&mut self, stream: StreamId, ready: &mut ShortQueue<StreamId>) {
        if !self.is_ready {
            self.is_ready = true;
            ready.push_back(stream);
        }
    }
}

impl Calls {
    pub(super) fn new(server: Arc<GrpcServer>, caller: Arc<Caller>, waker: Waker, now: Instant) -> Self {
        Self {
            server,
            caller,
            waker,
            received_at: now,
            last_mask: LastMask::default(),
            heads: ResponseHeads::default(),
            open: StreamMap::default(),
            streaming_calls: 0,
            request_bytes: 0,
            ready: ShortQueue::default(),
            deadlines: Deadlines::default(),
        }
    }

    /// Starts an admitted call.
    pub(super) fn start(
        &mut self,
        stream: StreamId,
        route: Route,
        metadata: Metadata,
        head: &RequestHead,
    ) -> Result<(), Status> {
        let state = match route {
            Route::Worker(api, method) => {
                // If a lookup must wait, the service needs the head.
                let head = if method == Method::Lookup { Some(head.clone()) } else { None };
                CallState::Request(WorkerRequest::new(api, method, metadata, head))
            }
            Route::Tower(method) => {
                let call = self.server.call_tower(
                    method,
                    head,
                    &self.caller,
                    self.waker.clone(),
                    self.received_at,
                )?;
                CallState::Tower(call)
            }
        };
        self.insert(stream, state);
        Ok(())
    }

    fn insert(&mut self, stream: StreamId, state: CallState) {
        self.streaming_calls += usize::from(state.is_streaming());
        self.request_bytes += state.request_bytes();
        self.open.insert(stream, OpenCall { state, is_ready: false });
    }

    /// Removes an open call whose end the caller of this function counts.
    fn remove_uncounted(&mut self, stream: StreamId) -> Option<CallState> {
        let OpenCall { state, .. } = self.open.remove(stream)?;
        self.streaming_calls -= usize::from(state.is_streaming());
        self.request_bytes -= state.request_bytes();
        Some(state)
    }

    /// Sets the deadline of a call.
    pub(super) fn set_deadline(&mut self, http2: &Connection, stream: StreamId, deadline: Instant) {
        let Self { open, deadlines, .. } = self;
        deadlines.push(deadline, stream, open.len(), |stream| {
            // A call that was answered keeps its deadline until the client has read the answer.
            open.get(stream).is_some() || http2.queued(stream) > 0
        });
    }

    /// The next deadline of a call.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadlines.next()
    }

    /// The memory that unfinished requests and tower calls can need.
    pub(super) fn request_bytes(&self) -> usize {
        self.request_bytes
    }

    /// Handles a part of a request's body. `data` is empty if only the end of the request has arrived.
    pub(super) fn receive_data(
        &mut self,
        http2: &mut Connection,
        stream: StreamId,
        data: &Bytes,
        end_stream: bool,
        budget: &mut WorkBudget,
    ) {
        match self.open.get_mut(stream).map(|call| &mut call.state) {
            Some(CallState::Request(request)) => {
                let received = request.receive(data);
                let awaits_more = received.is_ok() && !end_stream;
                if awaits_more {
                    return;
                }
                // The request is complete or has failed, so the call leaves this state.
                let Some(CallState::Request(request)) = self.remove_uncounted(stream) else { return };
                match received {
                    Ok(()) => self.answer(http2, stream, request, budget),
                    Err(status) => {
                        self.server.counters().count(request.api, request.method, status.code);
                        response::send_error(http2, stream, &status);
                    }
                }
            }
            Some(CallState::Tower(call)) => {
                if let Err(status) = call.receive(data, &self.server.service, &self.caller) {
                    self.fail_tower(http2, stream, &status);
                } else if end_stream {
                    call.finish_request();
                }
            }
            // The server does not need the rest of this request.
            Some(
                CallState::List(_) | CallState::Watch(_) | CallState::Containers(_) | CallState::Metadata(_),
            )
            | None => {}
        }
    }

    /// Queues all watches and tower calls, because any of them may have something to send.
    pub(super) fn wake(&mut self) {
        for (stream, call) in self.open.iter_mut().filter(|(_, call)| call.state.is_streaming()) {
            call.enqueue(stream, &mut self.ready);
        }
    }

    /// Whether [`Calls::wake`] can have anything to do.
    pub(super) fn want_wake(&self) -> bool {
        self.streaming_calls > 0
    }

    /// Whether [`Calls::pump_ready`] has anything to do.
    pub(super) fn are_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Sends the messages of queued calls until the budget is spent.
    pub(super) fn pump_ready(&mut self, http2: &mut Connection, budget: &mut WorkBudget) {
        while !budget.is_spent()
            && let Some(stream) = self.ready.pop_front()
        {
            budget.spend(EVENT_COST);
            if let Some(call) = self.open.get_mut(stream) {
                call.is_ready = false;
            }
            self.pump(http2, stream, budget);
        }
    }

    /// Sends the messages of a watch or a tower call, until enough data waits for the client to read.
    pub(super) fn pump(&mut self, http2: &mut Connection, stream: StreamId, budget: &mut WorkBudget) {
        let Some(call) = self.open.get_mut(stream) else { return };
        let end = match &mut call.state {
            CallState::Request(_) => return,
            CallState::List(list) => list.pump(http2, stream, budget),
            CallState::Watch(watch) => watch.pump(http2, budget),
            CallState::Containers(watcher) => node_watches::pump(&mut **watcher, http2, stream, budget),
            CallState::Metadata(watcher) => node_watches::pump(&mut **watcher, http2, stream, budget),
            CallState::Tower(_) => return self.pump_tower(http2, stream, budget),
        };
        match end {
            PumpEnd::Idle => {}
            PumpEnd::BudgetSpent => call.enqueue(stream, &mut self.ready),
            PumpEnd::Closed(status) => {
                // A list was logged when the server dropped its pods.
                let is_watch = !matches!(call.state, CallState::List(_));
                if is_watch && status.code == Code::ResourceExhausted {
                    self.log_slow_watch();
                }
                self.remove(stream, status.code);
                response::send_fields(http2, stream, response::trailers(&status), true);
            }
        }
    }

    /// Sends the parts of the response that a tower service has ready, until enough data waits for the client
    /// to read. The last part removes the call.
    fn pump_tower(&mut self, http2: &mut Connection, stream: StreamId, budget: &mut WorkBudget) {
        while http2.queued(stream) < QUEUE_LOW_WATER {
            // The call is looked up each time, because the previous part may have removed it.
            let Some(CallState::Tower(call)) = self.open.get_mut(stream).map(|call| &mut call.state) else {
                return;
            };
            let Some(part) = call.next() else { return };
            budget.spend(MESSAGE_COST);
            match part {
                ResponsePart::Head(headers) => {
                    call.has_head = true;
                    // A head with the status is the whole answer ("Trailers-Only").
                    let is_last = headers.contains_key("grpc-status");
                    if is_last {
                        self.remove(stream, response::tower_code(&headers));
                    }
                    response::send_fields(http2, stream, response::tower_head(&headers), is_last);
                }
                ResponsePart::Data(data, counted) => {
                    response::send_data(http2, stream, data);
                    // From here on, the connection counts the answer, until the client has read it.
                    drop(counted);
                }
                ResponsePart::End(trailers) => {
                    self.remove(stream, response::tower_code(&trailers));
                    response::send_fields(http2, stream, response::tower_trailers(&trailers), true);
                }
                ResponsePart::Failed(status) => self.fail_tower(http2, stream, &status),
            }
        }
    }

    /// Ends a tower call with an error that does not come from the service.
    fn fail_tower(&mut self, http2: &mut Connection, stream: StreamId, status: &Status) {
        let has_head = self.remove(stream, status.code).is_some_and(|call| call.has_head());
        send_end(http2, stream, status, has_head);
    }

    /// Removes a call whose client does not read the answer.
    pub(super) fn remove_stalled(&mut self, stream: StreamId) {
        match self.remove(stream, Code::ResourceExhausted) {
            Some(CallState::Watch(watch)) => watch.watcher.count_stalled(),
            Some(CallState::Containers(watcher)) => watcher.count_stalled(),
            Some(CallState::Metadata(watcher)) => watcher.count_stalled(),
            _ => return,
        }
        self.log_slow_watch();
    }

    /// Removes all calls, because the client does not read from the connection.
    pub(super) fn remove_all_stalled(&mut self) {
        let open: Vec<StreamId> = self.open.iter_mut().map(|(stream, _)| stream).collect();
        for stream in open {
            self.remove_stalled(stream);
        }
    }

    fn log_slow_watch(&self) {
        let Service { refusals, store, .. } = &*self.server.service;
        refusals.log(&self.caller.peer, store, "watch ended", &"the client reads too slowly");
    }

    /// Removes an open call, and counts its end. Sends nothing to the client.
    pub(super) fn remove(&mut self, stream: StreamId, code: Code) -> Option<CallState> {
        let call = self.remove_uncounted(stream)?;
        let counters = self.server.counters();
        match &call {
            CallState::Request(request) => counters.count(request.api, request.method, code),
            CallState::List(list) => counters.count_timed(list.api, Method::List, code, list.received_at),
            CallState::Watch(watch) => counters.count(watch.api, Method::Watch, code),
            CallState::Containers(_) => counters.count(Api::Node, Method::WatchContainers, code),
            CallState::Metadata(_) => counters.count(Api::Node, Method::WatchMetadata, code),
            // Calls of health and reflection have no method, and are not counted.
            CallState::Tower(call) => {
                if let Some(method) = call.method {
                    counters.count_timed(Api::Node, method, code, call.received_at);
                }
            }
        }
        Some(call)
    }

    /// Removes all calls.
    pub(super) fn remove_all(&mut self, budget: &mut WorkBudget) {
        budget.spend(self.streaming_calls * MESSAGE_COST);
        let open: Vec<StreamId> = self.open.iter_mut().map(|(stream, _)| stream).collect();
        for stream in open {
            self.remove(stream, Code::Cancelled);
        }
        self.deadlines.clear();
    }

    /// Ends all calls with an error.
    pub(super) fn end_all(&mut self, http2: &mut Connection, status: &Status) {
        let open: Vec<StreamId> = self.open.iter_mut().map(|(stream, _)| stream).collect();
        for stream in open {
            let has_head = self.remove(stream, status.code).is_some_and(|call| call.has_head());
            send_end(http2, stream, status, has_head);
        }
    }

    /// Ends calls whose deadlines have passed, until the budget is spent.
    pub(super) fn expire(&mut self, http2: &mut Connection, budget: &mut WorkBudget, now: Instant) {
        while !budget.is_spent()
            && let Some(stream) = self.deadlines.pop_due(now)
        {
            budget.spend(EVENT_COST);
            let call = self.remove(stream, Code::DeadlineExceeded);
            if http2.queued(stream) > 0 {
                // The client does not read the answer, so it would not receive trailers either.
                http2.reset(stream, ErrorCode::CANCEL);
            } else if let Some(call) = call {
                let status = Status::new(Code::DeadlineExceeded, "deadline exceeded");
                send_end(http2, stream, &status, call.has_head());
            }
        }
    }
}

/// Sends the error that ends a call: as trailers if the client has the head of the answer.
fn send_end(http2: &mut Connection, stream: StreamId, status: &Status, has_head: bool) {
    if has_head {
        response::send_fields(http2, stream, response::trailers(status), true);
    } else {
        response::send_error(http2, stream, status);
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        // The metrics also count calls that end with the connection.
        self.remove_all(&mut WorkBudget::default());
    }
}
