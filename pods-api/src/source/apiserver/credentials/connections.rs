//! The settings of connections to the API server. They use HTTP/2, unless a proxy speaks only HTTP/1.1.

use std::time::Duration;

use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};

/// After this time of silence, a connection sends a ping. If that has no answer within [`PING_TIMEOUT`], the connection
/// closes, and its requests fail. client-go has the same times.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// More than the windows of all streams of a connection, so that unread streams hold back no other.
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;

/// A response can have many warnings.
const MAX_HEADER_BYTES: u32 = 256 << 10;

/// The size of each buffer for the bodies of an agent.
const MAX_BUFFER_BYTES: usize = 64 << 10;

/// How many unused connections with HTTP/1.1 stay open for an agent.
const MAX_IDLE_CONNECTIONS: usize = 2;

/// For the requests of this server.
pub(super) fn of_server() -> Builder {
    let mut http = with_pings();
    // For the pool, a connection with only open watches is idle. The next request would open a second one.
    http.pool_idle_timeout(None).pool_max_idle_per_host(1);
    http
}

/// For the requests of an agent. The API server can send `window_bytes` of each response before the agent reads them.
pub(super) fn of_agent(window_bytes: Option<u32>) -> Builder {
    let mut http = with_pings();
    http.http2_initial_stream_window_size(window_bytes)
        .http2_max_send_buf_size(MAX_BUFFER_BYTES)
        .http1_max_buf_size(MAX_BUFFER_BYTES)
        .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS);
    http
}

fn with_pings() -> Builder {
    let mut http = Client::builder(TokioExecutor::new());
    http.pool_timer(TokioTimer::new())
        .timer(TokioTimer::new())
        .http2_keep_alive_interval(PING_INTERVAL)
        .http2_keep_alive_timeout(PING_TIMEOUT)
        .http2_keep_alive_while_idle(true)
        .http2_initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_header_list_size(MAX_HEADER_BYTES);
    http
}
