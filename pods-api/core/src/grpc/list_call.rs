//! A call of ListPods whose answer is too long to queue as a whole. It is sent at the pace of the client.
//!
//! Owned by the connection, on the worker thread.

use std::collections::VecDeque;
use std::time::Instant;

use pods_api_net::http2::{Connection, StreamId};
use pods_api_net::transport::WorkBudget;
use pods_api_wire::Mask;
use tonic::Code;

use super::counters::Api;
use super::response;
use super::status::Status;
use super::watches::{PumpEnd, QUEUE_LOW_WATER};
use crate::pod::ListPiece;
use crate::service::OpenList;

pub(super) struct ListCall {
    pub(super) api: Api,
    pub(super) received_at: Instant,
    pub(super) pieces: OpenList<ListPiece>,
    pub(super) mask: Mask,
}

impl ListCall {
    /// Queues the next pieces, until enough data waits for the client to read.
    pub(super) fn pump(&self, http2: &mut Connection, stream: StreamId, budget: &mut WorkBudget) -> PumpEnd {
        while http2.queued(stream) < QUEUE_LOW_WATER {
            if budget.is_spent() {
                return PumpEnd::BudgetSpent;
            }
            let piece = match self.pieces.read(VecDeque::pop_front) {
                Ok(Some(piece)) => piece,
                Ok(None) => return PumpEnd::Closed(Status::new(Code::Ok, "")),
                Err(ended) => {
                    return PumpEnd::Closed(Status::new(Code::ResourceExhausted, ended.to_string()));
                }
            };

            let (parts, read_bytes) = piece.into_parts(&self.mask);
            budget.spend(read_bytes);
            for part in parts {
                response::send_data(http2, stream, part);
            }
        }
        PumpEnd::Idle
    }
}
