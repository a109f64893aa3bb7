//! A pod as the requests of this module share it.

use std::sync::{Arc, Once};

use bytes::Bytes;
use pods_api_base::wire::{Mask, OmittedFields};
use pods_api_core::pod::{MaskCache, NodeUid, Record, Revision};

use super::metadata::served_metadata;
use super::pod_json::{Dialect, PodJson};

/// One state of a pod, and its JSON once a client has asked for it.
#[derive(Debug)]
pub(crate) struct ServedPod {
    pub(crate) record: Arc<Record>,
    pub(crate) revision: Revision,
    /// Set if the pod is shown as a mirror, which this Node owns.
    owner: Option<NodeUid>,
    /// The JSON by the fields that callers may see, for each [`Dialect`].
    json: [MaskCache<PodJson>; 2],
    /// The metadata as protobuf, by the same fields. The rest of a pod is sent as it is stored.
    encoded_metadata: MaskCache<Bytes>,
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
    pub(crate) fn json(&self, visible: &Mask, dialect: Dialect) -> PodJson {
        self.json[dialect as usize].get_or_make(visible, || self.to_json(visible, dialect))
    }

    /// The same text as an item of a list.
    pub(crate) fn listed_json(&self, visible: &Mask, dialect: Dialect) -> PodJson {
        self.json[dialect as usize].get_or_make_for_list(visible, || self.to_json(visible, dialect))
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
        let mut has_evicted = self.encoded_metadata.sweep();
        for json in &self.json {
            if json.sweep() {
                has_evicted = true;
            }
        }
        has_evicted
    }

    /// An encoded pod that has only the metadata in `visible`.
    pub(crate) fn encoded_metadata(&self, visible: &Mask) -> Bytes {
        self.encoded_metadata.get_or_make(visible, || {
            served_metadata(&self.record, self.revision, visible, Dialect::ApiServer, self.owner.as_ref())
        })
    }
}
