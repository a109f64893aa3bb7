//! The limits of a connection.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use pods_api_net::http2::Http2Config;

use super::message::MAX_REQUEST_BYTES;

/// The largest header section of a request.
const MAX_HEADER_BYTES: usize = 16 << 10;

/// The memory that an incomplete request can need for its metadata and its message.
pub(super) const REQUEST_BYTES: usize = MAX_REQUEST_BYTES + MAX_HEADER_BYTES;

/// The memory that a call of a tower service can need on the control thread: for its tasks, its queued
/// messages, and an answer of a few hundred kilobytes.
pub(super) const TOWER_CALL_BYTES: usize = 512 << 10;

/// The same for Lookup and WhoAmI, whose requests are one small message. Lookup counts its answer when it has
/// one.
pub(super) const SMALL_CALL_BYTES: usize = 32 << 10;

/// What handling an HTTP/2 event costs, in the unit of
/// [`WorkBudget`](pods_api_net::transport::WorkBudget).
pub(super) const EVENT_COST: usize = 512;

/// What each byte of a request's header section costs. Parsing field masks and selectors takes the most time,
/// and HPACK lets a client send a long one again with a single byte.
pub(super) const HEADER_BYTE_COST: usize = 16;

/// What rejecting a call costs. With the connection's turn, it takes 8 µs. A caller beyond its share can
/// cause rejections on hundreds of connections, and other callers wait meanwhile.
pub(super) const REJECTION_COST: usize = 24 * 1024;

/// What passing a lookup to its tower service costs.
pub(super) const TOWER_CALL_COST: usize = 16 * 1024;

/// What a message of a watch or a service costs in addition to its bytes.
pub(super) const MESSAGE_COST: usize = 2 * 1024;

/// The bytes that a connection can always send in its turn, even if the budget is spent.
pub(super) const LEAST_SENT: usize = 64 * 1024;

/// The HTTP/2 configuration of a connection within its caller's share.
pub(super) static HTTP2_CONFIG: LazyLock<Arc<Http2Config>> = LazyLock::new(|| {
    Arc::new(Http2Config {
        header_list_limit: MAX_HEADER_BYTES,
        // Enough for the calls that a connection receives at a time, unless most have long field masks.
        max_pending_heads: 128 << 10,
        connection_window: 64 << 10,
        ..Http2Config::default()
    })
});

/// The HTTP/2 configuration of a connection beyond its caller's share. The connection stays open only until
/// the client has read the reason.
pub(super) static REJECTED_HTTP2_CONFIG: LazyLock<Arc<Http2Config>> = LazyLock::new(|| {
    let idle_timeout = Some(Duration::from_secs(5));
    Arc::new(Http2Config { max_concurrent_streams: 16, idle_timeout, ..Http2Config::clone(&HTTP2_CONFIG) })
});
