//! A gRPC client over HTTP/2 without I/O: it takes received bytes, and returns events and bytes to send.
//!
//! One thread drives thousands of streams with it. A generated client would cost more than most of the
//! servers that it measures. This client respects the flow-control windows, checks that the server does too,
//! decodes every field section, and reports the gRPC status of each call (RFC 9113, RFC 7541). It does not
//! support padding and CONTINUATION frames, which the servers do not send.

mod connection;
mod fields;
mod message;
mod reader;
mod window;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use pods_api_proto::podsapi::v1::LookupRequest;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use prost::Message as _;
use tonic::Code;

pub(crate) use connection::{ClientConnection, read_u32};
pub(crate) use message::MessageAssembler;

/// The size of both flow-control windows without a change (RFC 9113 section 6.9.2).
pub(crate) const DEFAULT_WINDOW_BYTES: u32 = 65_535;

/// What this client announces to the server, and what it passes on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// The receive window of each stream and of the connection, in bytes.
    pub(crate) window_bytes: u32,
    /// How many bytes of each message to pass to the caller.
    pub(crate) capture_bytes: usize,
}

/// The settings with which common gRPC clients start.
impl Default for Settings {
    fn default() -> Self {
        Self { window_bytes: DEFAULT_WINDOW_BYTES, capture_bytes: 0 }
    }
}

/// A method that the bench calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PodsMethod {
    Get,
    List,
    Watch,
    /// Only pods-api has it.
    Lookup,
}

impl PodsMethod {
    /// The value of the `:path` pseudo-header field.
    pub(crate) const fn path(self) -> &'static str {
        match self {
            Self::Get => "/v1alpha1.Pods/GetPod",
            Self::List => "/v1alpha1.Pods/ListPods",
            Self::Watch => "/v1alpha1.Pods/WatchPods",
            Self::Lookup => "/podsapi.v1.Node/Lookup",
        }
    }
}

/// A method and its encoded request message.
#[derive(Clone, Debug)]
pub(crate) struct EncodedCall {
    pub(crate) method: PodsMethod,
    pub(crate) request: Bytes,
    /// The value of `x-kubernetes-fieldmask`.
    pub(crate) fields: Option<String>,
}

impl EncodedCall {
    pub(crate) fn list() -> Self {
        Self { method: PodsMethod::List, request: Bytes::new(), fields: None }
    }

    pub(crate) fn watch() -> Self {
        Self { method: PodsMethod::Watch, ..Self::list() }
    }

    pub(crate) fn lookup(key: Key) -> Self {
        let request = LookupRequest { key: Some(key), ..Default::default() };
        Self { method: PodsMethod::Lookup, request: request.encode_to_vec().into(), ..Self::list() }
    }

    pub(crate) fn get(uid: &str) -> Self {
        let request = pods_api_proto::v1alpha1::GetPodRequest { pod_uid: uid.to_owned() };
        Self { method: PodsMethod::Get, request: request.encode_to_vec().into(), ..Self::list() }
    }
}

/// An event of a call. `tag` is the number that the caller gave to the call.
#[derive(Debug)]
pub(crate) enum CallEvent<'a> {
    /// A complete gRPC message. `head` is its start, as much as [`Settings::capture_bytes`] allows.
    Message { tag: u64, length: usize, head: &'a [u8] },
    /// The end of the call.
    End { tag: u64, code: Code, message: &'a str },
}

/// The client side of one connection. It speaks HTTP/2, unless an experiment measures another protocol.
pub(crate) trait Session {
    /// Queues a call. Returns false if the server's limits do not allow it now.
    fn start(&mut self, call: &EncodedCall, tag: u64) -> bool;
    /// Processes received bytes, and passes complete events to `on`.
    fn receive(&mut self, bytes: &[u8], on: &mut dyn FnMut(CallEvent<'_>)) -> anyhow::Result<()>;
    /// The bytes to send. The caller removes those that it has written.
    fn output(&mut self) -> &mut Vec<u8>;
}
