//! The messages of watches: complete gRPC messages, which watches share.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use pods_api_net::http2::SharedFrame;
use pods_api_proto::v1alpha1::EventType;
use pods_api_wire::varint::{
    length_field_len, put_length_field, put_length_head, put_varint_field, varint_len,
};

use super::view::Contract;
use crate::pod::{Record, Revision, put_message_prefix};

/// The number of the field `revision`. The kubelet's message may get further fields, but hardly a thousand.
const REVISION_FIELD: u32 = 1000;

/// The number of the field `deleted_ms_ago`.
const AGE_FIELD: u32 = 1001;

/// Enough for everything before the pod: the gRPC prefix, the type, the revision, and the pod's tag and
/// length.
const MAX_HEAD_BYTES: usize = 32;

/// An event as a complete gRPC message. Clones share the bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventMessage {
    /// A head, which can be empty, and the rest, which can be a slice of the pod's record.
    Parts([Bytes; 2]),
    /// A copy in one piece, which connections send with less work.
    Frame(SharedFrame),
}

impl EventMessage {
    pub(super) fn new(head: Bytes, body: Bytes) -> Self {
        Self::Parts([head, body])
    }

    /// Copies the message into a frame, for watches on many connections. The copy costs less than the frame
    /// saves on one connection.
    pub(super) fn into_frame(self) -> Self {
        match &self {
            Self::Parts(parts) => SharedFrame::new(parts).map_or(self, Self::Frame),
            Self::Frame(_) => self,
        }
    }

    /// The length in bytes.
    #[must_use]
    #[allow(clippy::len_without_is_empty)] // It is never empty: the prefix has five bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Parts([head, body]) => head.len() + body.len(),
            Self::Frame(frame) => frame.payload_len(),
        }
    }

    /// The bytes of the message. Copies them unless they are already together.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        match self {
            Self::Parts([head, body]) if head.is_empty() => body.clone(),
            Self::Parts(parts) => parts.concat().into(),
            Self::Frame(frame) => frame.payload(),
        }
    }

    /// The memory that this message uses in addition to the pod's `record`. Ignores the head, which has a few
    /// bytes.
    pub(super) fn own_bytes(&self, record: &Record) -> usize {
        let pod = record.pod_bytes().as_ptr_range();
        match self {
            // Slices of the record end where the pod ends.
            Self::Parts([_, body]) if body.as_ptr_range().end == pod.end => 0,
            _ => self.len(),
        }
    }

    /// Encodes a message with an encoded pod.
    pub(super) fn encode(
        contract: Contract,
        event_type: EventType,
        pod: &[u8],
        revision: Option<Revision>,
    ) -> Self {
        let field = pod_field(contract);
        let mut message = BytesMut::with_capacity(MAX_HEAD_BYTES + pod.len());
        put_head(&mut message, contract, event_type, revision, length_field_len(field, pod.len()));
        put_length_field(&mut message, field, pod);
        Self::new(Bytes::new(), message.freeze())
    }

    /// Encodes a message that shares the bytes of the pod.
    pub(super) fn with_shared_pod(
        contract: Contract,
        event_type: EventType,
        pod: Bytes,
        revision: Option<Revision>,
    ) -> Self {
        let field = pod_field(contract);
        let mut head = BytesMut::with_capacity(MAX_HEAD_BYTES);
        put_head(&mut head, contract, event_type, revision, length_field_len(field, pod.len()));
        put_length_head(&mut head, field, pod.len());
        Self::new(head.freeze(), pod)
    }

    /// Encodes a message of v1alpha1 for a pod that was deleted before the watch. It shares the bytes of the pod.
    pub(super) fn deleted_earlier(pod: Bytes, age: Duration) -> Self {
        let field = pod_field(Contract::V1alpha1);
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let rest_len = varint_field_len(AGE_FIELD, age) + length_field_len(field, pod.len());
        let mut head = BytesMut::with_capacity(MAX_HEAD_BYTES);
        put_head(&mut head, Contract::V1alpha1, EventType::Deleted, None, rest_len);
        put_varint_field(&mut head, AGE_FIELD, age);
        put_length_head(&mut head, field, pod.len());
        Self::new(head.freeze(), pod)
    }

    /// Encodes a message that has only a type and a revision.
    pub(super) fn without_pod(contract: Contract, event_type: EventType, revision: Revision) -> Self {
        let mut message = BytesMut::with_capacity(MAX_HEAD_BYTES);
        put_head(&mut message, contract, event_type, Some(revision), 0);
        Self::new(Bytes::new(), message.freeze())
    }
}

/// The number of the field with the pod.
fn pod_field(contract: Contract) -> u32 {
    match contract {
        Contract::V1alpha1 => 2,
        Contract::Documented => 1,
    }
}

/// Writes the gRPC prefix and the fields before the pod. `pod_len` is the length of the pod's field, with its
/// tag.
fn put_head(
    out: &mut BytesMut,
    contract: Contract,
    event_type: EventType,
    revision: Option<Revision>,
    pod_len: usize,
) {
    let type_len = if contract == Contract::V1alpha1 { 2 } else { 0 };
    let revision_len = revision.map_or(0, |revision| varint_field_len(REVISION_FIELD, revision.0));
    put_message_prefix(out, type_len + revision_len + pod_len);
    if type_len > 0 {
        put_varint_field(out, 1, event_type as u64);
    }
    if let Some(revision) = revision {
        put_varint_field(out, REVISION_FIELD, revision.0);
    }
}

fn varint_field_len(field: u32, value: u64) -> usize {
    varint_len(u64::from(field) << 3) + varint_len(value)
}
