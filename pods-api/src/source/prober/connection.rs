//! One connection to a pod, with one request. It spawns no task, so dropping its future closes it.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, UdpSocket};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Version};
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{self, client::Resumption};
use tokio_util::either::Either;
use tower::BoxError;

use super::url::ProbeUrl;
use crate::apiserver::credentials::unverified_tls;
use crate::pod::outage::ProbeOutcome::{self, Discarded, Failure, Inconclusive};

/// The most bytes that one connection reads, with those of TLS and of all headers.
const MAX_BYTES: u32 = 96 << 10;
/// The kubelet reads this much of a body.
const MAX_BODY_BYTES: usize = 10 << 10;
/// The most header fields in HTTP/1.1. hyper's default of 100 would reject responses that the kubelet accepts.
const MAX_HEADERS: usize = 256;

/// Like the kubelet, it accepts any certificate, and has none of its own.
static TLS: LazyLock<Option<TlsConnector>> = LazyLock::new(|| {
    let mut config = unverified_tls()?;
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    config.resumption = Resumption::disabled();
    Some(Arc::new(config).into())
});

/// What has arrived of a response so far.
#[derive(Debug, Default)]
pub(super) struct ProbeResponse {
    /// Whether the connection was accepted.
    pub(super) is_accepted: bool,
    pub(super) status: Option<StatusCode>,
    /// Includes the trailers of HTTP/2.
    pub(super) headers: HeaderMap,
    pub(super) body: Vec<u8>,
}

/// Whether this network namespace has an address. Sends nothing.
pub(super) fn is_local(ip: IpAddr) -> bool {
    // With `ip_nonlocal_bind`, the bind succeeds for any address, but no route has it as the source.
    UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect(socket.local_addr()?)).is_ok()
}

pub(super) async fn connect(url: &ProbeUrl) -> Result<TcpStream, ProbeOutcome> {
    let outcome = |error: io::Error| match error.kind() {
        ErrorKind::ConnectionRefused => Failure,
        ErrorKind::ConnectionReset | ErrorKind::HostUnreachable | ErrorKind::TimedOut => Inconclusive,
        _ => Discarded,
    };
    let ipv6 = (url.name == "localhost").then(|| (Ipv6Addr::LOCALHOST, url.address.port()).into());
    let addresses: Vec<_> = ipv6.into_iter().chain([url.address]).collect();
    let stream = TcpStream::connect(&*addresses).await.map_err(outcome)?;
    stream.set_nodelay(true).map_err(outcome)?;
    Ok(stream)
}

/// Sends a request to the address of `url`, whatever the host of its URI is.
pub(super) async fn exchange(
    url: &ProbeUrl,
    request: Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), ProbeOutcome> {
    let mut stream = connect(url).await?;
    response.is_accepted = true;
    let (reader, writer) = stream.split();
    let mut limited = reader.take(MAX_BYTES.into());
    let Err(error) = converse(url, tokio::io::join(&mut limited, writer), request, response).await else {
        return Ok(());
    };
    // The kubelet has higher limits, more ciphers and a more tolerant parser. A server without any TLS fails its probe, too.
    let of_handshake = error.downcast_ref::<io::Error>().and_then(|error| error.get_ref()?.downcast_ref());
    Err(match of_handshake {
        None if error.downcast_ref().is_some_and(hyper::Error::is_parse) || limited.limit() == 0 => {
            Inconclusive
        }
        None | Some(rustls::Error::InvalidMessage(_)) => Failure,
        Some(_) => Discarded,
    })
}

async fn converse(
    url: &ProbeUrl,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), BoxError> {
    let mut is_http2 = request.version() == Version::HTTP_2;
    let stream = if request.uri().scheme_str() == Some("https") {
        let encrypted = TLS.as_ref().ok_or("no TLS")?.connect(url.name.clone().try_into()?, stream).await?;
        is_http2 |= encrypted.get_ref().1.alpn_protocol() == Some(b"h2");
        Either::Left(encrypted)
    } else {
        Either::Right(stream)
    };
    if is_http2 { http2(stream, request, response).await } else { http1(stream, request, response).await }
}

async fn http1(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mut request: Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), BoxError> {
    let uri = std::mem::take(request.uri_mut()).into_parts();
    *request.uri_mut() = uri.path_and_query.ok_or("no path")?.into();
    request.headers_mut().insert(HOST, uri.authority.ok_or("no host")?.as_str().parse()?);
    request.headers_mut().append(CONNECTION, HeaderValue::from_static("close"));
    let mut client = hyper::client::conn::http1::Builder::new();
    client.title_case_headers(true).max_headers(MAX_HEADERS);
    // Go accepts both.
    client.allow_obsolete_multiline_headers_in_responses(true);
    client.allow_spaces_after_header_name_in_responses(true);
    let (mut sender, connection) = client.handshake(TokioIo::new(stream)).await?;
    let answer = sender.send_request(request.map(Full::new));
    drive(connection, async {
        let (head, mut body) = answer.await?.into_parts();
        let has_length =
            head.headers.contains_key(CONTENT_LENGTH) || head.headers.contains_key(TRANSFER_ENCODING);
        (response.status, response.headers) = (Some(head.status), head.headers);
        let kind = |error: &hyper::Error| error.source()?.downcast_ref().map(io::Error::kind);
        while response.body.len() < MAX_BODY_BYTES
            && let Some(frame) = body.frame().await
        {
            match frame {
                // Go does not miss the `close_notify` of TLS.
                Err(error) if !has_length && kind(&error) == Some(ErrorKind::UnexpectedEof) => break,
                frame => response.body.extend_from_slice(&frame?.into_data().unwrap_or_default()),
            }
        }
        Ok(())
    })
    .await
}

async fn http2(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), BoxError> {
    let mut client = h2::client::Builder::new();
    client.enable_push(false).max_header_list_size(MAX_BYTES);
    let (mut sender, connection) = client.handshake(stream).await?;
    let (mut head, message) = request.into_parts();
    head.headers.remove(CONNECTION);
    let (answer, mut body) = sender.send_request(Request::from_parts(head, ()), message.is_empty())?;
    if !message.is_empty() {
        body.send_data(message, true)?;
    }
    drive(connection, async {
        let (head, mut body) = answer.await?.into_parts();
        (response.status, response.headers) = (Some(head.status), head.headers);
        while let Some(data) = body.data().await {
            response.body.extend_from_slice(&data?);
            if response.body.len() >= MAX_BODY_BYTES {
                return Ok(());
            }
        }
        response.headers.extend(body.trailers().await?.unwrap_or_default());
        Ok(())
    })
    .await
}

/// Polls a connection until `read` has ended. If the connection ends first, `read` gets the rest or the error.
async fn drive<T>(connection: impl Future, read: impl Future<Output = T>) -> T {
    let mut read = std::pin::pin!(read);
    tokio::select! {
        result = &mut read => result,
        () = async { drop(connection.await) } => read.await,
    }
}
