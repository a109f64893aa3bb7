//! Connections, in memory and with TLS on loopback.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use futures_util::FutureExt as _;
use http::{Request, Version};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;

use crate::FakeApiServer;
use crate::answer::CloseConnection;

/// Accepts connections until it is dropped.
pub struct TlsListener {
    /// Where clients connect. The certificate is self-signed.
    pub url: String,
    _runtime: Runtime,
}

impl FakeApiServer {
    /// Opens a connection in memory. Returns the client's end, and the protocol that the server has chosen.
    ///
    /// # Errors
    /// The API server is unreachable.
    pub fn connect(&self, preferred: Version) -> io::Result<(DuplexStream, Version)> {
        if self.is_unreachable() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let version = if self.lock().lacks_http2 { Version::HTTP_11 } else { preferred };
        let (client, socket) = tokio::io::duplex(64 << 10);
        self.spawn(socket, version);
        Ok((client, version))
    }

    /// Listens at a free port of loopback, on a thread of its own.
    pub fn listen(&self) -> TlsListener {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let server = self.clone();
        let tls = acceptor();
        runtime.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let server = server.clone();
                let tls = tls.clone();
                tokio::spawn(async move {
                    let _ = socket.set_nodelay(true);
                    if !server.is_unreachable()
                        && let Ok(socket) = tls.accept(socket).await
                    {
                        let is_http2 = socket.get_ref().1.alpn_protocol() == Some(b"h2");
                        server.spawn(socket, if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 });
                    }
                });
            }
        });
        TlsListener { url, _runtime: runtime }
    }

    fn spawn(&self, socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, version: Version) {
        let number = {
            let mut cluster = self.lock();
            cluster.connections += 1;
            cluster.connections - 1
        };
        let server = self.clone();
        let mut is_unreachable = self.0.is_unreachable.subscribe();
        tokio::spawn(async move {
            let mut connection = pin!(server.serve(socket, version, number));
            tokio::select! {
                biased;
                _ = is_unreachable.wait_for(|is_unreachable| *is_unreachable) => return,
                () = server.0.silence.notified() => {}
                () = &mut connection => return,
            }
            pending::<()>().await;
        });
    }

    async fn serve(
        &self,
        socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        version: Version,
        number: usize,
    ) {
        let socket = TokioIo::new(socket);
        let go_away = Notify::new();
        let close = CloseConnection::default();
        let answer = hyper::service::service_fn(|mut request: Request<Incoming>| {
            if self.lock().sends_go_away {
                go_away.notify_one();
            }
            request.extensions_mut().insert(close.clone());
            self.clone().answer(request.map(Body::new), number).map(Ok::<_, Infallible>)
        });
        if version == Version::HTTP_11 {
            return tokio::select! {
                _ = http1::Builder::new().serve_connection(socket, answer).with_upgrades() => {}
                () = close.0.notified() => {}
            };
        }
        let mut http = http2::Builder::new(TokioExecutor::new());
        http.max_concurrent_streams(self.lock().max_streams.unwrap_or(100));
        let mut connection = pin!(http.serve_connection(socket, answer));
        tokio::select! {
            _ = &mut connection => return,
            () = go_away.notified() => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }
}

fn acceptor() -> TlsAcceptor {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    #[expect(deprecated, reason = "it lacks post-quantum algorithms, which a test can do without")]
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let mut config =
        builder.with_single_cert(vec![identity.cert.der().clone()], identity.signing_key.into()).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config).into()
}
