//! A pod as the requests of this module share it.

use std::sync::Arc;

use super::pod_json::{Dialect, PodJson};
use crate::pod::{MaskCache, Record, Revision};
use crate::wire::Mask;

/// One state of a pod, and its JSON once a client has asked for it.
#[derive(Debug)]
pub(super) struct ServedPod {
    pub(super) record: Arc<Record>,
    pub(super) revision: Revision,
    /// The JSON by the fields that callers may see, for each [`Dialect`].
    json: [MaskCache<PodJson>; 2],
}

impl ServedPod {
    pub(super) fn new(record: Arc<Record>, revision: Revision) -> Self {
        Self { record, revision, json: Default::default() }
    }

    /// The JSON text with the fields in `visible`. Made for the first client that needs it.
    pub(super) fn json(&self, visible: &Mask, dialect: Dialect) -> PodJson {
        let make = || PodJson::new(&self.record, self.revision, visible, dialect);
        self.json[dialect as usize].get_or_make(visible, make)
    }
}
