//! An open watch. It sends its messages at the pace of the client.
//!
//! Owned by the connection, on the worker thread.

use std::sync::Arc;
use std::task::Waker;

use pods_api_net::http2::{self, StreamId};
use pods_api_net::transport::WorkBudget;
use tonic::Code;

use super::counters::Api;
use super::limits::MESSAGE_COST;
use super::response;
use super::server::GrpcServer;
use super::status::Status;
use crate::watch::{EndReason, Next, WakerId, Watcher};

/// While more bytes than this wait for the client to read, the connection takes no further messages from the
/// stream's watch or service. This bounds the memory for each stream.
pub(super) const QUEUE_LOW_WATER: usize = 64 * 1024;

/// One open watch. Until it is dropped, the hub wakes the connection's worker after each publication.
pub(super) struct WatchCall {
    stream: StreamId,
    pub(super) api: Api,
    pub(super) watcher: Watcher,
    server: Arc<GrpcServer>,
    waker: WakerId,
}

/// Why [`WatchCall::pump`] has stopped.
pub(super) enum PumpEnd {
    /// There is no other message, or enough data waits for the client to read.
    Idle,
    /// The budget is spent, and there may be other messages.
    BudgetSpent,
    /// The watch has ended with this status.
    Closed(Status),
}

impl WatchCall {
    pub(super) fn new(
        stream: StreamId,
        api: Api,
        watcher: Watcher,
        server: &Arc<GrpcServer>,
        waker: &Waker,
    ) -> Self {
        let waker = server.service.hub.add_waker(waker);
        Self { stream, api, watcher, server: server.clone(), waker }
    }

    /// Reads the events that have been published, and queues the next messages.
    pub(super) fn pump(&mut self, http2: &mut http2::Connection, budget: &mut WorkBudget) -> PumpEnd {
        // Also while the client does not read: a slow watch must end and free its memory.
        self.watcher.fill();
        loop {
            let room = QUEUE_LOW_WATER.saturating_sub(http2.queued(self.stream));
            if room == 0 {
                return PumpEnd::Idle;
            }
            if budget.is_spent() {
                return PumpEnd::BudgetSpent;
            }
            match self.watcher.next_within(room) {
                Next::Message(message) => {
                    budget.spend(MESSAGE_COST);
                    response::send_event(http2, self.stream, message);
                }
                Next::Idle => return PumpEnd::Idle,
                Next::End(reason) => return PumpEnd::Closed(end_status(reason)),
            }
        }
    }
}

impl Drop for WatchCall {
    fn drop(&mut self) {
        self.server.service.hub.remove_waker(self.waker);
    }
}

pub(super) fn end_status(reason: EndReason) -> Status {
    match reason {
        // The code and the start of the message are the kubelet's.
        EndReason::Lagged => {
            let message = "watch client channel closed: the client reads too slowly; open a new watch";
            Status::new(Code::ResourceExhausted, message)
        }
        EndReason::Shutdown => Status::new(Code::Unavailable, "the server is shutting down"),
    }
}
