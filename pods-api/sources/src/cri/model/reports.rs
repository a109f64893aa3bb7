//! The way of the kubelet's status to the server: through its own socket, or through the API server.

use std::collections::VecDeque;

use pods_api_core::pod::{SourceId, SourcePod, Update};
use pods_api_wire::number;
use pods_api_wire::varint::{put_length_field, valid_fields, values_of};
use prost::Message as _;

use super::spec::UID;
use super::v1;

/// A field that the schema does not have. Each status has it, and so does each regular container.
pub(super) const FUTURE_FIELD: u32 = 1_000;
const CONTAINER_STATUSES: u32 = 8;

/// A watch of the server.
pub(super) struct ReportWatch {
    source: SourceId,
    /// What a list returns now.
    current: Option<SourcePod>,
    pub(super) is_connected: bool,
    /// What the store has not received yet.
    pub(super) updates: VecDeque<Update>,
}

impl ReportWatch {
    pub(super) fn new(source: SourceId) -> Self {
        Self { source, current: None, is_connected: false, updates: VecDeque::new() }
    }

    pub(super) fn report(&mut self, pod: Option<SourcePod>) {
        if self.is_connected && self.current != pod {
            let gone = if pod.is_none() { vec![UID.into()] } else { Vec::new() };
            self.updates.push_back(Update::Changes {
                source: self.source,
                pods: pod.iter().cloned().collect(),
                gone,
            });
        }
        self.current = pod;
    }

    pub(super) fn connect(&mut self) {
        if !std::mem::replace(&mut self.is_connected, true) {
            let pods = self.current.iter().cloned().collect();
            self.updates.extend([Update::Set { source: self.source, pods }, Update::Connected(self.source)]);
        }
    }

    /// Ends the watch, which loses the events on their way.
    pub(super) fn disconnect(&mut self) {
        self.is_connected = false;
        self.updates = [Update::Disconnected(self.source)].into();
    }
}

pub(super) fn source_pod(pod: &[u8]) -> SourcePod {
    SourcePod::new(UID.into(), UID.into(), UID.into(), pod)
}

/// Encodes a pod with a status, as a kubelet of a later version would.
pub(super) fn encode(pod: &v1::Pod, status: &v1::PodStatus) -> SourcePod {
    let mut pod = pod.encode_to_vec();
    let mut encoded = Vec::new();
    let mut future = Vec::new();
    if status.start_time.is_some() {
        put_length_field(&mut future, FUTURE_FIELD, b"new");
    }
    for field in valid_fields(&status.encode_to_vec()) {
        match field.bytes().filter(|_| field.number == CONTAINER_STATUSES) {
            Some(entry) => put_length_field(&mut encoded, field.number, &[entry, &future].concat()),
            None => encoded.extend(field.raw),
        }
    }
    put_length_field(&mut pod, number::POD_STATUS, &[encoded, future].concat());
    source_pod(&pod)
}

/// How often a status, and each of its regular containers, has [`FUTURE_FIELD`].
pub(super) fn future_fields(status: &[u8]) -> impl Iterator<Item = usize> {
    values_of(status, CONTAINER_STATUSES)
        .chain([status])
        .map(|message| values_of(message, FUTURE_FIELD).count())
}
