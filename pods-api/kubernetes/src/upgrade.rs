//! Connections that switch from HTTP/1.1 to another protocol: watches over WebSocket, and tunnels.
//!
//! The new protocol runs in the task of the connection, so the same limits count it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, SinkExt as _, StreamExt as _};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use pods_api_process::lock;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::create_response;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tower::BoxError;

use super::connection::STALL_TIMEOUT;
use super::protobuf;
use super::status::KubernetesStatus;

/// The client of a watch sends only pings.
const MAX_RECEIVED_BYTES: usize = 4 << 10;

/// How long one side can go on after the other has closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// What a connection does after a response with the status 101. It is an extension of that response.
///
/// Nobody waits for the lock. Extensions must be `Clone` and `Sync`.
#[derive(Clone)]
pub struct AfterUpgrade(Arc<Mutex<Option<BoxFuture<'static, ()>>>>);

impl AfterUpgrade {
    /// The result of `work` is dropped, because only the peers can cause errors.
    pub fn new(work: impl Future + Send + 'static) -> Self {
        let without_result = work.map(|_result| ()).boxed();
        Self(Arc::new(Mutex::new(Some(without_result))))
    }

    pub(crate) async fn run(&self) {
        let work = lock(&self.0).take();
        if let Some(work) = work {
            work.await;
        }
    }
}

/// The protocol to which a request or a response switches. `None` unless `Connection` lists `upgrade`.
pub fn protocol(headers: &HeaderMap) -> Option<&HeaderValue> {
    let protocol = headers.get(header::UPGRADE)?;
    let lists = headers.get_all(header::CONNECTION).iter().filter_map(|list| list.to_str().ok());
    let mut options = lists.flat_map(|list| list.split(','));
    let is_upgrade = options.any(|option| option.trim().eq_ignore_ascii_case("upgrade"));
    is_upgrade.then_some(protocol)
}

pub fn asks_for_web_socket(headers: &HeaderMap) -> bool {
    protocol(headers).is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Turns the response of a watch into a WebSocket. Each piece of its body must be one event.
///
/// # Errors
/// The request is no valid handshake.
pub fn web_socket(
    request: &mut Request<()>,
    watch: Response<Body>,
) -> Result<Response<Body>, KubernetesStatus> {
    let mut response =
        create_response(request).map_err(|error| KubernetesStatus::bad_request(error.to_string()))?;
    // As at the API server, the client can name any one subprotocol.
    let named = request.headers().get(header::SEC_WEBSOCKET_PROTOCOL);
    if let Some(name) = named.filter(|name| !name.as_bytes().contains(&b',')) {
        response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, name.clone());
    }
    response.extensions_mut().insert(AfterUpgrade::new(send_events(hyper::upgrade::on(request), watch)));
    Ok(response.map(|()| Body::empty()))
}

/// Copies bytes in both directions until one side closes.
pub async fn tunnel(client: OnUpgrade, server: OnUpgrade) -> Result<(), BoxError> {
    let (from_client, to_client) = tokio::io::split(TokioIo::new(client.await?));
    let (from_server, to_server) = tokio::io::split(TokioIo::new(server.await?));
    tokio::select! {
        () = copy_and_close(from_client, to_server) => Ok(()),
        () = copy_and_close(from_server, to_client) => Ok(()),
    }
}

/// Copies one direction of a tunnel until it ends or fails. Completes when the whole tunnel may close.
async fn copy_and_close(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let _ = tokio::io::copy(&mut from, &mut to).await;
    // This waits until a slow client has got the last bytes.
    let _ = timeout(STALL_TIMEOUT, to.shutdown()).await;
    // The other direction can have bytes on their way.
    tokio::time::sleep(CLOSE_TIMEOUT).await;
}

/// Sends each event of a watch as one message of a WebSocket, and closes that when the watch ends.
async fn send_events(client: OnUpgrade, watch: Response<Body>) -> Result<(), BoxError> {
    let is_protobuf =
        watch.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == protobuf::WATCH_MEDIA_TYPE);
    let config = WebSocketConfig::default()
        .read_buffer_size(MAX_RECEIVED_BYTES)
        .max_frame_size(Some(MAX_RECEIVED_BYTES))
        .max_message_size(Some(MAX_RECEIVED_BYTES));
    let mut socket =
        WebSocketStream::from_raw_socket(TokioIo::new(client.await?), Role::Server, Some(config)).await;

    let mut events = watch.into_body().into_data_stream();
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(event) => socket.send(message(event?, is_protobuf)?).await?,
                None => break,
            },
            received = socket.next() => {
                let Some(received) = received else { return Err("the client has closed".into()) };
                // The content of the client's messages is ignored.
                received?;
                // The library queues a pong for each ping. Wait for it, so that they do not add up.
                socket.flush().await?;
            }
        }
    }

    socket.close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })).await?;
    let client_closes = async { while let Some(Ok(_)) = socket.next().await {} };
    timeout(CLOSE_TIMEOUT, client_closes).await?;
    Ok(())
}

fn message(event: Bytes, is_protobuf: bool) -> Result<Message, BoxError> {
    // A message has a length of its own, which replaces that of the event.
    Ok(if is_protobuf {
        Message::Binary(event.slice(size_of::<u32>()..))
    } else {
        Message::Text(event.try_into()?)
    })
}
