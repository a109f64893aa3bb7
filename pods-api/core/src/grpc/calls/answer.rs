//! Answers complete requests.

use pods_api_net::http2::{Connection, RequestHead, StreamId};
use pods_api_net::transport::WorkBudget;
use tonic::Code;

use super::Calls;
use super::state::CallState;
use crate::grpc::counters::{Api, Method};
use crate::grpc::limits::TOWER_CALL_COST;
use crate::grpc::list_call::ListCall;
use crate::grpc::lookup;
use crate::grpc::message;
use crate::grpc::node_watches;
use crate::grpc::pods::{self, PodsResponse};
use crate::grpc::request::WorkerRequest;
use crate::grpc::response;
use crate::grpc::status::Status;
use crate::grpc::watches::WatchCall;
use crate::pod::{DeferredList, ListAnswer, Revision};
use crate::watch::Watcher;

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
        if method == Method::List || method.is_watch() {
            // These calls can look at every pod, so they use up the budget.
            budget.spend(WorkBudget::ROUND);
        }

        let service = &self.server.service;
        if let Err(refusal) = service.check_memory(&self.caller) {
            return self.fail_request(http2, stream, api, method, &refusal.into());
        }
        if method == Method::Lookup
            && service.awaits_pod(&self.caller)
            && let Some(message) = &message
        {
            return self.continue_lookup(http2, stream, head, message, budget);
        }
        let reader = match service.reader(&self.caller) {
            Ok(reader) => reader,
            Err(refusal) => return self.fail_request(http2, stream, api, method, &refusal.into()),
        };
        let Some(message) = message else {
            let status = Status::new(Code::Internal, "the request has no message");
            return self.fail_request(http2, stream, api, method, &status);
        };

        // The arms that return can leave the call open. All others end it with their outcome.
        let last_mask = &mut self.last_mask;
        let outcome = match method {
            Method::WatchContainers => match node_watches::watch_containers(reader, &metadata, &self.waker) {
                Ok(watcher) => {
                    return self.start_node_watch(
                        http2,
                        stream,
                        CallState::Containers(watcher.into()),
                        budget,
                    );
                }
                Err(status) => Err(status),
            },
            Method::WatchMetadata => {
                match node_watches::watch_metadata(reader, &metadata, &message, &self.waker) {
                    Ok(watcher) => {
                        return self.start_node_watch(
                            http2,
                            stream,
                            CallState::Metadata(watcher.into()),
                            budget,
                        );
                    }
                    Err(status) => Err(status),
                }
            }
            Method::Watch => match pods::watch(reader, api, &metadata, last_mask, &message) {
                Ok(watcher) => return self.start_pod_watch(http2, stream, api, watcher, budget),
                Err(status) => Err(status),
            },
            Method::Lookup => match lookup::answer_at_once(reader, &metadata, last_mask, &message, budget) {
                Some(outcome) => outcome,
                None => return self.continue_lookup(http2, stream, head, &message, budget),
            },
            Method::Get => pods::get(reader, &metadata, last_mask, &message, budget),
            // Only ListPods is left, because a tower service gets the other methods.
            _ => match pods::list(reader, &metadata, last_mask, service.lists.max_queued_bytes()) {
                Ok((revision, list)) => return self.send_list(http2, stream, api, revision, list, budget),
                Err(status) => Err(status),
            },
        };

        match outcome {
            Ok(PodsResponse { revision, parts }) => {
                self.heads.send(http2, stream, revision);
                for part in parts {
                    response::send_data(http2, stream, part);
                }
                response::send_fields(http2, stream, response::OK_TRAILERS.clone(), true);
                self.server.counters().count_timed(api, method, Code::Ok, self.received_at);
            }
            Err(status) => self.fail_request(http2, stream, api, method, &status),
        }
    }

    /// Sends a list. If it is deferred, adds it to the open calls.
    fn send_list(
        &mut self,
        http2: &mut Connection,
        stream: StreamId,
        api: Api,
        revision: Revision,
        list: ListAnswer,
        budget: &mut WorkBudget,
    ) {
        self.heads.send(http2, stream, Some(revision));
        match list {
            ListAnswer::Complete(parts) => {
                for part in &*parts {
                    response::send_data(http2, stream, part.clone());
                }
                response::send_fields(http2, stream, response::OK_TRAILERS.clone(), true);
                self.server.counters().count_timed(api, Method::List, Code::Ok, self.received_at);
            }
            ListAnswer::Deferred(list) => {
                let DeferredList { prefix, pieces, mask } = *list;
                response::send_data(http2, stream, prefix);

                let (service, caller) = (self.server.service.clone(), self.caller.clone());
                let report = move |ended| service.log_broken_list(&caller.peer, &ended);
                let pieces = self.server.service.lists.open(pieces, &self.caller.share, report);
                let call = ListCall { api, received_at: self.received_at, pieces, mask };
                self.insert(stream, CallState::List(Box::new(call)));
                self.pump(http2, stream, budget);
            }
        }
    }

    /// Answers a complete request with an error, and counts its end.
    fn fail_request(
        &self,
        http2: &mut Connection,
        stream: StreamId,
        api: Api,
        method: Method,
        status: &Status,
    ) {
        response::send_error(http2, stream, status);
        self.server.counters().count_timed(api, method, status.code, self.received_at);
    }

    /// Adds a watch of pods to the open calls, and sends its head and its first messages.
    fn start_pod_watch(
        &mut self,
        http2: &mut Connection,
        stream: StreamId,
        api: Api,
        watcher: Watcher,
        budget: &mut WorkBudget,
    ) {
        self.heads.send(http2, stream, Some(watcher.revision()));
        let watch = WatchCall::new(stream, api, watcher, &self.server, &self.waker);
        self.insert(stream, CallState::Watch(watch));
        self.pump(http2, stream, budget);
    }

    /// Adds a watch of containers or of metadata to the open calls, and sends its head and its first messages.
    fn start_node_watch(
        &mut self,
        http2: &mut Connection,
        stream: StreamId,
        watch: CallState,
        budget: &mut WorkBudget,
    ) {
        self.heads.send(http2, stream, None);
        self.insert(stream, watch);
        self.pump(http2, stream, budget);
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
                // The service gets the message as if it had just arrived, as the end of the request.
                self.receive_data(http2, stream, &message::framed(message), true, budget);
            }
            Err(status) => {
                self.server.counters().count(Api::Node, Method::Lookup, status.code);
                response::send_error(http2, stream, &status);
            }
        }
    }
}
