//! One HTTP/2 connection to the API server.
//!
//! This uses the crate `h2`, because hyper hides the result of pings, and how many bytes of a stream are
//! unread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use h2::client::{Builder, SendRequest};
use h2::{Ping, PingPong, Reason, RecvStream};
use http::request::Parts;
use http::{Request, Response};
use pods_api_core::apiserver::connector::{AnonymousConnector, MAX_HEADER_BYTES, PING_TIMEOUT, ServerStream};
use pods_api_process::causes::with_causes;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Backlog, SendError};

/// The most streams of a connection, whatever the API server allows.
const MAX_STREAMS: u32 = 1000;

/// Most events fit into one frame, and so reach the client as one chunk.
const MAX_FRAME_BYTES: u32 = 128 << 10;

/// Sends requests on the connection.
pub(super) struct Http2Sender {
    requests: SendRequest<Bytes>,
    pub(super) connector: AnonymousConnector,
    /// Each open stream has a clone. If the flag is set, the end of the connection is no error for them.
    is_replaced: Arc<AtomicBool>,
}

/// Keeps the connection open until it is dropped.
pub(super) struct Http2Driver {
    /// The one task reads and writes the connection, and ends with it.
    pub(super) task: JoinSet<Result<(), h2::Error>>,
    pings: PingPong,
}

/// What became of a ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PingResult {
    Answered,
    TimedOut,
    ConnectionClosed,
}

/// Starts HTTP/2 on a connection, and waits for the SETTINGS of the API server.
pub(super) async fn handshake(
    stream: Box<dyn ServerStream>,
    connector: AnonymousConnector,
    stream_window_bytes: u32,
) -> Result<(Http2Sender, Http2Driver), SendError> {
    let mut settings = Builder::new();
    settings
        .enable_push(false)
        .initial_window_size(stream_window_bytes)
        // The window has room for all streams, so an unread stream holds back no other. The memory of unread
        // streams is limited elsewhere, by the caller's share.
        .initial_connection_window_size(MAX_STREAMS * stream_window_bytes)
        .max_frame_size(MAX_FRAME_BYTES)
        .max_header_list_size(MAX_HEADER_BYTES);
    let (requests, mut connection) = settings.handshake(stream).await?;
    let pings = connection.ping_pong().expect("this is the first call");
    let mut driver = Http2Driver { task: JoinSet::from_iter([connection]), pings };
    // SETTINGS is the first frame of a server, so it arrives before the answer to a ping.
    if driver.ping().await != PingResult::Answered {
        return Err(SendError::unsent("it does not respond on a new connection"));
    }
    Ok((Http2Sender { requests, connector, is_replaced: Arc::default() }, driver))
}

impl Http2Driver {
    /// Sends a ping, and waits for the answer up to [`PING_TIMEOUT`].
    pub(super) async fn ping(&mut self) -> PingResult {
        match timeout(PING_TIMEOUT, self.pings.ping(Ping::opaque())).await {
            Ok(Ok(_)) => PingResult::Answered,
            Ok(Err(_)) => PingResult::ConnectionClosed,
            Err(_) => PingResult::TimedOut,
        }
    }
}

impl Http2Sender {
    pub(super) fn open_streams(&self) -> usize {
        Arc::strong_count(&self.is_replaced) - 1
    }

    /// Whether the API server allows another stream. One stays free for health checks.
    pub(super) fn has_room(&self) -> bool {
        self.open_streams() + 1 < self.requests.current_max_send_streams().clamp(2, MAX_STREAMS as usize)
    }

    /// Whether the connection has neither failed nor received a GOAWAY.
    pub(super) fn accepts_requests(&self) -> bool {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        matches!(self.requests.clone().poll_ready(&mut context), Poll::Ready(Ok(())))
    }

    /// Lets the open watches end regularly when the connection closes.
    pub(super) fn mark_replaced(&self) {
        self.is_replaced.store(true, Ordering::Relaxed);
    }

    /// Sends a request. Only the path and the query of its URL count.
    pub(super) async fn send(&self, mut head: Parts, body: Bytes) -> Result<Response<Body>, SendError> {
        let is_replaced = self.is_replaced.clone();
        head.uri = self.connector.url(&head.uri).ok_or_else(SendError::invalid_path)?;
        let mut requests = self.requests.clone();
        let (response, mut upload) = requests.send_request(Request::from_parts(head, ()), body.is_empty())?;
        if !body.is_empty() {
            upload.send_data(body, true)?;
        }
        let (mut head, frames) = response.await?.into_parts();
        let (body, backlog) = buffer(frames, is_replaced);
        head.extensions.insert(backlog);
        Ok(Response::from_parts(head, body))
    }
}

impl From<h2::Error> for SendError {
    fn from(error: h2::Error) -> Self {
        // RFC 9113, section 8.7. A GOAWAY fails only the streams after its last one.
        let is_refused = error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM);
        Self { reason: with_causes(&error), is_unprocessed: error.is_remote() && is_refused }
    }
}

/// Turns a stream of the API server into a body for the client. Also returns a function that counts the bytes
/// which have arrived, and which the client has not read yet.
///
/// A task copies each frame into a queue as it arrives. An unread frame would keep the whole buffer into
/// which the connection has read it. And if too many small frames are unread, `h2` closes the connection. The
/// flow-control window opens only when the client reads a copy.
///
/// `is_replaced` is set if pods-api closes the connection itself, to move to another API server.
fn buffer(mut frames: RecvStream, is_replaced: Arc<AtomicBool>) -> (Body, Backlog) {
    // The window of the stream bounds the queue.
    let (copies, mut queue) = unbounded_channel();
    let mut window = frames.flow_control().clone();
    // The bytes in the queue. The task adds to them, the body subtracts, and the backlog reads them.
    let unread_bytes = Arc::new(AtomicUsize::new(0));

    let unread_in_task = unread_bytes.clone();
    let task = JoinSet::from_iter([async move {
        while let Some(frame) = frames.data().await {
            match frame {
                Ok(frame) => {
                    unread_in_task.fetch_add(frame.len(), Ordering::Relaxed);
                    let _ = copies.send(Ok(Bytes::copy_from_slice(&frame)));
                }
                // If pods-api has replaced the connection, the body ends without an error.
                Err(_) if is_replaced.load(Ordering::Relaxed) => return,
                Err(error) => {
                    let _ = copies.send(Err(error));
                    return;
                }
            }
        }
    }]);

    let unread_in_body = unread_bytes.clone();
    let pieces = stream::poll_fn(move |context| {
        // Dropping the body aborts the task, which resets the stream.
        let _copying = &task;
        let next = queue.poll_recv(context);
        if let Poll::Ready(Some(Ok(piece))) = &next {
            unread_in_body.fetch_sub(piece.len(), Ordering::Relaxed);
            // This fails only if the stream has ended.
            let _ = window.release_capacity(piece.len());
        }
        next
    });

    let backlog = Backlog(Arc::new(move || unread_bytes.load(Ordering::Relaxed)));
    (Body::from_stream(pieces), backlog)
}
