//! Chooses which pod clients see while the store has several of one name.

use std::collections::BTreeMap;
use std::sync::Arc;

use pods_api_core::pod::{PodChange, Record};
use pods_api_wire::number::META_CREATION_TIMESTAMP;
use pods_api_wire::varint::{last_field, values_of};

use super::step::PodKey;

/// The pods of each name that more than one pod has, in the order in which the store added them.
#[derive(Debug, Default)]
pub(super) struct Namesakes(BTreeMap<PodKey, Vec<Arc<Record>>>);

impl Namesakes {
    /// Applies a change of a pod named `key`. `shown` is the pod that clients see under this name. Returns
    /// the one that they see next.
    pub(super) fn apply(
        &mut self,
        key: &PodKey,
        shown: Option<&Arc<Record>>,
        change: &PodChange,
    ) -> Option<Arc<Record>> {
        let uid = change.record().uid();
        let mut pods = match (self.0.remove(key), shown) {
            (Some(pods), _) => pods,
            // The changed pod is the second one of this name.
            (None, Some(other)) if other.uid() != uid => vec![other.clone()],
            // No other pod has this name.
            (None, _) => return change.new_state().cloned(),
        };

        let position = pods.iter().position(|pod| pod.uid() == uid);
        match (position, change.new_state()) {
            (Some(index), Some(new)) => pods[index] = new.clone(),
            (Some(index), None) => {
                pods.remove(index);
            }
            (None, Some(new)) => pods.push(new.clone()),
            (None, None) => {}
        }

        // Of pods with the same rank, this is the one that the store added last.
        let next = pods.iter().max_by_key(|pod| rank(pod)).cloned();
        if pods.len() > 1 {
            self.0.insert(key.clone(), pods);
        }
        next
    }
}

/// Prefers a pod that does not terminate, and then the one that was created later. The order of arrival is
/// not enough: after a restart, or from a source that is behind, the older pod can come last.
fn rank(record: &Record) -> (bool, Option<i64>) {
    let view = record.view();
    let created = values_of(view.metadata, META_CREATION_TIMESTAMP).last();
    // `Time {seconds = 1}`
    let seconds = created.and_then(|time| last_field(time, 1)?.varint());
    (view.deletion_timestamp.is_none(), seconds.map(u64::cast_signed))
}
