//! Limits and timeouts of a connection.

use std::time::Duration;

use super::block::FieldBlock;
use super::flow::DEFAULT_WINDOW;
use super::frame::MIN_MAX_FRAME_SIZE;
use super::hpack;
use super::rates::Limit;

/// Limits and timeouts of a connection. The defaults are for small requests and large responses over a local
/// socket.
#[derive(Clone, Debug)]
pub struct Http2Config {
    /// The most open streams. Further requests are refused with REFUSED_STREAM.
    pub max_concurrent_streams: u32,
    /// The receive window of a stream, in bytes.
    pub initial_window: u32,
    /// The receive window of the connection, in bytes. This is the most request data that the owner may have
    /// to store. At least 65,535.
    pub connection_window: u32,
    /// The largest payload of a received frame, in bytes. From 16,384 to 16,777,215. The connection stores
    /// incomplete frames.
    pub max_frame_size: u32,
    /// The largest header section, in bytes as SETTINGS_MAX_HEADER_LIST_SIZE counts them. A request with a
    /// larger one is answered with [`Http2Config::too_large`]. A field block of more than four times this
    /// size closes the connection.
    pub header_list_limit: usize,
    /// The size of the dynamic table that the peer may use, in bytes.
    pub header_table_size: usize,
    /// The response to a request whose header section is too large. Has no body.
    pub too_large: FieldBlock,
    /// The size of the header sections that can wait for
    /// [`Connection::next_event`](super::Connection::next_event), in bytes. Beyond it, requests are refused.
    /// A client could otherwise use up much memory with a few bytes, because header sections are compressed.
    pub max_pending_heads: usize,
    /// The size of the control frames that can be queued, in bytes. Beyond it, the connection closes, because
    /// the peer does not read the answers to its frames.
    pub max_queued_control: usize,
    /// A stream is reported as writable when the size of its queued body falls to this value.
    pub send_low_water: usize,
    /// PING frames, in addition to those that responses allow.
    pub pings: Limit,
    /// SETTINGS frames.
    pub settings: Limit,
    /// Streams that either side has reset, and refused ones (CVE-2023-44487, CVE-2025-8671).
    pub resets: Limit,
    /// WINDOW_UPDATE frames, in addition to those that responses allow.
    pub window_updates: Limit,
    /// Frames without effect: PRIORITY, empty DATA and CONTINUATION, unknown types, and frames on closed
    /// streams.
    pub no_op_frames: Limit,
    /// How long the peer may take to send its preface and SETTINGS, and to acknowledge those of the server.
    pub handshake_timeout: Duration,
    /// How long a field block may take from its HEADERS frame to END_HEADERS.
    pub header_timeout: Duration,
    /// How long the peer may take to read a complete response. Of a response that continues, such as a watch,
    /// it must read at least one part in five times this time. Otherwise, the stream is reset.
    pub stall_timeout: Duration,
    /// How long a connection may have no streams. `None` by default, because agents keep their connection.
    pub idle_timeout: Option<Duration>,
}

impl Default for Http2Config {
    fn default() -> Self {
        Self {
            max_concurrent_streams: 1024,
            initial_window: DEFAULT_WINDOW,
            connection_window: 1 << 20,
            max_frame_size: MIN_MAX_FRAME_SIZE,
            header_list_limit: 64 << 10,
            header_table_size: hpack::DEFAULT_TABLE_SIZE,
            too_large: FieldBlock::new(&[(":status", "431")]),
            max_pending_heads: 1 << 20,
            max_queued_control: 64 << 10,
            send_low_water: 16 << 10,
            // Clients send keepalives every 10 s at most, which is a hundredth of this rate.
            pings: Limit::new(100, 10),
            settings: Limit::new(32, 2),
            // A client can cancel all its streams at once, twice.
            resets: Limit::new(2048, 100),
            window_updates: Limit::new(4096, 1000),
            no_op_frames: Limit::new(1024, 100),
            handshake_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_secs(10),
            stall_timeout: Duration::from_secs(60),
            idle_timeout: None,
        }
    }
}
