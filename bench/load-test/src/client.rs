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

pub(crate) use connection::ClientConnection;
pub use connection::read_u32;
pub use message::MessageAssembler;

/// The size of both flow-control windows without a change (RFC 9113 section 6.9.2).
pub const DEFAULT_WINDOW_BYTES: u32 = 65_535;

/// What this client announces to the server, and what it passes on.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The receive window of each stream and of the connection, in bytes.
    pub window_bytes: u32,
    /// How many bytes of each message to pass to the caller.
    pub capture_bytes: usize,
}

/// The settings with which common gRPC clients start.
impl Default for Settings {
    fn default() -> Self {
        Self { window_bytes: DEFAULT_WINDOW_BYTES, capture_bytes: 0 }
    }
}

/// A method that the bench calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodsMethod {
    /// `GetPod`.
    Get,
    /// `ListPods`.
    List,
    /// `WatchPods`.
    Watch,
    /// Only pods-api has it.
    Lookup,
}

impl PodsMethod {
    /// The value of the `:path` pseudo-header field.
    pub const fn path(self) -> &'static str {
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
pub struct EncodedCall {
    /// The method to call.
    pub method: PodsMethod,
    /// The message, without the prefix of gRPC.
    pub request: Bytes,
    /// The value of `x-kubernetes-fieldmask`.
    pub fields: Option<String>,
}

impl EncodedCall {
    /// Lists all pods.
    pub fn list() -> Self {
        Self { method: PodsMethod::List, request: Bytes::new(), fields: None }
    }

    /// Watches all pods.
    pub fn watch() -> Self {
        Self { method: PodsMethod::Watch, ..Self::list() }
    }

    /// Finds the pod of a key.
    pub fn lookup(key: Key) -> Self {
        let request = LookupRequest { key: Some(key), ..Default::default() };
        Self { method: PodsMethod::Lookup, request: request.encode_to_vec().into(), ..Self::list() }
    }

    /// Gets the pod with this UID.
    pub fn get(uid: &str) -> Self {
        let request = pods_api_proto::v1alpha1::GetPodRequest { pod_uid: uid.to_owned() };
        Self { method: PodsMethod::Get, request: request.encode_to_vec().into(), ..Self::list() }
    }
}

/// An event of a call.
#[derive(Debug)]
pub enum CallEvent<'a> {
    /// A complete gRPC message.
    Message {
        /// The number that the caller gave to the call.
        tag: u64,
        /// The size of the whole message.
        length: usize,
        /// Its start, as much as [`Settings::capture_bytes`] allows.
        head: &'a [u8],
    },
    /// The end of the call.
    End {
        /// The number that the caller gave to the call.
        tag: u64,
        /// The value of `grpc-status`.
        code: Code,
        /// The value of `grpc-message`.
        message: &'a str,
    },
}

/// The client side of one connection. It speaks HTTP/2, unless an experiment measures another protocol.
pub trait Session {
    /// Queues a call. Returns false if the server's limits do not allow it now.
    fn start(&mut self, call: &EncodedCall, tag: u64) -> bool;
    /// Processes received bytes, and passes complete events to `on`.
    fn receive(&mut self, bytes: &[u8], on: &mut dyn FnMut(CallEvent<'_>)) -> anyhow::Result<()>;
    /// The bytes to send. The caller removes those that it has written.
    fn output(&mut self) -> &mut Vec<u8>;
}
