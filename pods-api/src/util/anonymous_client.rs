//! An HTTP client that reaches one server, and has no credentials.
//!
//! The API server allows 100 streams on a connection, and more would wait for ever behind watches. So the client has
//! lanes: each is one connection with HTTP/2, and takes a limited number of requests. The first lane has large windows,
//! for speed. The others have small ones, so that a thousand unread responses need little memory.

use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use http::{Request, Response, Uri, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::client::legacy;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use super::causes;
use super::repeat::repeating_reads;

const FIRST_LANE: LaneSize = LaneSize { requests: 32, long_requests: 24, window_bytes: 256 << 10 };
const OTHER_LANES: LaneSize = LaneSize { requests: 96, long_requests: 96, window_bytes: 32 << 10 };

/// Sends a request to the host in its URL. Follows no redirect.
pub(crate) type SendRequest = BoxCloneSyncService<Request<Body>, Response<Incoming>, legacy::Error>;

/// The protocol of new connections.
#[derive(Debug, Clone, Copy)]
pub(crate) enum HttpVersion {
    /// Only HTTP/1.1 can switch to another protocol.
    Http1,
    /// HTTP/2 if the server has it, with this flow-control window for each stream.
    Http2 { window_bytes: u32 },
}

/// An extension of a request whose response may never end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LongRequest;

/// The client. Clones share its connections.
#[derive(Clone)]
pub(crate) struct AnonymousClient {
    /// The URL of the server. It can have a path, below which all requests go.
    server: Uri,
    /// Creates a sender that has no connections yet.
    create: Arc<dyn Fn(HttpVersion) -> SendRequest + Send + Sync>,
    /// Each open request has a clone of its lane. Locked while a request chooses one.
    lanes: Arc<Mutex<Vec<Arc<SendRequest>>>>,
    /// The certificates of the authorities that the client trusts, as PEM. Empty for those of the system.
    pub(crate) authorities: Arc<str>,
}

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct SendError {
    pub(crate) reason: String,
    /// Whether the server has certainly not acted on the request.
    pub(crate) is_unprocessed: bool,
}

struct LaneSize {
    requests: usize,
    /// A [`LongRequest`] takes the lane only while it has fewer requests than this.
    long_requests: usize,
    window_bytes: u32,
}

impl AnonymousClient {
    pub(crate) fn new(
        server: Uri,
        create: impl Fn(HttpVersion) -> SendRequest + Send + Sync + 'static,
        authorities: &str,
    ) -> Self {
        Self { server, create: Arc::new(create), lanes: Arc::default(), authorities: authorities.into() }
    }

    /// Returns a client with the same settings that shares no connection with this one.
    pub(crate) fn with_own_connections(&self) -> Self {
        Self { lanes: Arc::default(), ..self.clone() }
    }

    pub(crate) fn has_settings_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.create, &other.create)
    }

    /// Sends a request to the server. Only the path and the query of its URL count.
    pub(crate) async fn send(self, mut request: Request<Body>) -> Result<Response<Body>, SendError> {
        let url = url_at(&self.server, request.uri());
        *request.uri_mut() = url.ok_or_else(|| SendError::unsent("the path is invalid".to_owned()))?;
        let lane = if request.headers().contains_key(header::UPGRADE) {
            Arc::new((self.create)(HttpVersion::Http1))
        } else {
            self.lane(request.extensions().get::<LongRequest>().is_some())
        };
        let send = |request| SendRequest::clone(&lane).oneshot(request);
        let response = repeating_reads(request, Body::empty, send).await?;
        let keep_lane = move |error| {
            let _lane = &lane;
            error
        };
        Ok(response.map(|body| Body::new(body.map_err(keep_lane))))
    }

    /// Returns the first lane that has room, or a new one.
    fn lane(&self, is_long: bool) -> Arc<SendRequest> {
        let size = |index| if index == 0 { FIRST_LANE } else { OTHER_LANES };
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        for (index, lane) in lanes.iter().enumerate() {
            let limit = if is_long { size(index).long_requests } else { size(index).requests };
            if Arc::strong_count(lane) - 1 < limit {
                return lane.clone();
            }
        }
        let lane =
            Arc::new((self.create)(HttpVersion::Http2 { window_bytes: size(lanes.len()).window_bytes }));
        lanes.push(lane.clone());
        lane
    }
}

impl SendError {
    pub(crate) fn unsent(reason: String) -> Self {
        Self { reason, is_unprocessed: true }
    }
}

impl From<legacy::Error> for SendError {
    fn from(error: legacy::Error) -> Self {
        // RFC 9113, section 8.7. A GOAWAY fails only the streams after its last one.
        let mut errors = causes::chain(&error).filter_map(|cause| cause.downcast_ref::<h2::Error>());
        let is_refused = errors
            .any(|it| it.is_remote() && (it.is_go_away() || it.reason() == Some(h2::Reason::REFUSED_STREAM)));
        Self { reason: causes::with_causes(&error), is_unprocessed: error.is_connect() || is_refused }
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
