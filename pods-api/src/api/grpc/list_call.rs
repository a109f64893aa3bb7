//! A call of ListPods whose answer is encoded at the pace of the client, because the caches have no room for
//! it.
//!
//! Owned by the connection, on the worker thread.

use std::time::Instant;

use tonic::Code;

use super::counters::Api;
use super::response;
use super::status::Status;
use super::watches::{PumpEnd, QUEUE_LOW_WATER};
use crate::net::http2::{Connection, StreamId};
use crate::net::transport::WorkBudget;
use crate::pod::DeferredList;

pub(super) struct ListCall {
    pub(super) api: Api,
    pub(super) received_at: Instant,
    pub(super) parts: Box<DeferredList>,
}

impl ListCall {
    /// Queues the next parts, until enough data waits for the client to read.
    pub(super) fn pump(
        &mut self,
        http2: &mut Connection,
        stream: StreamId,
        budget: &mut WorkBudget,
    ) -> PumpEnd {
        while http2.queued(stream) < QUEUE_LOW_WATER {
            if budget.is_spent() {
                return PumpEnd::BudgetSpent;
            }
            let Some(part) = self.parts.next() else { return PumpEnd::Closed(Status::new(Code::Ok, "")) };
            budget.spend(part.len());
            response::send_data(http2, stream, part);
        }
        PumpEnd::Idle
    }
}
