//! A client of either server, with HTTP/1.1 or a WebSocket.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::decode::{self, JSON, PROTOBUF};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Neither server closes a connection that has been idle for less.
const MAX_IDLE: Duration = Duration::from_secs(30);
/// How often client-go repeats a request after a 429.
const RETRIES: usize = 10;

/// One of the two servers.
pub(super) struct Endpoint {
    /// The value of the header `Host`.
    address: String,
    transport: Transport,
    /// The last connection of each token, and when it was used.
    idle: RefCell<HashMap<String, (Connection, Instant)>>,
    runtime: Runtime,
}

enum Transport {
    Tls(SocketAddr, TlsConnector),
    Socket(PathBuf),
}

type Connection = http1::SendRequest<Full<Bytes>>;

#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) token: &'a str,
    pub(super) method: &'a str,
    pub(super) target: &'a str,
    pub(super) accept: &'a str,
    pub(super) body: Option<&'a Value>,
    pub(super) is_web_socket: bool,
}

/// A whole response.
pub(super) struct Answer {
    pub(super) code: u16,
    pub(super) content_type: String,
    pub(super) body: Value,
}

/// The response to a watch. Dropping it closes the connection.
pub(super) struct EventStream {
    /// Has a body only if the watch was refused.
    pub(super) head: Answer,
    /// The end of the stream is an event of the type `END`.
    pub(super) events: Vec<Value>,
    /// From the task that reads the connection.
    arrivals: UnboundedReceiver<Value>,
}

impl<'a> Call<'a> {
    pub(super) fn get(token: &'a str, target: &'a str) -> Self {
        Self { token, method: "GET", target, accept: JSON, body: None, is_web_socket: false }
    }

    pub(super) fn write(token: &'a str, method: &'a str, target: &'a str, body: &'a Value) -> Self {
        Self { method, body: Some(body), ..Self::get(token, target) }
    }

    fn request(self, host: &str) -> Request<Full<Bytes>> {
        let mut request = Request::builder()
            .method(self.method)
            .uri(self.target)
            .header(header::HOST, host)
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token));
        if !self.accept.is_empty() {
            request = request.header(header::ACCEPT, self.accept);
        }
        if self.body.is_some() {
            let content_type = if self.method == "PATCH" { "application/merge-patch+json" } else { JSON };
            request = request.header(header::CONTENT_TYPE, content_type);
        }
        if self.is_web_socket {
            request = request
                .header(header::CONNECTION, "Upgrade")
                .header(header::UPGRADE, "websocket")
                .header(header::ORIGIN, format!("https://{host}"))
                .header(header::SEC_WEBSOCKET_VERSION, "13")
                .header(header::SEC_WEBSOCKET_KEY, generate_key());
        }
        request.body(self.body.map(Value::to_string).unwrap_or_default().into()).unwrap()
    }
}

impl Endpoint {
    /// The calling thread must be in the network of the node.
    pub(super) fn new(address: &str, authorities: &Path) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_file_iter(authorities).unwrap().flatten());
        #[expect(deprecated, reason = "it lacks post-quantum algorithms, as pods-api does")]
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        Self::with(
            address,
            Transport::Tls(address.parse().unwrap(), Arc::new(config.with_no_client_auth()).into()),
        )
    }

    /// The socket of pods-api, which ignores the tokens of calls.
    pub(super) fn at_socket(path: PathBuf) -> Self {
        Self::with("node", Transport::Socket(path))
    }

    fn with(address: &str, transport: Transport) -> Self {
        Self {
            address: address.to_owned(),
            transport,
            idle: RefCell::default(),
            runtime: tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .unwrap(),
        }
    }

    pub(super) fn ask(&self, call: Call<'_>) -> Answer {
        self.finish(call, async {
            let (response, connection) = self.send(call).await;
            self.idle.borrow_mut().insert(call.token.to_owned(), (connection, Instant::now()));
            read(response).await
        })
    }

    pub(super) fn watch(&self, call: Call<'_>) -> EventStream {
        let (sender, arrivals) = unbounded_channel();
        let head = self.finish(call, async {
            let (response, _) = self.send(call).await;
            let head = head_of(&response);
            if head.code > 200 {
                return read(response).await;
            }
            tokio::spawn(async move {
                tokio::select! {
                    () = read_events(response, &sender) => drop(sender.send(json!({"type": "END"}))),
                    () = sender.closed() => {}
                }
            });
            head
        });
        EventStream { head, events: Vec::new(), arrivals }
    }

    fn finish(&self, call: Call<'_>, exchange: impl Future<Output = Answer>) -> Answer {
        let answer = self.runtime.block_on(async { timeout(TIMEOUT, exchange).await });
        answer.unwrap_or_else(|_| panic!("{} does not answer {} {}", self.address, call.method, call.target))
    }

    async fn connection(&self, token: &str) -> Connection {
        let idle = self.idle.borrow_mut().remove(token);
        if let Some((mut sender, since)) = idle
            && since.elapsed() < MAX_IDLE
            && sender.ready().await.is_ok()
        {
            return sender;
        }
        match &self.transport {
            Transport::Tls(address, tls) => {
                let socket = TcpStream::connect(address).await.unwrap();
                socket.set_nodelay(true).unwrap();
                handshake(tls.connect(address.ip().into(), socket).await.unwrap()).await
            }
            Transport::Socket(path) => handshake(UnixStream::connect(path).await.unwrap()).await,
        }
    }

    async fn send(&self, call: Call<'_>) -> (Response<Incoming>, Connection) {
        let mut retries = 0..RETRIES;
        loop {
            let mut sender = self.connection(call.token).await;
            let response = sender.send_request(call.request(&self.address)).await;
            let response =
                response.unwrap_or_else(|error| panic!("{}{}: {error}", self.address, call.target));
            let delay =
                response.headers().get(header::RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
            match delay {
                Some(seconds) if response.status() == 429 && retries.next().is_some() => {
                    eprintln!("429 from {}{}", self.address, call.target);
                    sleep(Duration::from_secs(seconds)).await;
                }
                _ => return (response, sender),
            }
        }
    }
}

impl EventStream {
    /// Adds the events that have arrived. Returns whether there were any.
    pub(super) fn receive(&mut self) -> bool {
        let before = self.events.len();
        self.events.extend(std::iter::from_fn(|| self.arrivals.try_recv().ok()));
        self.events.len() > before
    }
}

async fn handshake(socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Connection {
    let (sender, connection) = http1::handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    sender
}

fn head_of(response: &Response<Incoming>) -> Answer {
    let content_type = response.headers().get(header::CONTENT_TYPE).map_or("", |it| it.to_str().unwrap());
    Answer { code: response.status().as_u16(), content_type: content_type.to_owned(), body: Value::Null }
}

async fn read(response: Response<Incoming>) -> Answer {
    let head = head_of(&response);
    let body = response.into_body().collect().await.unwrap().to_bytes();
    Answer { body: decode::body(&head.content_type, &body), ..head }
}

async fn read_events(response: Response<Incoming>, events: &UnboundedSender<Value>) {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let socket = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        let mut messages = WebSocketStream::from_raw_socket(socket, Role::Client, None).await;
        while let Some(Ok(message)) = messages.next().await {
            if message.is_text() || message.is_binary() {
                let _ = events.send(decode::event(message.is_binary(), &message.into_data()));
            }
        }
        return;
    }
    let is_protobuf = head_of(&response).content_type.starts_with(PROTOBUF);
    let (mut body, mut unread) = (response.into_body(), Vec::new());
    while let Some(Ok(frame)) = body.frame().await {
        unread.extend_from_slice(&frame.into_data().unwrap_or_default());
        while let Some(event) = decode::take_event(is_protobuf, &mut unread) {
            let _ = events.send(event);
        }
    }
}
