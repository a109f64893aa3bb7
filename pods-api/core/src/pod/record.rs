//! A pod with its bytes ready for every answer.
//!
//! The store's thread creates one record for each change. Snapshots, watch logs and workers share it. All
//! bytes of a record are in one allocation:
//!
//! ```text
//! ADDED head | MODIFIED head | gRPC prefix | field 1 of the answer | the encoded Pod
//! ```
//!
//! The answer to GetPod, an element of ListPods, an event of the documented watch, and the Pod itself are
//! slices of it that end at the same byte. An event of a v1alpha1 watch is a slice from the front and then
//! the Pod. So no answer copies or encodes a pod.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes};
use pods_api_wire::splice::encode_identity;
use pods_api_wire::varint::{
    length_field_len, put_length_field, put_length_head, put_nested, put_varint_field, text_of, values_of,
    varint_len,
};
use pods_api_wire::{DecodeError, Mask, PodView, number};
use smallvec::SmallVec;

use super::byte_meter::ByteMeter;
use super::container::{ContainerRef, containers_of};
use super::id::{Namespace, PodName, PodUid, Revision};
use super::listed::BufferUse;
use super::selector::Selector;
use super::update::SourcePod;

/// The prefix of a Length-Prefixed-Message in gRPC: the compressed flag, and the length in big-endian order.
pub(crate) const MESSAGE_PREFIX_BYTES: usize = 5;

/// `WatchPodsEvent.type` of ADDED and MODIFIED.
const EVENT_TYPES: [u64; 2] = [1, 2];

/// Most pods have fewer bytes after a mask, so a buffer of this size rarely has to grow.
const USUAL_PROJECTION_BYTES: usize = 16 << 10;

/// One pod at one revision.
pub struct Record {
    uid: PodUid,
    namespace: Namespace,
    name: PodName,
    labels: BTreeMap<Box<str>, Box<str>>,
    pod_ips: SmallVec<[IpAddr; 2]>,
    containers: Box<[ContainerRef]>,
    /// The part of `buffer` with `spec.nodeName`, once a field selector has needed it. Only the thread `http`
    /// uses field selectors, so no worker waits here.
    node_name: OnceLock<Bytes>,
    revision: Revision,
    buffer: Bytes,
    /// The offsets in `buffer` of the MODIFIED head, the GetPod message and the Pod.
    modified_at: u8,
    get_at: u8,
    pod_at: u8,
    owner: BufferOwner,
}

/// The record that counts a buffer in the meter. An `Arc<BufferUse>` would cost every change one more
/// allocation.
enum BufferOwner {
    This(BufferUse),
    Earlier(Arc<Record>),
}

/// The sizes of what precedes a pod in its buffer.
struct Heads {
    /// The message of an event, with the pod and without the gRPC prefix.
    event_message_bytes: usize,
    /// The ADDED head, and also the MODIFIED head.
    event_bytes: usize,
    total_bytes: usize,
}

impl Heads {
    fn new(pod_bytes: usize) -> Self {
        let event_message_bytes = 2 + length_field_len(2, pod_bytes);
        let event_bytes = MESSAGE_PREFIX_BYTES + event_message_bytes - pod_bytes;
        let get_bytes = MESSAGE_PREFIX_BYTES + 1 + varint_len(pod_bytes as u64);
        Self { event_message_bytes, event_bytes, total_bytes: 2 * event_bytes + get_bytes }
    }
}

impl Record {
    /// Creates the record of a source's pod, from a `buffer` that [`encode_buffer`] has returned for it.
    ///
    /// The buffer has three message heads, for ADDED, MODIFIED and GetPod, and then the encoded Pod. `live`
    /// are the pod's containers and sandboxes in the runtime, and `old` is the record that this one replaces.
    /// Fails if the encoded Pod is malformed.
    pub(super) fn with_buffer(
        buffer: Bytes,
        pod: &SourcePod,
        live: &[ContainerRef],
        old: Option<&Self>,
        revision: Revision,
        meter: &ByteMeter,
    ) -> Result<Self, DecodeError> {
        let view = PodView::parse(&pod.pod)?;
        // Unlike `collect`, `extend` needs no intermediate vector.
        let mut labels = BTreeMap::new();
        labels.extend(view.labels.iter().map(|(key, value)| ((**key).into(), (**value).into())));

        let heads = Heads::new(pod.pod.len());
        let small = |offset: usize| u8::try_from(offset).expect("three heads of at most 17 bytes");
        Ok(Self {
            uid: pod.uid.clone(),
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            labels,
            containers: containers_of(&view, live, old.map_or(&[], Self::containers)),
            pod_ips: view.pod_ips,
            node_name: OnceLock::new(),
            revision,
            // The offsets in the buffer. The heads of ADDED and MODIFIED have the same length.
            modified_at: small(heads.event_bytes),
            get_at: small(2 * heads.event_bytes),
            pod_at: small(heads.total_bytes),
            // The meter counts the buffer's bytes until this record is dropped.
            owner: BufferOwner::This(BufferUse::new(meter.charge(buffer.len()))),
            buffer,
        })
    }

    /// Returns a copy of this record that also knows the containers and sandboxes in `live`. The copy shares
    /// the buffer with the encoded pod, which the history of changes keeps in memory anyway.
    pub(super) fn with_containers(self: &Arc<Self>, live: &[ContainerRef]) -> Self {
        // Only the record that created the buffer counts it in the meter of memory. The copy keeps that
        // record alive, so the buffer is counted once, for as long as it is used.
        let owner = match &self.owner {
            BufferOwner::This(_) => self,
            BufferOwner::Earlier(owner) => owner,
        };
        Self {
            uid: self.uid.clone(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            labels: self.labels.clone(),
            pod_ips: self.pod_ips.clone(),
            node_name: self.node_name.clone(),
            containers: containers_of(&self.view(), live, &self.containers),
            buffer: self.buffer.clone(),
            owner: BufferOwner::Earlier(owner.clone()),
            ..**self
        }
    }

    /// `metadata.uid`.
    pub fn uid(&self) -> &PodUid {
        &self.uid
    }

    /// `metadata.namespace`.
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// `metadata.name`.
    pub fn name(&self) -> &PodName {
        &self.name
    }

    /// `metadata.labels`.
    pub fn labels(&self) -> &BTreeMap<Box<str>, Box<str>> {
        &self.labels
    }

    /// `status.podIPs`, without invalid addresses.
    pub fn pod_ips(&self) -> &[IpAddr] {
        &self.pod_ips
    }

    /// The known containers and sandboxes of the pod, including the last ones that have ended or were
    /// removed.
    pub fn containers(&self) -> &[ContainerRef] {
        &self.containers
    }

    /// The revision of the change that created this record.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The encoded core/v1 Pod, without a copy.
    pub fn pod(&self) -> Bytes {
        self.buffer.slice(usize::from(self.pod_at)..)
    }

    /// The encoded core/v1 Pod.
    pub fn pod_bytes(&self) -> &[u8] {
        &self.buffer[usize::from(self.pod_at)..]
    }

    /// Whether this is a static pod.
    pub fn is_static(&self) -> bool {
        PodView::of_metadata(self.pod_bytes()).is_static()
    }

    /// The fields of the encoded Pod that this server reads.
    pub fn view(&self) -> PodView<'_> {
        PodView::parse(self.pod_bytes()).expect("checked when the record was created")
    }

    /// GetPodResponse as a complete gRPC message. PodWatchResponse of the documented service has the same
    /// bytes.
    pub fn get_message(&self) -> Bytes {
        self.buffer.slice(usize::from(self.get_at)..)
    }

    pub(super) fn get_message_bytes(&self) -> &[u8] {
        &self.buffer[usize::from(self.get_at)..]
    }

    /// Like [`Record::get_message`], with the fields in `mask` only.
    pub(crate) fn masked_get_message(&self, mask: &Mask) -> Bytes {
        if mask.is_all() {
            return self.get_message();
        }
        self.copy(|message| self.append_get_message(mask, message))
    }

    /// The encoded core/v1 Pod with the fields in `mask` only.
    pub fn projection(&self, mask: &Mask) -> Bytes {
        if mask.is_all() {
            return self.pod();
        }
        self.copy(|pod| self.append_projection(mask, pod))
    }

    /// Returns what `append` writes of this pod, without spare capacity.
    fn copy(&self, append: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        let mut bytes = Vec::with_capacity(self.held_bytes().min(USUAL_PROJECTION_BYTES));
        append(&mut bytes);
        bytes.into_boxed_slice().into()
    }

    /// Appends the encoded Pod with the fields in `mask` only. If one of them is malformed, appends only the
    /// identity.
    pub(crate) fn append_projection(&self, mask: &Mask, out: &mut Vec<u8>) {
        if mask.project(self.pod_bytes(), out).is_err() {
            mask.project(&self.identity(), out).expect("this server encoded the identity");
        }
    }

    /// Encodes a Pod that has only the UID, namespace and name of this one.
    pub(crate) fn identity(&self) -> Bytes {
        encode_identity(self.uid.as_str(), self.namespace.as_str(), self.name.as_str())
    }

    /// Whether the selector matches this pod.
    pub(crate) fn is_selected_by(&self, selector: &Selector) -> bool {
        selector.matches(&self.namespace, |key| self.labels.get(key).map(|value| &**value))
            && selector.fields().matches_on_node(self.pod_bytes(), || Some(self.node_name()))
    }

    fn node_name(&self) -> &[u8] {
        self.node_name.get_or_init(|| {
            let spec = values_of(self.pod_bytes(), number::POD_SPEC).last().unwrap_or_default();
            self.buffer.slice_ref(text_of(spec, number::SPEC_NODE_NAME).as_bytes())
        })
    }

    /// The pod as an element of ListPodsResponse: field 1 with tag and length.
    pub(crate) fn list_element(&self) -> &[u8] {
        &self.buffer[usize::from(self.get_at) + MESSAGE_PREFIX_BYTES..]
    }

    /// Appends the pod to a ListPodsResponse, with the fields in `mask` only.
    pub(super) fn append_list_element(&self, mask: &Mask, list: &mut Vec<u8>) {
        if mask.is_all() {
            list.extend_from_slice(self.list_element());
            return;
        }
        self.append_field(1, mask, list);
    }

    /// Appends what [`Record::masked_get_message`] returns.
    pub(super) fn append_get_message(&self, mask: &Mask, out: &mut Vec<u8>) {
        put_message(out, |message| self.append_field(1, mask, message));
    }

    /// Appends an ADDED event of v1alpha1 as a complete gRPC message, with the fields in `mask` only.
    pub(super) fn append_added_message(&self, mask: &Mask, out: &mut Vec<u8>) {
        put_message(out, |message| {
            put_varint_field(message, 1, EVENT_TYPES[0]);
            self.append_field(2, mask, message);
        });
    }

    /// Appends the fields in `mask` as the field `number` of a message.
    fn append_field(&self, number: u32, mask: &Mask, out: &mut Vec<u8>) {
        let Ok(()) = put_nested(out, number, |pod| {
            self.append_projection(mask, pod);
            Ok::<_, Infallible>(())
        });
    }

    /// The bytes before the Pod in an ADDED event of v1alpha1: the gRPC prefix, the type, and the pod's tag
    /// and length.
    pub(crate) fn added_head(&self) -> Bytes {
        self.buffer.slice(..usize::from(self.modified_at))
    }

    pub(super) fn added_head_bytes(&self) -> &[u8] {
        &self.buffer[..usize::from(self.modified_at)]
    }

    /// Like [`Record::added_head`], for MODIFIED.
    pub(crate) fn modified_head(&self) -> Bytes {
        self.buffer.slice(usize::from(self.modified_at)..usize::from(self.get_at))
    }

    /// The size of this record's buffer.
    pub fn held_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Records that the store has replaced or deleted this state of the pod.
    pub(crate) fn mark_outdated(&self) {
        self.buffer_use().mark_outdated();
    }

    pub(super) fn buffer_use(&self) -> &BufferUse {
        match &self.owner {
            BufferOwner::This(buffer) => buffer,
            BufferOwner::Earlier(owner) => owner.buffer_use(),
        }
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} {} @{}", self.namespace, self.name, self.uid, self.revision)
    }
}

/// Copies an encoded pod into the buffer of a record.
pub(super) fn encode_buffer(pod: &[u8]) -> Vec<u8> {
    let heads = Heads::new(pod.len());
    let mut buffer = Vec::with_capacity(heads.total_bytes + pod.len());
    for event_type in EVENT_TYPES {
        put_message_prefix(&mut buffer, heads.event_message_bytes);
        put_varint_field(&mut buffer, 1, event_type);
        put_length_head(&mut buffer, 2, pod.len());
    }
    put_message_prefix(&mut buffer, length_field_len(1, pod.len()));
    put_length_field(&mut buffer, 1, pod);
    buffer
}

/// Appends a gRPC message whose content `append` writes.
fn put_message(out: &mut Vec<u8>, append: impl FnOnce(&mut Vec<u8>)) {
    let prefix_at = out.len();
    put_message_prefix(out, 0);
    let content_at = out.len();
    append(out);
    let length = out.len() - content_at;
    put_message_prefix(&mut &mut out[prefix_at..content_at], length);
}

/// Writes the gRPC prefix of an uncompressed message.
pub fn put_message_prefix(out: &mut impl BufMut, message_len: usize) {
    out.put_u8(0);
    // Sources reject messages and files long before they reach 4 GiB.
    out.put_u32(u32::try_from(message_len).unwrap_or(u32::MAX));
}

#[cfg(test)]
mod tests {
    use pods_api_proto::v1alpha1::{EventType, GetPodResponse, ListPodsResponse, WatchPodsEvent};

    use super::*;
    use crate::pod::testing::{PodSketch, decode_message, new_record, record_of};

    #[test]
    fn every_answer_is_a_slice_of_one_buffer() {
        // Lengths that take one, two, three and four bytes.
        for padding in [0, 90, 100, 20_000, 3_000_000] {
            let source = PodSketch::new("u-1").padding(padding).source_pod();
            let record = record_of(&source, 3);
            assert_eq!(record.pod(), source.pod);
            assert_eq!(decode_message::<GetPodResponse>(&record.get_message()).pod, source.pod);
            let list: ListPodsResponse = prost::Message::decode(record.list_element()).unwrap();
            assert_eq!(list.pods, std::slice::from_ref(&source.pod));
            for (head, kind) in
                [(record.added_head(), EventType::Added), (record.modified_head(), EventType::Modified)]
            {
                let event: WatchPodsEvent = decode_message(&[head, record.pod()].concat());
                assert_eq!((event.r#type(), event.pod), (kind, source.pod.clone()));
            }

            // A mask gets the same framing.
            let mut messages = Vec::new();
            record.append_added_message(&Mask::All, &mut messages);
            record.append_get_message(&Mask::All, &mut messages);
            assert!(messages == [record.added_head(), record.pod(), record.get_message()].concat());
        }
    }

    #[test]
    fn record_knows_labels_and_addresses() {
        let source = PodSketch::new("u-1").label("b", "2").label("a", "1").ip("10.0.0.7").source_pod();
        let record = record_of(&source, 1);
        assert_eq!(*record.labels(), [("a".into(), "1".into()), ("b".into(), "2".into())].into());
        assert_eq!(record.pod_ips(), ["10.0.0.7".parse::<IpAddr>().unwrap()]);
    }

    #[test]
    fn further_containers_neither_copy_a_pod_nor_count_it_again() {
        let meter = ByteMeter::default();
        let source = PodSketch::new("u-1").source_pod();
        let mut record = Arc::new(new_record(&source, &[], Revision(1), &meter));
        let address = record.pod_bytes().as_ptr();
        for _ in 0..3 {
            let next = Arc::new(record.with_containers(&[]));
            assert_eq!((next.pod_bytes().as_ptr(), meter.bytes()), (address, next.held_bytes()));
            record = next;
        }
        drop(record);
        assert_eq!(meter.bytes(), 0);
    }

    #[test]
    fn meter_counts_records_while_they_live() {
        let meter = ByteMeter::default();
        let record = new_record(&PodSketch::new("u-1").source_pod(), &[], Revision(1), &meter);
        assert_eq!(meter.bytes(), record.held_bytes());
        drop(record);
        assert_eq!(meter.bytes(), 0);
    }
}
