//! Answers complete requests.

use tonic::Code;

use super::Calls;
use super::state::CallState;
use crate::api::grpc::containers;
use crate::api::grpc::counters::{Api, Method};
use crate::api::grpc::limits::TOWER_CALL_COST;
use crate::api::grpc::lookup;
use crate::api::grpc::message;
use crate::api::grpc::pods::{self, PodsResponse};
use crate::api::grpc::request::WorkerRequest;
use crate::api::grpc::response;
use crate::api::grpc::status::Status;
use crate::api::grpc::watches::WatchCall;
use crate::net::http2::{Connection, RequestHead, StreamId};
use crate::net::transport::WorkBudget;

impl Calls {
    /// Answers a complete request, or opens its watch.
    pub(super) fn answer(
        &mut self,
        http2: &mut Connection,
        stream: StreamId,
        request: WorkerRequest,
        budget: &mut WorkBudget,
    ) {
        let WorkerRequest { api, method, metadata, head, message, .. } = request;
        if matches!(method, Method::List | Method::Watch) {
            // These calls can look at every pod, so they use up the budget.
            budget.spend(WorkBudget::ROUND);
        }
        let last_mask = &mut self.last_mask;
        let service = &self.server.service;
        let reader = service.check_memory(&self.caller).and_then(|()| service.reader(&self.caller));
        let outcome = match (reader, message) {
            (Err(refusal), _) => Err(refusal.into()),
            (_, None) => Err(Status::new(Code::Internal, "the request has no message")),
            (Ok(reader), Some(message)) => match method {
                Method::Watch if api == Api::Node => {
                    match containers::watch(reader, &metadata, &self.waker) {
                        Ok(watcher) => {
                            self.heads.send(http2, stream, None);
                            self.insert(stream, CallState::Containers(Box::new(watcher)));
                            return self.pump(http2, stream, budget);
                        }
                        Err(status) => Err(status),
                    }
                }
                Method::Watch => match pods::watch(reader, api, &metadata, last_mask) {
                    Ok(watcher) => {
                        self.heads.send(http2, stream, Some(watcher.revision()));
                        let watch = WatchCall::new(stream, api, watcher, &self.server, &self.waker);
                        self.insert(stream, CallState::Watch(watch));
                        return self.pump(http2, stream, budget);
                    }
                    Err(status) => Err(status),
                },
                Method::Get => pods::get(reader, &metadata, last_mask, &message, budget),
                Method::Lookup => {
                    match lookup::answer_at_once(reader, &metadata, last_mask, &message, budget) {
                        Some(answer) => answer,
                        None => return self.continue_lookup(http2, stream, head, &message, budget),
                    }
                }
                _ => pods::list(reader, &metadata, last_mask),
            },
        };
        let code = outcome.as_ref().err().map_or(Code::Ok, |status| status.code);
        match outcome {
            Ok(PodsResponse { revision, parts }) => {
                self.heads.send(http2, stream, revision);
                for part in parts {
                    response::send_data(http2, stream, part);
                }
                response::send_fields(http2, stream, response::OK_TRAILERS.clone(), true);
            }
            Err(status) => response::send_error(http2, stream, &status),
        }
        self.server.counters().count_timed(api, method, code, self.received_at);
    }

    /// Passes a lookup that has no answer yet to its tower service.
    fn continue_lookup(
        &mut self,
        http2: &mut Connection,
        stream: StreamId,
        head: Option<RequestHead>,
        message: &[u8],
        budget: &mut WorkBudget,
    ) {
        budget.spend(TOWER_CALL_COST);
        let head = head.expect("a lookup keeps its head");
        let waker = self.waker.clone();
        match self.server.call_tower(Some(Method::Lookup), &head, &self.caller, waker, self.received_at) {
            Ok(call) => {
                self.insert(stream, CallState::Tower(call));
                self.receive_data(http2, stream, &message::framed(message), true, budget);
            }
            Err(status) => {
                self.server.counters().count(Api::Node, Method::Lookup, status.code);
                response::send_error(http2, stream, &status);
            }
        }
    }
}
