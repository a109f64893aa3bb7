//! HTTP requests to the API server.

use std::future::Future;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use http::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER};
use http::response::Parts;
use http::{Request, StatusCode};
use http_body_util::{BodyDataStream, BodyExt as _, Limited};
use kube_client::Client;
use kube_client::client::Body;

use super::credentials::RejectedCredentials;
use super::error::ApiServerError;
use super::response::{ApiStatus, MalformedResponse, MediaType, read_status};

/// The `Accept` header for pods. Some servers and proxies only support JSON.
pub(super) const ACCEPT_PODS: &str = "application/vnd.kubernetes.protobuf,application/json;q=0.9";
pub(super) const ACCEPT_JSON: &str = "application/json";

/// The longest body of an error response. The API server sends less than 1 kB.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// Sends requests with one client.
pub(super) struct ApiRequests {
    client: Client,
    /// How long a response may take to begin, and how long its body may pause.
    timeout: Duration,
}

/// The body of a response.
#[derive(Debug)]
pub(super) struct ResponseBody {
    pub(super) media_type: MediaType,
    pieces: BodyDataStream<Body>,
    /// How long the body may pause.
    timeout: Duration,
}

impl ApiRequests {
    pub(super) fn new(client: Client, timeout: Duration) -> Self {
        Self { client, timeout }
    }

    /// Asks whether the API server can read its database, etcd. If not, its open watches are silent.
    ///
    /// # Errors
    /// The API server does not respond. An HTTP error is a response.
    pub(super) async fn has_database(&self, timeout: Duration) -> Result<bool, ApiServerError> {
        // The API server answers this path even if it queues other requests because of its load.
        let request = get_request("/livez", ACCEPT_JSON)?;
        within(timeout, async {
            let response = self.client.send(request).await.map_err(ApiServerError::Unreachable)?;
            // Without the body, the connection could not be used again.
            let body = Limited::new(response.into_body(), MAX_ERROR_BYTES).collect().await;
            let text = body.map_err(|_| ApiServerError::Incomplete)?.to_bytes();
            // The answer lists checks, such as `[-]etcd failed: reason withheld`.
            Ok(!String::from_utf8_lossy(&text).contains("[-]etcd "))
        })
        .await?
    }

    /// Requests `target`, a path with its query. If the permission is missing, the error contains `action`, such as
    /// "list pods".
    pub(super) async fn get(
        &self,
        target: &str,
        accept: &'static str,
        action: &'static str,
    ) -> Result<ResponseBody, ApiServerError> {
        let request = get_request(target, accept)?;
        let response =
            within(self.timeout, self.client.send(request)).await?.map_err(ApiServerError::Unreachable)?;
        let (head, body) = response.into_parts();
        let content_type =
            head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let media_type = MediaType::from_content_type(content_type);
        let body = media_type.map(|media_type| ResponseBody {
            media_type,
            pieces: body.into_data_stream(),
            timeout: self.timeout,
        });
        if head.status == StatusCode::OK {
            let reason = || MalformedResponse::new(format!("its content type is {content_type:?}"));
            return Ok(body.ok_or_else(reason)?);
        }
        let status = match body {
            // If the body cannot be read, the HTTP status is enough.
            Some(body) => {
                read_status(body.media_type, &body.read_to_end(MAX_ERROR_BYTES).await.unwrap_or_default())
            }
            None => None,
        };
        Err(response_error(&head, status.unwrap_or_default(), action))
    }
}

impl ResponseBody {
    /// Waits up to `timeout` for the next piece of the body. Returns `None` at the end.
    pub(super) async fn next_piece(&mut self, timeout: Duration) -> Result<Option<Bytes>, ApiServerError> {
        let piece = within(timeout, self.pieces.next()).await?;
        piece.transpose().map_err(|_| ApiServerError::Incomplete)
    }

    /// Reads the whole body, up to `limit` bytes.
    pub(super) async fn read_to_end(mut self, limit: usize) -> Result<Bytes, ApiServerError> {
        let mut body = BytesMut::new();
        while let Some(piece) = self.next_piece(self.timeout).await? {
            if body.len() + piece.len() > limit {
                return Err(MalformedResponse::new(format!("it is longer than {limit} bytes")).into());
            }
            body.extend_from_slice(&piece);
        }
        Ok(body.freeze())
    }
}

fn get_request(target: &str, accept: &'static str) -> Result<Request<Body>, ApiServerError> {
    let request = Request::get(target).header(ACCEPT, accept).body(Body::empty());
    request.map_err(|error| ApiServerError::Unreachable(kube_client::Error::HttpError(error)))
}

async fn within<T>(timeout: Duration, work: impl Future<Output = T>) -> Result<T, ApiServerError> {
    tokio::time::timeout(timeout, work).await.map_err(|_| ApiServerError::Timeout(timeout))
}

fn response_error(head: &Parts, mut status: ApiStatus, action: &'static str) -> ApiServerError {
    let (code, headers) = (head.status, &head.headers);
    status.code = code.as_u16();
    if status.message.is_empty() {
        code.canonical_reason().unwrap_or("no reason given").clone_into(&mut status.message);
    }
    if status.is_gone() {
        return ApiServerError::Gone(status.message);
    }
    match code {
        StatusCode::UNAUTHORIZED => {
            let origin = head.extensions.get().map(|RejectedCredentials(origin)| origin.clone());
            ApiServerError::Unauthorized { status, origin }
        }
        StatusCode::FORBIDDEN => ApiServerError::Forbidden { action, status },
        _ => {
            let retry_after = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            ApiServerError::Refused { status, retry_after: retry_after.map(Duration::from_secs) }
        }
    }
}
