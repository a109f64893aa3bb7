//! Serves one connection with HTTP/1.1.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use axum::body::Body;
use futures_util::FutureExt as _;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use pods_api_core::service::Caller;
use pods_api_process::lock;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_io_timeout::TimeoutStream;

use super::answer::{KubernetesApi, error_response};
use super::client_stream::ClientStream;
use super::current_caller::CurrentCaller;
use super::server::{Sockets, stopped};
use super::status::KubernetesStatus;
use super::upgrade::AfterUpgrade;

/// The longest request line with all headers. Selectors can be long.
const MAX_HEAD_BYTES: usize = 32 << 10;

/// How long a connection can stay without a complete request. Clients close unused connections after 90 s.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a connection beyond its caller's share, or without an access rule, can stay without a complete
/// request.
const REJECTED_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long after its start a connection can still send its first request to a server that stops.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a client can read nothing of a response.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Serves a connection on which all requests have the same caller. If no rule admits the caller, or it has
/// too many connections, answers only one request. Closes the connection when the caller's entry changes.
pub(super) async fn serve(
    api: Arc<KubernetesApi>,
    socket: impl ClientStream,
    caller: Arc<Caller>,
    sockets: Sockets,
) {
    let share = api.service.open_connection(&caller);
    if share.must_close() {
        return;
    }
    let stays_open = share.is_admitted() && !share.is_rejected();
    let current = CurrentCaller::default();
    current.set(&api.service, caller.clone());

    // Nobody waits for the lock, because HTTP/1.1 has one request at a time.
    let share = Mutex::new(share);
    let (api, caller) = (&*api, &caller);
    let answer = |request: Request<Incoming>| {
        let mut share = lock(&share);
        if !share.is_admitted() {
            // The policy may have decided since the connection was opened.
            api.service.update_connection(caller, &mut share);
            current.set(&api.service, Arc::clone(caller));
        }
        let checked = api.service.check_share(caller, &share);
        async move {
            if let Err(refusal) = checked {
                return closing(error_response(&KubernetesStatus::from(refusal)));
            }
            let response = api.answer(caller, &request, Instant::now()).await;
            if stays_open { response } else { closing(response) }
        }
    };
    let idle = if stays_open { IDLE_TIMEOUT } else { REJECTED_IDLE_TIMEOUT };
    let departure = socket.departure();
    tokio::select! {
        biased;
        () = current.until_outdated(&api.service) => {}
        () = serve_requests(current.metering(socket), departure, idle, answer, sockets) => {}
    }
}

/// Answers requests until the client closes the connection, the server stops, or a limit is reached. After a
/// stop, answers the request that has arrived, or the first one of a new connection. `idle` limits the time
/// without a complete request. After a response that switches the protocol, runs its [`AfterUpgrade`].
///
/// `departure` is [that of the socket](ClientStream::departure). It does not end another protocol, in which
/// one side can go on after the other has closed.
pub(super) async fn serve_requests<F: Future<Output = Response<Body>>>(
    socket: impl AsyncRead + AsyncWrite + Send + 'static,
    departure: impl Future<Output = ()>,
    idle: Duration,
    answer: impl Fn(Request<Incoming>) -> F,
    sockets: Sockets,
) {
    let first_request = Notify::new();
    let upgrade = OnceLock::<AfterUpgrade>::new();
    let respond = |request: Request<Incoming>| {
        first_request.notify_one();
        let is_watch = has_watch_parameter(request.uri()) || has_old_watch_path(request.uri());
        // The inner closure takes `is_watch` by value, but must only borrow these two.
        let sockets = &sockets;
        let upgrade = &upgrade;
        answer(request).map(move |mut response| {
            if let Some(work) = response.extensions_mut().remove::<AfterUpgrade>() {
                upgrade.get_or_init(|| work);
            }
            // A watch also ends when the server stops. Its client must not send the next one on the same
            // connection.
            let must_close = is_watch || sockets.borrow().is_ending;
            if must_close { closing(response) } else { response }
        })
    };

    let mut socket = TimeoutStream::new(socket);
    socket.set_write_timeout(Some(STALL_TIMEOUT));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle)
        .max_buf_size(MAX_HEAD_BYTES)
        // Otherwise hyper could copy an answer, and the copy would count in no share.
        .writev(true)
        .serve_connection(
            TokioIo::new(Box::pin(socket)),
            service_fn(|request| respond(request).map(Ok::<_, Infallible>)),
        );
    let mut connection = std::pin::pin!(connection.with_upgrades());

    let serve = async {
        tokio::select! {
            biased;
            served = &mut connection => served,
            () = until_shutdown(&first_request, &sockets) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    // Only the client can cause errors, so they are ignored.
    let served = tokio::select! {
        biased;
        served = serve => served,
        () = departure => return,
    };
    if served.is_ok()
        && let Some(upgrade) = upgrade.get()
    {
        upgrade.run().await;
    }
}

/// Completes when the server has stopped, but first gives a new connection time for its first request.
async fn until_shutdown(first_request: &Notify, sockets: &Sockets) {
    let _ = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, first_request.notified()).await;
    stopped(sockets.clone()).await;
    // A busy thread may not have read a request that has arrived. This lets tokio poll the socket once more.
    tokio::task::yield_now().await;
}

/// Whether the query has `watch=`, with any value.
fn has_watch_parameter(uri: &Uri) -> bool {
    let Some(query) = uri.query() else { return false };
    query.split('&').any(|parameter| parameter.starts_with("watch="))
}

/// Whether the path is the deprecated form of a watch, such as `/api/v1/watch/pods`.
fn has_old_watch_path(uri: &Uri) -> bool {
    let mut segments = uri.path().split('/').skip(1);
    let after_version = match segments.next() {
        Some("api") => segments.nth(1),
        Some("apis") => segments.nth(2),
        _ => None,
    };
    after_version == Some("watch")
}

/// Closes the connection after the response, unless that switches the protocol.
pub fn closing(mut response: Response<Body>) -> Response<Body> {
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixStream;
    use tokio::sync::watch;

    use super::super::server::Listening;
    use super::*;

    #[tokio::test]
    async fn only_a_watch_closes_its_connection() {
        for (target, is_watch) in [
            ("/api/v1/pods?watch=1", true),
            ("/api/v1/watch/pods", true),
            ("/apis/apps/v1/watch/deployments", true),
            ("/api/v1/namespaces/watch/pods", false),
        ] {
            let (mut client, socket) = UnixStream::pair().unwrap();
            let (_server, sockets) = watch::channel(Listening::default());
            let answer = |_| std::future::ready(Response::new(Body::from("!")));
            tokio::spawn(serve_requests(socket, std::future::pending(), IDLE_TIMEOUT, answer, sockets));
            client.write_all(format!("GET {target} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            let mut response = String::new();
            while !response.ends_with('!') {
                response.push(client.read_u8().await.unwrap().into());
            }
            assert_eq!(response.contains("connection: close"), is_watch, "{target}: {response}");
        }
    }

    #[tokio::test]
    async fn request_that_is_unread_at_the_stop_is_answered() {
        const REQUEST: &[u8] = b"GET / HTTP/1.1\r\n\r\n";
        // An unbiased `select!` would pass half of the rounds.
        for _ in 0..20 {
            let (mut client, socket) = UnixStream::pair().unwrap();
            let (server, sockets) = watch::channel(Listening::default());
            let answer = |_| std::future::ready(Response::new(Body::from("!")));
            tokio::spawn(serve_requests(socket, std::future::pending(), IDLE_TIMEOUT, answer, sockets));
            client.write_all(REQUEST).await.unwrap();
            while client.read_u8().await.unwrap() != b'!' {}

            assert_eq!(client.try_write(REQUEST).unwrap(), REQUEST.len());
            drop(server);
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        }
    }
}
