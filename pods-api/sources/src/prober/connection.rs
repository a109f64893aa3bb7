//! One connection to a pod, with one request, and what its errors mean. It spawns no task, so dropping its
//! future closes it.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use h2::Reason;
use http::{HeaderMap, Request, Version};
use pods_api_core::apiserver::credentials::unverified_tls;
use pods_api_core::pod::outage::ProbeOutcome::{self, Discarded, Failure, Inconclusive};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{self, AlertDescription, client::Resumption};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::url::ProbeUrl;
use super::{http1, http2};

/// The most bytes that one connection reads, with those of TLS and of all headers.
pub(super) const MAX_BYTES: u32 = 96 << 10;
/// The kubelet reads this much of a body.
pub(super) const MAX_BODY_BYTES: usize = 10 << 10;

/// The names of the protocols in ALPN.
const HTTP_2: &[u8] = b"h2";
const HTTP_1_1: &[u8] = b"http/1.1";

/// Like the kubelet, it accepts any certificate, and has none of its own.
static TLS: LazyLock<Option<TlsConnector>> = LazyLock::new(|| {
    let mut config = unverified_tls()?;
    config.resumption = Resumption::disabled();
    Some(Arc::new(config).into())
});

/// What has arrived of a response so far.
#[derive(Debug, Default)]
pub(super) struct ProbeResponse {
    /// Whether the connection was accepted.
    pub(super) is_accepted: bool,
    pub(super) status: Option<u16>,
    /// In HTTP/1.1, only `Location`.
    pub(super) headers: HeaderMap,
    pub(super) body: Vec<u8>,
    /// Only in HTTP/2.
    pub(super) trailers: HeaderMap,
}

/// Why an exchange has ended without a whole response.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExchangeError {
    #[error("this server cannot make the request")]
    Unsupported,
    #[error("cannot connect")]
    Connect(#[source] io::Error),
    #[error("the TLS handshake has failed")]
    Handshake(#[source] io::Error),
    #[error("the connection was closed or reset")]
    Io(#[from] io::Error),
    #[error("the HTTP/2 stream has failed")]
    Http2(#[from] h2::Error),
    #[error("the server breaks a rule of the kubelet's client")]
    Malformed,
    #[error("the response is longer than {MAX_BYTES} bytes")]
    TooLong,
}

impl ExchangeError {
    /// What the error says about the container. It says nothing if the kubelet's probe may pass in the same
    /// situation.
    pub(super) fn outcome(&self) -> ProbeOutcome {
        match self {
            Self::Connect(error) => outcome_of_connect(error),
            // These are limits of this prober, which the kubelet may not have.
            Self::Unsupported | Self::TooLong => Discarded,
            Self::Handshake(error) if may_lack_cipher(error) => Discarded,
            Self::Http2(error) if is_our_strictness(error) => Discarded,
            // The kubelet's verdict would come from its second request.
            Self::Http2(error) if kubelet_retries(error) => Discarded,
            // The exchange has failed, but the container may not be the cause.
            Self::Handshake(_) | Self::Io(_) | Self::Http2(_) | Self::Malformed => Inconclusive,
        }
    }
}

fn outcome_of_connect(error: &io::Error) -> ProbeOutcome {
    match error.kind() {
        // A refusal counts as the container's own answer.
        ErrorKind::ConnectionRefused => Failure,
        // The network may be the cause.
        ErrorKind::HostUnreachable | ErrorKind::TimedOut => Inconclusive,
        // For example, this process has no file descriptor left.
        _ => Discarded,
    }
}

/// Whether the two sides may have no cipher or curve in common. The kubelet has more of both.
fn may_lack_cipher(error: &io::Error) -> bool {
    use AlertDescription::{HandshakeFailure, InsufficientSecurity};
    let of_tls = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(of_tls, Some(rustls::Error::AlertReceived(HandshakeFailure | InsufficientSecurity)))
}

/// Whether the server says that it has not handled the request. The kubelet then sends it again.
fn kubelet_retries(error: &h2::Error) -> bool {
    let retried = if error.is_go_away() { Reason::NO_ERROR } else { Reason::REFUSED_STREAM };
    error.is_remote() && error.reason() == Some(retried)
}

/// Whether h2 has rejected a message that Go may accept, for example for a header `Connection`, or for its
/// size.
fn is_our_strictness(error: &h2::Error) -> bool {
    let is_rejected_by_h2 = !error.is_io() && !error.is_remote();
    if !is_rejected_by_h2 {
        return false;
    }
    // Frames that break the whole connection do so for Go, too, unless they only exceed a limit of h2.
    let breaks_connection = error.is_go_away();
    let exceeds_limit = error.reason() == Some(Reason::ENHANCE_YOUR_CALM);
    !breaks_connection || exceeds_limit
}

/// Whether this network namespace has an address. Sends nothing.
pub(super) fn is_local(ip: IpAddr) -> bool {
    // With `ip_nonlocal_bind`, the bind succeeds for any address, but no route has it as the source.
    UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect(socket.local_addr()?)).is_ok()
}

/// Connects to the address of `url`. For `localhost`, tries `::1` first.
pub(super) async fn connect(url: &ProbeUrl) -> Result<TcpStream, ExchangeError> {
    if url.name == "localhost"
        && let Ok(stream) = connect_to((Ipv6Addr::LOCALHOST, url.address.port()).into()).await
    {
        return Ok(stream);
    }
    connect_to(url.address).await.map_err(ExchangeError::Connect)
}

/// Opens a TCP connection. It also succeeds if the server has accepted the connection and reset it at once.
///
/// With [`TcpStream::connect`], the result in that case would depend on how fast this thread is.
async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    socket.set_tcp_nodelay(true)?;
    if let Err(error) = socket.connect(&address.into())
        && error.raw_os_error() != Some(libc::EINPROGRESS)
    {
        return Err(error);
    }

    // The socket becomes writable when the attempt has ended, and then holds its error.
    let stream = TcpStream::from_std(socket.into())?;
    stream.writable().await?;
    match stream.take_error()? {
        None => Ok(stream),
        Some(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
            Ok(stream)
        }
        Some(error) => Err(error),
    }
}

/// Sends a request to the address of `url`, whatever the host of its URI is. Fills `response` as it arrives.
pub(super) async fn exchange(
    url: &ProbeUrl,
    request: Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), ExchangeError> {
    let mut connection = connect(url).await?;
    response.is_accepted = true;

    let (reader, writer) = connection.split();
    let mut limited = reader.take(MAX_BYTES.into());
    let stream = tokio::io::join(&mut limited, writer);
    let result = if request.uri().scheme_str() == Some("https") {
        exchange_in_tls(url, stream, request, response).await
    } else if request.version() == Version::HTTP_2 {
        http2::exchange(stream, request, response).await
    } else {
        http1::exchange(stream, &request, response).await
    };

    // To the protocols, reaching the limit looks as if the server had closed the connection.
    if result.is_err() && limited.limit() == 0 {
        return Err(ExchangeError::TooLong);
    }
    result
}

/// Makes the TLS handshake, and then the exchange in the version of HTTP that the server has chosen.
async fn exchange_in_tls(
    url: &ProbeUrl,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), ExchangeError> {
    let needs_http2 = request.version() == Version::HTTP_2;
    let offered = if needs_http2 { vec![HTTP_2.into()] } else { vec![HTTP_2.into(), HTTP_1_1.into()] };
    let connector = TLS.as_ref().ok_or(ExchangeError::Unsupported)?;
    let name = url.name.clone().try_into().map_err(|_| ExchangeError::Unsupported)?;
    let stream =
        connector.with_alpn(offered).connect(name, stream).await.map_err(ExchangeError::Handshake)?;

    let (_, session) = stream.get_ref();
    let certificates = session.peer_certificates().unwrap_or_default();
    if certificates.iter().any(|certificate| has_negative_serial_number(certificate)) {
        return Err(ExchangeError::Malformed);
    }
    match session.alpn_protocol() {
        Some(HTTP_2) => http2::exchange(stream, request, response).await,
        _ if needs_http2 => Err(ExchangeError::Malformed),
        _ => http1::exchange(stream, &request, response).await,
    }
}

/// Go rejects such a certificate even if it verifies nothing. Some old tools create them.
fn has_negative_serial_number(der: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return false };
    certificate.raw_serial().first().is_some_and(|byte| *byte >= 0x80)
}
