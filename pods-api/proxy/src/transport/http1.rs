//! An HTTP/1.1 connection to the API server that serves one connection of a client, and closes with it.

use std::sync::{Arc, Mutex};

use axum::body::Body;
use http::{Method, Request, Response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use pods_api_core::apiserver::connector::{AnonymousConnector, HttpVersion};
use pods_api_process::causes::with_causes;
use pods_api_process::lock;
use socket2::SockRef;

use super::shared_stream::{SharedStream, StreamHandle};
use super::{AgentPool, Backlog, SendError};

/// The size of each buffer, in hyper and for unsent bytes in the socket.
const BUFFER_BYTES: usize = 64 << 10;

/// A response can have many warnings.
const MAX_HEADERS: usize = 512;

/// The connection. It opens with the first request, and again if the API server has closed it.
///
/// A request takes the connection out until its response begins, so a cancelled request closes it. Nobody
/// waits for the lock, because the client sends one request at a time.
#[derive(Default)]
pub(crate) struct DedicatedConnection(Mutex<Option<Http1Connection>>);

/// An extension of a request. If the request opens a connection, the kernel does not enlarge its receive
/// buffer.
#[derive(Clone, Copy)]
pub(crate) struct SmallWindow;

struct Http1Connection {
    sender: SendRequest<Body>,
    stream: StreamHandle,
    connector: AnonymousConnector,
}

impl DedicatedConnection {
    /// Sends a request to the API server, on the open connection or on a new one. Only the path and the query
    /// of its URL count. A new connection is registered with `pool`, which closes it if the pings of the
    /// agent's HTTP/2 connections find the path dead.
    ///
    /// If the connection closes before any answer, a GET is sent once more, as client-go does. So is any
    /// other request of which nothing was sent.
    pub(super) async fn send(
        &self,
        connector: &AnonymousConnector,
        pool: &AgentPool,
        request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let (head, body) = connector.address_http1(request).ok_or_else(SendError::invalid_path)?.into_parts();
        let has_small_window = head.extensions.get::<SmallWindow>().is_some();
        let is_read = head.method == Method::GET && body.is_end_stream();
        let mut copy_of_read = if is_read { Some(head.clone()) } else { None };

        let mut request = Request::from_parts(head, body);
        let mut is_second_attempt = false;
        loop {
            let mut connection = match self.take_open(connector).await {
                Some(connection) => connection,
                // In a box, because the TLS handshake needs kilobytes that most requests can do without.
                None => Box::pin(Http1Connection::open(connector, pool, has_small_window)).await?,
            };
            let mut failure = match connection.sender.try_send_request(request).await {
                Ok(response) => return Ok(self.keep(connection, response.map(Body::new))),
                Err(failure) => failure,
            };

            // hyper gives the request back if it has sent nothing of it.
            let unsent = failure.take_message();
            let error =
                SendError { is_unprocessed: unsent.is_some(), reason: with_causes(&failure.into_error()) };
            if is_second_attempt {
                return Err(error);
            }
            request = match (unsent, copy_of_read.take()) {
                (Some(unsent), _) => unsent,
                (None, Some(head)) => Request::from_parts(head, Body::empty()),
                (None, None) => return Err(error),
            };
            is_second_attempt = true;
        }
    }

    /// Keeps a connection for the next request, and adds its [`Backlog`] to the response that has begun.
    fn keep(&self, connection: Http1Connection, mut response: Response<Body>) -> Response<Body> {
        let stream = connection.stream.clone();
        *lock(&self.0) = Some(connection);
        response.extensions_mut().insert(Backlog(Arc::new(move || stream.unread_bytes())));
        response
    }

    /// Sends a request on a new connection, which closes when the response is dropped.
    pub(super) async fn send_once(
        connector: &AnonymousConnector,
        pool: &AgentPool,
        request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let connection = Self::default();
        let response = connection.send(connector, pool, request).await?;
        // The closure changes no error. It only lets the body own the connection.
        let keep_open = move |error| {
            let _open = &connection;
            error
        };
        Ok(response.map(|body| Body::new(body.map_err(keep_open))))
    }

    /// Takes the connection out if it still works and has the settings of `connector`. Otherwise closes it.
    async fn take_open(&self, connector: &AnonymousConnector) -> Option<Http1Connection> {
        let mut connection = lock(&self.0).take().filter(|it| it.connector.has_settings_of(connector))?;
        connection.sender.ready().await.ok()?;
        Some(connection)
    }
}

impl Http1Connection {
    /// Connects to the API server, and registers the connection with `pool`, which closes it if the path is
    /// dead. With `has_small_window`, the kernel does not enlarge the receive buffer of the socket.
    async fn open(
        connector: &AnonymousConnector,
        pool: &AgentPool,
        has_small_window: bool,
    ) -> Result<Self, SendError> {
        let stream =
            connector.connect(HttpVersion::Http1).await.map_err(|error| SendError::of_connect(&*error))?;
        if let Some(socket) = stream.socket().as_ref().map(SockRef::from) {
            // These options only save memory, so a failure to set them is ignored.
            let _ = socket.set_tcp_notsent_lowat(BUFFER_BYTES as u32);
            if has_small_window {
                let _ = socket.set_recv_buffer_size(BUFFER_BYTES);
            }
        }

        // hyper owns the stream. The handle lets others inspect and close it.
        let (shared, handle) = SharedStream::new(stream);
        let mut http = Builder::new();
        let handshake =
            http.max_buf_size(BUFFER_BYTES).max_headers(MAX_HEADERS).handshake(TokioIo::new(shared));
        let (sender, driver) = handshake.await.map_err(|error| SendError::of_connect(&error))?;
        tokio::spawn(driver.with_upgrades());
        pool.supervise(handle.clone());
        Ok(Self { sender, stream: handle, connector: connector.clone() })
    }
}

impl Drop for Http1Connection {
    fn drop(&mut self) {
        self.stream.close();
    }
}
