//! A pod as the requests of this module share it.

use std::sync::{Arc, Once};

use bytes::Bytes;
use pods_api_core::pod::{MaskCache, NodeUid, Record, Revision};
use pods_api_wire::varint::valid_fields;
use pods_api_wire::{Mask, OmittedFields, number};

use super::metadata::served_metadata;
use super::pod_json::{Dialect, PodJson};

/// One state of a pod, and its JSON once a client has asked for it.
#[derive(Debug)]
pub struct ServedPod {
    pub record: Arc<Record>,
    pub(crate) revision: Revision,
    /// Set if the pod is shown as a mirror, which this Node owns.
    owner: Option<NodeUid>,
    /// The JSON by the fields that callers may see, for each [`Dialect`].
    json: [MaskCache<PodJson>; 2],
    /// The metadata as protobuf, by the same fields.
    encoded_metadata: MaskCache<Bytes>,
    /// The fields after it, by the same fields. Those of a whole pod are sent as they are stored.
    encoded_rest: MaskCache<Bytes>,
    /// Logs the fields that the JSON lacks, once for this state of the pod.
    warning: Once,
}

impl ServedPod {
    pub(crate) fn new(record: Arc<Record>, revision: Revision) -> Self {
        Self {
            record,
            revision,
            owner: None,
            json: Default::default(),
            encoded_metadata: MaskCache::default(),
            encoded_rest: MaskCache::default(),
            warning: Once::new(),
        }
    }

    /// The same pod with the annotation and the owner of a mirror. `None` if it is not static.
    pub(crate) fn to_mirror(&self, owner: &NodeUid) -> Option<Self> {
        if !self.record.is_static() {
            return None;
        }
        Some(Self { owner: Some(owner.clone()), ..Self::new(self.record.clone(), self.revision) })
    }

    /// The JSON text with the fields in `visible`. Made for the first client that needs it.
    pub fn json(&self, visible: &Mask, dialect: Dialect) -> PodJson {
        self.json[dialect as usize].get_or_make(visible, || self.to_json(visible, dialect))
    }

    /// The same text as an item of a list.
    pub(crate) fn listed_json(&self, visible: &Mask, dialect: Dialect) -> PodJson {
        self.json[dialect as usize].get_or_make_if_in_use(visible, || self.to_json(visible, dialect))
    }

    fn to_json(&self, visible: &Mask, dialect: Dialect) -> PodJson {
        let Self { record, revision, owner, .. } = self;
        let mut omitted = OmittedFields::default();
        let json = PodJson::new(record, *revision, visible, dialect, owner.as_ref(), &mut omitted);
        if !omitted.is_empty() {
            self.warning.call_once(|| {
                let pod = format!("{}/{}", record.namespace(), record.name());
                tracing::warn!(pod, fields = %omitted, "left out fields of a pod whose values have no form in JSON");
            });
        }
        json
    }

    /// Evicts the encodings that have become idle. Returns whether there were any.
    pub(crate) fn sweep(&self) -> bool {
        let [json, kubelet_json] = &self.json;
        [self.encoded_metadata.sweep(), self.encoded_rest.sweep(), json.sweep(), kubelet_json.sweep()]
            .contains(&true)
    }

    /// An encoded pod that has only the metadata in `visible`.
    pub(crate) fn encoded_metadata(&self, visible: &Mask) -> Bytes {
        self.encoded_metadata.get_or_make(visible, || {
            served_metadata(&self.record, self.revision, visible, Dialect::ApiServer, self.owner.as_ref())
        })
    }

    /// The fields in `visible` that follow the metadata, as protobuf. Only the second call keeps them.
    pub(crate) fn encoded_rest(&self, visible: &Mask) -> Bytes {
        if visible.is_all() {
            return after_metadata(&self.record.pod());
        }
        self.encoded_rest.get_or_make_if_in_use(visible, || self.copy_rest(visible))
    }

    /// The same bytes for a list, which needs them twice: first for its length.
    pub(crate) fn listed_rest(&self, visible: &Mask) -> Bytes {
        if visible.is_all() {
            return after_metadata(&self.record.pod());
        }
        self.encoded_rest.get_or_make(visible, || self.copy_rest(visible))
    }

    fn copy_rest(&self, visible: &Mask) -> Bytes {
        // A slice would keep the metadata in memory, too.
        Bytes::copy_from_slice(&after_metadata(&self.record.projection(visible)))
    }
}

/// Removes the metadata from an encoded pod, whose first field it is.
fn after_metadata(pod: &Bytes) -> Bytes {
    let metadata = valid_fields(pod).next().filter(|field| field.number == number::POD_METADATA);
    pod.slice(metadata.map_or(0, |field| field.raw.len())..)
}
