//! An HTTP client that reaches one server, and has no credentials.

use axum::body::Body;
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

/// Sends a request to the host in its URL. Follows no redirect. An error says what has failed.
pub(crate) type SendRequest = BoxCloneSyncService<Request<Body>, Response<Incoming>, String>;

/// The client. Clones share its connections.
#[derive(Clone)]
pub(crate) struct AnonymousClient {
    /// The URL of the server. It can have a path, below which all requests go.
    server: Uri,
    send: SendRequest,
    /// The certificates of the authorities that the client trusts, as PEM. Empty for those of the system.
    pub(crate) authorities: std::sync::Arc<str>,
}

impl AnonymousClient {
    pub(crate) fn new(server: Uri, send: SendRequest, authorities: &str) -> Self {
        Self { server, send, authorities: authorities.into() }
    }

    /// Sends a request to the server. Only the path and the query of its URL count.
    pub(crate) async fn send(self, mut request: Request<Body>) -> Result<Response<Incoming>, String> {
        *request.uri_mut() = url_at(&self.server, request.uri()).ok_or("the path is invalid")?;
        self.send.oneshot(request).await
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
