//! The server side of an HTTP/2 connection (RFC 9113) with HPACK (RFC 7541). Does no I/O, and does not depend
//! on gRPC.
//!
//! The owner passes received bytes to [`Connection::receive`], handles the events of
//! [`Connection::next_event`], responds with the `send_*` methods, and moves frames into the socket's queue
//! with [`Connection::gather`]. A connection belongs to one worker thread. [`Http2Config`] limits the memory
//! and the time that a peer can use.

mod block;
mod config;
mod connection;
mod error;
mod events;
mod field_class;
mod flow;
#[allow(missing_docs, reason = "the names are those of RFC 9113")]
pub mod frame;
mod headers;
pub mod hpack;
mod rates;
mod receive;
mod request;
mod request_cache;
mod send;
mod sender;
mod settings;
mod shared_frame;
mod stalls;
mod streams;
mod writer;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use block::FieldBlock;
pub use config::Http2Config;
pub use connection::Connection;
pub use error::{ErrorCode, StreamClosed};
pub use events::{ConnectionEvent, FieldIter, RequestHead, StreamId};
pub use rates::Limit;
pub use shared_frame::SharedFrame;
