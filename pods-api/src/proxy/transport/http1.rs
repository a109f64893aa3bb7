//! An HTTP/1.1 connection to the API server that serves one connection of a client, and closes with it.

use std::sync::{Arc, Mutex};

use axum::body::Body;
use http::{Method, Request, Response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use socket2::SockRef;

use super::shared_stream::{SharedStream, StreamHandle};
use super::{AgentPool, Backlog, SendError};
use crate::util::causes::with_causes;
use crate::util::connector::{AnonymousConnector, HttpVersion};
use crate::util::lock;

/// The size of each buffer, in hyper and for unsent bytes in the socket.
const BUFFER_BYTES: usize = 64 << 10;

/// A response can have many warnings.
const MAX_HEADERS: usize = 512;

/// The connection. It opens with the first request, and again if the API server has closed it.
///
/// A request takes the connection out until its response begins, so a cancelled request closes it. Nobody waits for the
/// lock, because the client sends one request at a time.
#[derive(Default)]
pub(in crate::proxy) struct DedicatedConnection(Mutex<Option<Http1Connection>>);

/// An extension of a request. If the request opens a connection, the kernel does not enlarge its receive buffer.
#[derive(Clone, Copy)]
pub(in crate::proxy) struct SmallWindow;

struct Http1Connection {
    sender: SendRequest<Body>,
    stream: StreamHandle,
    connector: AnonymousConnector,
}

impl DedicatedConnection {
    /// Sends a request. Only the path and the query of its URL count. `pool` closes the connection if its pings fail.
    ///
    /// If the connection closes before any answer, a read is sent once more, as client-go does. So is a write of which
    /// nothing was sent.
    pub(super) async fn send(
        &self,
        connector: &AnonymousConnector,
        pool: &AgentPool,
        request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let (head, body) = connector.address_http1(request).ok_or_else(SendError::invalid_path)?.into_parts();
        let has_small_window = head.extensions.get::<SmallWindow>().is_some();
        let mut copy = (head.method == Method::GET && body.is_end_stream()).then(|| head.clone());
        let (mut request, mut is_repeated) = (Request::from_parts(head, body), false);
        loop {
            let mut connection = match self.take_open(connector).await {
                Some(connection) => connection,
                // In a box, because the TLS handshake needs kilobytes that most requests can do without.
                None => Box::pin(Http1Connection::open(connector, pool, has_small_window)).await?,
            };
            let mut error = match connection.sender.try_send_request(request).await {
                Ok(mut response) => {
                    let stream = lock(&self.0).insert(connection).stream.clone();
                    response.extensions_mut().insert(Backlog(Arc::new(move || stream.unread_bytes())));
                    return Ok(response.map(Body::new));
                }
                Err(error) => error,
            };
            let unsent = error.take_message();
            let error =
                SendError { is_unprocessed: unsent.is_some(), reason: with_causes(&error.into_error()) };
            let again = unsent.or_else(|| Some(Request::from_parts(copy.take()?, Body::empty())));
            (request, is_repeated) = (again.filter(|_| !is_repeated).ok_or(error)?, true);
        }
    }

    /// Sends a request on a new connection, which closes when the response is dropped.
    pub(super) async fn send_once(
        connector: &AnonymousConnector,
        pool: &AgentPool,
        request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let connection = Self::default();
        let response = connection.send(connector, pool, request).await?;
        let keep_open = move |error| {
            let _open = &connection;
            error
        };
        Ok(response.map(|body| Body::new(body.map_err(keep_open))))
    }

    async fn take_open(&self, connector: &AnonymousConnector) -> Option<Http1Connection> {
        let mut connection = lock(&self.0).take().filter(|it| it.connector.has_settings_of(connector))?;
        connection.sender.ready().await.ok().map(|()| connection)
    }
}

impl Http1Connection {
    async fn open(
        connector: &AnonymousConnector,
        pool: &AgentPool,
        has_small_window: bool,
    ) -> Result<Self, SendError> {
        let stream =
            connector.connect(HttpVersion::Http1).await.map_err(|error| SendError::of_connect(&*error))?;
        if let Some(socket) = stream.socket().as_ref().map(SockRef::from) {
            // Without these options, the connection only takes more memory.
            let _ = socket.set_tcp_notsent_lowat(BUFFER_BYTES as u32);
            if has_small_window {
                let _ = socket.set_recv_buffer_size(BUFFER_BYTES);
            }
        }
        let (shared, stream) = SharedStream::new(stream);
        let mut http = Builder::new();
        let handshake =
            http.max_buf_size(BUFFER_BYTES).max_headers(MAX_HEADERS).handshake(TokioIo::new(shared));
        let (sender, driver) = handshake.await.map_err(|error| SendError::of_connect(&error))?;
        tokio::spawn(driver.with_upgrades());
        pool.supervise(stream.clone());
        Ok(Self { sender, stream, connector: connector.clone() })
    }
}

impl Drop for Http1Connection {
    fn drop(&mut self) {
        self.stream.close();
    }
}
