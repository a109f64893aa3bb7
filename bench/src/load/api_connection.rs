//! Requests to a server of the Kubernetes API: with a token over TLS, or on a UNIX socket.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::{ClientConfig, NamedGroup, RootCertStore, crypto};

/// The API server in the network of a test node.
pub(crate) const API_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 443);

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf,application/json";
/// How long a server can take for the head of a response, and again for its body.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The API server, or the pods-api of a node.
#[derive(Clone)]
pub(crate) struct TlsEndpoint {
    address: SocketAddr,
    /// The file with the certificates that clients trust.
    authority: PathBuf,
    config: ClientConfig,
}

/// The protocols that a client prefers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// HTTP/1.1 and JSON, as the libraries of Ruby and Rust.
    Json,
    /// HTTP/2 and protobuf, as client-go.
    Go,
}

/// An open connection of one caller.
pub(crate) struct ApiConnection {
    sender: RequestSender,
    host: String,
    accept: &'static str,
    authorization: Option<String>,
}

enum RequestSender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl TlsEndpoint {
    pub(crate) fn new(address: SocketAddr, authority: PathBuf) -> anyhow::Result<Self> {
        let reading = || format!("reading {}", authority.display());
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(&authority).with_context(reading)? {
            roots.add(certificate.with_context(reading)?)?;
        }
        #[expect(deprecated, reason = "the client stands for one without post-quantum algorithms")]
        let mut provider = crypto::ring::default_provider();
        // As OpenSSL does, it sends its key share for X25519.
        provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
        let mut config = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        // The connections stand for different programs, which share no sessions.
        config.resumption = Resumption::disabled();
        Ok(Self { address, authority, config })
    }

    /// The same server behind a relay, at another port.
    pub(crate) fn at(&self, address: SocketAddr) -> Self {
        Self { address, ..self.clone() }
    }

    pub(crate) async fn connect(&self, kind: ClientKind, token: &str) -> anyhow::Result<ApiConnection> {
        let Self { address, .. } = *self;
        let mut config = self.config.clone();
        if kind == ClientKind::Go {
            config.alpn_protocols.push(b"h2".to_vec());
        }
        config.alpn_protocols.push(b"http/1.1".to_vec());
        let socket = TcpStream::connect(address).await.with_context(|| format!("connecting to {address}"))?;
        socket.set_nodelay(true)?;
        let socket = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), socket).await?;
        // The tasks end when the sender and its responses are dropped.
        let sender = if socket.get_ref().1.alpn_protocol() == Some(b"h2") {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await?;
            tokio::spawn(connection);
            RequestSender::Http2(sender)
        } else {
            let (sender, connection) = http1::handshake(TokioIo::new(socket)).await?;
            tokio::spawn(connection);
            RequestSender::Http1(sender)
        };
        let accept = if kind == ClientKind::Go { PROTOBUF } else { JSON };
        Ok(ApiConnection {
            sender,
            host: address.to_string(),
            accept,
            authorization: Some(format!("Bearer {token}")),
        })
    }

    /// Writes a kubeconfig for another program.
    pub(crate) fn write_kubeconfig(&self, path: &Path, token: &str) -> anyhow::Result<()> {
        let cluster =
            json!({"server": format!("https://{}", self.address), "certificate-authority": self.authority});
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "bench",
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
            "clusters": [{"name": "bench", "cluster": cluster}],
            "users": [{"name": "bench", "user": {"token": token}}]
        });
        std::fs::write(path, config.to_string()).with_context(|| format!("writing {}", path.display()))
    }
}

impl ApiConnection {
    /// Connects to the socket of a pods-api, like a client of [`ClientKind::Json`].
    pub(crate) async fn at_socket(path: &Path) -> anyhow::Result<Self> {
        Self::without_tls(UnixStream::connect(path).await?).await
    }

    pub(crate) async fn without_tls(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> anyhow::Result<Self> {
        let (sender, connection) = http1::handshake(TokioIo::new(socket)).await?;
        tokio::spawn(connection);
        Ok(Self {
            sender: RequestSender::Http1(sender),
            host: "localhost".into(),
            accept: JSON,
            authorization: None,
        })
    }

    pub(crate) async fn get(&mut self, path: &str) -> anyhow::Result<Bytes> {
        read(self.stream(path).await?).await
    }

    /// Sends a GET, and returns the body unread.
    pub(crate) async fn stream(&mut self, path: &str) -> anyhow::Result<Incoming> {
        self.send(Method::GET, path, None).await
    }

    /// Creates an object, and returns the answer.
    pub(crate) async fn create(&mut self, path: &str, object: &Value) -> anyhow::Result<Value> {
        let answer = read(self.send(Method::POST, path, Some((JSON, object))).await?).await?;
        Ok(serde_json::from_slice(&answer)?)
    }

    pub(crate) async fn patch(&mut self, path: &str, patch: &Value) -> anyhow::Result<()> {
        let content = Some(("application/strategic-merge-patch+json", patch));
        read(self.send(Method::PATCH, path, content).await?).await?;
        Ok(())
    }

    pub(crate) async fn delete(&mut self, path: &str) -> anyhow::Result<()> {
        read(self.send(Method::DELETE, path, None).await?).await?;
        Ok(())
    }

    /// Sends a request, with a content type and its content. Fails unless the server reports success.
    async fn send(
        &mut self,
        method: Method,
        path: &str,
        content: Option<(&str, &Value)>,
    ) -> anyhow::Result<Incoming> {
        let host = &self.host;
        let accept = if method == Method::POST { JSON } else { self.accept };
        let mut request = Request::builder().method(&method).header(header::ACCEPT, accept);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let mut body = Full::default();
        if let Some((content_type, content)) = content {
            request = request.header(header::CONTENT_TYPE, content_type);
            body = content.to_string().into();
        }
        let exchange = async {
            anyhow::Ok(match &mut self.sender {
                RequestSender::Http1(sender) => {
                    sender.ready().await?;
                    let request = request.uri(path).header(header::HOST, host);
                    sender.send_request(request.body(body)?).await?
                }
                RequestSender::Http2(sender) => {
                    sender.send_request(request.uri(format!("https://{host}{path}")).body(body)?).await?
                }
            })
        };
        let sending = || format!("{method} https://{host}{path}");
        let response = tokio::time::timeout(TIMEOUT, exchange).await.with_context(sending)?;
        let (head, body) = response.with_context(sending)?.into_parts();
        if !head.status.is_success() {
            bail!("{}: {}: {:?}", sending(), head.status, String::from_utf8_lossy(&read(body).await?));
        }
        Ok(body)
    }
}

async fn read(body: Incoming) -> anyhow::Result<Bytes> {
    Ok(tokio::time::timeout(TIMEOUT, body.collect()).await.context("reading a response")??.to_bytes())
}
