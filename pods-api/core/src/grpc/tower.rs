//! Runs generated tower services (health, reflection, podsapi.v1) for calls that arrive on a worker.
//!
//! The services are futures and run on the control thread's runtime. Requests and responses pass through
//! bounded channels. The service wakes the worker before it waits, and after the last part of a response.
//! Pods calls do not pass here.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use http::{HeaderMap, Request};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use pods_api_process::supervisor::isolated;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::service::Routes;
use tower::Service as _;

use super::counters::Method;
use super::limits::{SMALL_CALL_BYTES, TOWER_CALL_BYTES};
use super::message::MessageReader;
use super::status::Status;
use crate::access::Taken;
use crate::service::{CallKind, Caller, Service};

/// How many request messages can wait for a service. The services take one small message, or answer each
/// before they read the next. The call of a client that sends more ahead fails.
const REQUEST_QUEUE: usize = 16;

/// How many parts of a response can wait for the worker. When there are more, the service waits.
const RESPONSE_QUEUE: usize = 4;

/// The services, and the runtime they run on.
#[derive(Debug, Clone)]
pub(super) struct Tower {
    pub(super) routes: Routes,
    pub(super) runtime: tokio::runtime::Handle,
}

/// What an answer uses of its caller's share, as an extension of the response.
pub(super) type CountedAnswer = Arc<Taken>;

/// A part of a response. The head comes first, then data, then the end.
#[derive(Debug)]
pub(super) enum ResponsePart {
    /// The response's header fields.
    Head(HeaderMap),
    /// Bytes of the body, gRPC framing included, and what the answer uses of the caller's share.
    Data(Bytes, Option<CountedAnswer>),
    /// The trailers, which end the call.
    End(HeaderMap),
    /// The service failed without trailers.
    Failed(Status),
}

/// A running call. Dropping it cancels the service's work.
#[derive(Debug)]
pub(super) struct TowerCall {
    /// The method of podsapi.v1.Node. `None` for other services.
    pub(super) method: Option<Method>,
    /// When the worker read the request.
    pub(super) received_at: Instant,
    /// The memory that the call can need on the control thread.
    pub(super) expected_bytes: usize,
    reader: MessageReader,
    /// Whether the service has received a message.
    has_message: bool,
    /// Whether the head of the answer has been sent to the client.
    pub(super) has_head: bool,
    /// `None` once the client has sent its last message.
    request: Option<mpsc::Sender<Bytes>>,
    response: mpsc::Receiver<ResponsePart>,
    _task: JoinSet<()>,
}

impl Tower {
    /// Starts a call whose `head` has the path, the metadata and extensions the service needs. `waker` is
    /// woken whenever [`TowerCall::next`] has something new.
    #[must_use]
    pub(super) fn call(
        &self,
        head: Request<()>,
        waker: Waker,
        method: Option<Method>,
        received_at: Instant,
    ) -> TowerCall {
        let (request_queue, expected_bytes) = match method {
            // These have one request message, and a small answer.
            Some(Method::Lookup | Method::WhoAmI) => (1, SMALL_CALL_BYTES),
            _ => (REQUEST_QUEUE, TOWER_CALL_BYTES),
        };
        let (request, messages) = mpsc::channel(request_queue);
        let (parts, response) = mpsc::channel(RESPONSE_QUEUE);

        let request_with_body = head.map(|()| body_of(messages));
        let mut task = JoinSet::new();
        task.spawn_on(respond(self.routes.clone(), request_with_body, parts, waker), &self.runtime);

        TowerCall {
            method,
            received_at,
            expected_bytes,
            reader: MessageReader::default(),
            has_message: false,
            has_head: false,
            request: Some(request),
            response,
            _task: task,
        }
    }
}

impl TowerCall {
    /// Receives a part of the request. Passes only complete messages to the service, so that
    /// [`MessageReader`] limits their size.
    pub(super) fn receive(&mut self, data: &[u8], service: &Service, caller: &Caller) -> Result<(), Status> {
        self.reader.push(data);
        while let Some(message) = self.reader.next_framed()? {
            // The first message belongs to the call, which has been admitted. Each further one counts as a
            // call.
            if self.has_message {
                service.admit(caller, CallKind::Other)?;
            }
            self.has_message = true;
            self.push(message)?;
        }
        Ok(())
    }

    fn push(&self, message: Bytes) -> Result<(), Status> {
        let Some(request) = &self.request else { return Ok(()) };
        match request.try_send(message) {
            // The service has answered without reading the rest, which is dropped.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => {
                let message = "request messages sent faster than they are read";
                Err(Status::new(Code::ResourceExhausted, message))
            }
        }
    }

    /// Ends the request after the client's last message.
    pub(super) fn finish_request(&mut self) {
        self.request = None;
    }

    /// Returns the next part of the response. `None` if the worker must wait for it.
    pub(super) fn next(&mut self) -> Option<ResponsePart> {
        self.response.try_recv().ok()
    }
}

/// Returns a request body that consists of the messages in a channel, and ends when that is closed.
fn body_of(mut messages: mpsc::Receiver<Bytes>) -> tonic::body::Body {
    let received = stream::poll_fn(move |context| messages.poll_recv(context));
    let frames = received.map(|message| Ok::<_, Infallible>(Frame::data(message)));
    tonic::body::Body::new(StreamBody::new(frames))
}

/// Calls the service of a request, sends its response to `parts`, and then wakes the worker.
async fn respond(
    mut routes: Routes,
    request: Request<tonic::body::Body>,
    parts: mpsc::Sender<ResponsePart>,
    waker: Waker,
) {
    // The service runs in a task of its own, so that the client gets an error if it panics.
    let mut service = JoinSet::new();
    service.spawn(isolated(async move { routes.call(request).await }));
    match service.join_next().await {
        Some(Ok(Ok(response))) => forward(response, &parts, &waker).await,
        // The panic hook has logged the cause.
        _ => {
            let status = Status::new(Code::Internal, "internal error");
            let _ = parts.send(ResponsePart::Failed(status)).await;
        }
    }
    waker.wake();
}

/// Sends a response to the worker in parts. Wakes the worker before this function waits: for the next part,
/// or for space in the queue. The caller wakes it after the last part.
async fn forward(
    response: http::Response<tonic::body::Body>,
    parts: &mpsc::Sender<ResponsePart>,
    waker: &Waker,
) {
    let (mut head, mut body) = response.into_parts();
    let mut counted = head.extensions.remove::<CountedAnswer>();
    let mut next = ResponsePart::Head(head.headers);
    loop {
        let is_last = matches!(next, ResponsePart::End(_) | ResponsePart::Failed(_));
        if parts.capacity() == 0 {
            waker.wake_by_ref();
        }
        let is_cancelled = parts.send(next).await.is_err();
        if is_cancelled || is_last {
            return;
        }

        let frame = match body.frame().now_or_never() {
            Some(frame) => frame,
            // The service has nothing more yet, so let the worker send the queued parts meanwhile.
            None => {
                waker.wake_by_ref();
                body.frame().await
            }
        };
        next = match frame {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => ResponsePart::Data(data, counted.take()),
                Err(trailers) => ResponsePart::End(trailers.into_trailers().unwrap_or_default()),
            },
            Some(Err(status)) => ResponsePart::Failed(Status::new(Code::Internal, status.message())),
            // The head contains the status ("Trailers-Only").
            None => ResponsePart::End(HeaderMap::new()),
        };
    }
}
