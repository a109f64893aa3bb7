//! Opens connections to one HTTP server, without credentials.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Uri, header};
use tokio::io::{AsyncRead, AsyncWrite};
use tower::BoxError;

/// How often an HTTP/2 connection to the API server sends a ping. If that has no answer within
/// [`PING_TIMEOUT`], the connection closes, and its requests fail. client-go has the same times.
pub const PING_INTERVAL: Duration = Duration::from_secs(30);
pub const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest field section of a response in HTTP/2. A response can have many warnings.
pub const MAX_HEADER_BYTES: u32 = 256 << 10;

/// An attempt to connect.
pub type Connecting = BoxFuture<'static, Result<Box<dyn ServerStream>, BoxError>>;

/// A connection to the server, after the TLS handshake.
pub trait ServerStream: AsyncRead + AsyncWrite + Send + Unpin {
    /// The protocol that the server has chosen.
    fn version(&self) -> HttpVersion;

    /// The TCP socket. A stream in memory has none.
    fn socket(&self) -> Option<BorrowedFd<'_>>;
}

/// The protocol of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpVersion {
    Http1,
    Http2,
}

/// Opens connections that have no client certificate.
#[derive(Clone)]
pub struct AnonymousConnector {
    /// The URL of the server. It can have a path, below which all requests go.
    server: Uri,
    connect: Arc<dyn Fn(HttpVersion) -> Connecting + Send + Sync>,
    /// The CA certificates that the connections trust, as PEM. Empty for those of the system.
    pub authorities: Arc<str>,
}

impl AnonymousConnector {
    pub(crate) fn new(
        server: Uri,
        connect: impl Fn(HttpVersion) -> Connecting + Send + Sync + 'static,
        authorities: &str,
    ) -> Self {
        Self { server, connect: Arc::new(connect), authorities: authorities.into() }
    }

    pub fn has_settings_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.connect, &other.connect)
    }

    /// Opens a connection. The server can choose HTTP/1.1, although the caller prefers HTTP/2.
    pub fn connect(&self, preferred: HttpVersion) -> Connecting {
        (self.connect)(preferred)
    }

    /// Returns the URL at the server for the path and the query of `target`.
    pub fn url(&self, target: &Uri) -> Option<Uri> {
        url_at(&self.server, target)
    }

    /// Gives a request of HTTP/1.1 the host and the base path of the server.
    pub fn address_http1<B>(&self, mut request: Request<B>) -> Option<Request<B>> {
        let url = self.url(request.uri())?.into_parts();
        let authority = url.authority?;
        let without_user = authority.as_str().rsplit('@').next()?;
        let host = HeaderValue::from_str(without_user).ok()?;
        request.headers_mut().insert(header::HOST, host);
        *request.uri_mut() = url.path_and_query?.into();
        Some(request)
    }
}

/// Builds the URL from parts, so that no target can name another host.
fn url_at(server: &Uri, target: &Uri) -> Option<Uri> {
    let target = target.path_and_query()?.as_str().strip_prefix('/')?;
    let mut parts = server.clone().into_parts();
    parts.path_and_query = Some(format!("{}/{target}", server.path().trim_end_matches('/')).parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_stays_at_the_server() {
        let url = |server: &str, target: &str| {
            url_at(&server.parse().unwrap(), &target.parse().unwrap()).map(|url| url.to_string())
        };
        for (target, expected) in [
            ("/api?a=b", Some("https://server/api?a=b")),
            ("http://other.example/api", Some("https://server/api")),
            ("//other.example/api", Some("https://server//other.example/api")),
            ("/@other.example", Some("https://server/@other.example")),
            ("other.example:443", None),
            ("*", None),
        ] {
            assert_eq!(url("https://server", target).as_deref(), expected, "{target}");
        }
        assert_eq!(url("https://server/clusters/a/", "/api").unwrap(), "https://server/clusters/a/api");
    }
}
