//! HTTP requests to the API server.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use async_compression::tokio::bufread::GzipDecoder;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use http::request::Builder;
use http::response::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use kube_client::Client;
use kube_client::client::Body;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio_util::io::{ReaderStream, StreamReader};

use super::credentials::{CredentialsUnavailable, KeepsConnection, RejectedCredentials};
use super::response::{ApiStatus, MalformedResponse, MediaType, read_status};
use super::{ApiServerError, ApiUser, ConnectError, Health, ResponseClass, retry_after};

/// Some servers and proxies only support JSON.
pub(super) const ACCEPT_PROTOBUF: &str = "application/vnd.kubernetes.protobuf,application/json;q=0.9";
pub(super) const ACCEPT_JSON: &str = "application/json";

/// The longest body of an error response. The API server sends less than 1 kB.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// The most bytes that a compressed body yields at a time. Its reader checks its limit after each piece.
const DECOMPRESSED_PIECE_BYTES: usize = 32 << 10;

/// Names pods-api, also in the requests that it makes with the token of an agent.
pub const USER_AGENT: &str = concat!("pods-api/", env!("CARGO_PKG_VERSION"));

/// How long a response may take to begin, and how long its body may pause.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// Node names consist of letters, digits, `-` and `.`, which need no escaping.
const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// Returns a client or a connector for the current files. A client must not retry requests, because that
/// hides errors.
pub type Connect<T> = Arc<dyn Fn() -> BoxFuture<'static, Result<T, ConnectError>> + Send + Sync>;

/// Sends requests with the credentials of pods-api. No part of a request may come from a caller that is not
/// verified.
#[derive(Clone)]
pub struct Requests(Client);

/// The body of a response, decompressed.
pub struct ResponseBody {
    pub(super) media_type: MediaType,
    pieces: BoxStream<'static, io::Result<Bytes>>,
}

impl Requests {
    pub async fn connect(connect: &Connect<Client>) -> Result<Self, ApiServerError> {
        connect().await.map(Self).map_err(ApiServerError::Credentials)
    }

    /// Asks whether the API server can read its database, etcd.
    ///
    /// # Errors
    /// The API server does not respond. An HTTP error is a response.
    pub async fn has_database(&self) -> Result<bool, ApiServerError> {
        let check = within(PING_TIMEOUT, async {
            let response = self
                .send(Request::get("/livez").header(ACCEPT, ACCEPT_JSON))
                .await?
                .map(axum::body::Body::new);
            Health::read(response).await.ok_or(ApiServerError::Incomplete)
        });
        let (_, health) = check.await??;
        Ok(health != Health::WithoutDatabase)
    }

    /// Asks whether the API server is ready. Returns `None` if there is no answer.
    pub async fn check_health(&self) -> Option<(ResponseClass, Health)> {
        Health::check(async |request| {
            let response = self.0.send(request.map(|()| Body::empty())).await.ok()?;
            Some(response.map(axum::body::Body::new))
        })
        .await
    }

    /// Reads a whole response in JSON, up to `limit` bytes. See [`Requests::get`].
    pub async fn read(
        &self,
        identity: &ApiUser,
        target: &str,
        action: &str,
        limit: usize,
    ) -> Result<Bytes, ApiServerError> {
        self.get(identity, target, ACCEPT_JSON, action).await?.read_to_end(limit).await
    }

    /// Requests `target`, a path with its query. If the permission is missing, the error contains `action`,
    /// such as "list pods".
    pub async fn get(
        &self,
        identity: &ApiUser,
        target: &str,
        accept: &'static str,
        action: &str,
    ) -> Result<ResponseBody, ApiServerError> {
        self.open(identity, Request::get(target).header(ACCEPT, accept), action).await
    }

    /// Like [`Requests::get`], for a list or a watch of the Node or of namespaces. The API server
    /// compresses a list from 128 KiB on, and since Kubernetes 1.37 a streaming list.
    pub(super) async fn get_objects(
        &self,
        identity: &ApiUser,
        target: &str,
        accept: &'static str,
        action: &str,
    ) -> Result<ResponseBody, ApiServerError> {
        let request = Request::get(target).header(ACCEPT, accept).header(ACCEPT_ENCODING, "gzip");
        self.open(identity, request.extension(KeepsConnection), action).await
    }

    async fn open(
        &self,
        identity: &ApiUser,
        request: Builder,
        action: &str,
    ) -> Result<ResponseBody, ApiServerError> {
        let request = identity.apply(request);
        let (head, body) = within(RESPONSE_TIMEOUT, self.send(request)).await??.into_parts();
        let content_type =
            head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let media_type = MediaType::from_content_type(content_type);
        // This is `None` for a type that the API server does not send, such as the error page of a proxy.
        let body = media_type.map(|media_type| ResponseBody { media_type, pieces: pieces_of(&head, body) });

        let is_ok = head.status == StatusCode::OK;
        match body {
            Some(body) if is_ok => Ok(body),
            None if is_ok => {
                Err(MalformedResponse::new(format!("its content type is {content_type:?}")).into())
            }
            Some(body) => Err(response_error(&head, body.into_status().await, identity, action)),
            None => Err(response_error(&head, ApiStatus::default(), identity, action)),
        }
    }

    async fn send(&self, request: Builder) -> Result<Response<Body>, ApiServerError> {
        let request = request.body(Body::empty());
        let request =
            request.map_err(|error| ApiServerError::Unreachable(kube_client::Error::HttpError(error)))?;
        self.0.send(request).await.map_err(|error| match error {
            kube_client::Error::Service(cause) if cause.is::<CredentialsUnavailable>() => {
                ApiServerError::Credentials(cause)
            }
            error => ApiServerError::Unreachable(error),
        })
    }
}

impl ResponseBody {
    /// Waits up to `timeout` for the next piece of the body. Returns `None` at the end.
    pub(super) async fn next_piece(&mut self, timeout: Duration) -> Result<Option<Bytes>, ApiServerError> {
        let piece = within(timeout, self.pieces.next()).await?;
        piece.transpose().map_err(|_| ApiServerError::Incomplete)
    }

    /// Reads the `Status` of an error response. Returns an empty one if that fails, because the HTTP status
    /// is enough.
    async fn into_status(self) -> ApiStatus {
        let media_type = self.media_type;
        let body = self.read_to_end(MAX_ERROR_BYTES).await.unwrap_or_default();
        read_status(media_type, &body).unwrap_or_default()
    }

    /// Reads the whole body, up to `limit` bytes.
    pub async fn read_to_end(mut self, limit: usize) -> Result<Bytes, ApiServerError> {
        let mut body = BytesMut::new();
        while let Some(piece) = self.next_piece(RESPONSE_TIMEOUT).await? {
            if body.len() + piece.len() > limit {
                return Err(MalformedResponse::new(format!("it is longer than {limit} bytes")).into());
            }
            body.extend_from_slice(&piece);
        }
        Ok(body.freeze())
    }
}

impl fmt::Debug for ResponseBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseBody").field("media_type", &self.media_type).finish_non_exhaustive()
    }
}

fn pieces_of(head: &Parts, body: Body) -> BoxStream<'static, io::Result<Bytes>> {
    let pieces = body.into_data_stream().map_err(io::Error::other);
    if head.headers.get(CONTENT_ENCODING).is_none_or(|encoding| encoding != "gzip") {
        return pieces.boxed();
    }
    let mut decoder = GzipDecoder::new(StreamReader::new(pieces));
    // A watch has a member for each flush. This also reads a list to its end, so that the connection can serve
    // the next request.
    decoder.multiple_members(true);
    ReaderStream::with_capacity(decoder, DECOMPRESSED_PIECE_BYTES).boxed()
}

/// Percent-encodes text for a URL.
pub fn encode(text: &str) -> impl fmt::Display {
    utf8_percent_encode(text, UNRESERVED)
}

async fn within<T>(timeout: Duration, work: impl Future<Output = T>) -> Result<T, ApiServerError> {
    tokio::time::timeout(timeout, work).await.map_err(|_| ApiServerError::Timeout(timeout))
}

/// Returns the error for a response other than 200. `status` is from its body, and can be empty.
fn response_error(head: &Parts, mut status: ApiStatus, identity: &ApiUser, action: &str) -> ApiServerError {
    let code = head.status;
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
        StatusCode::FORBIDDEN => {
            ApiServerError::Forbidden { action: action.to_owned(), identity: identity.clone(), status }
        }
        _ => ApiServerError::Refused { status, retry_after: retry_after(&head.headers) },
    }
}
