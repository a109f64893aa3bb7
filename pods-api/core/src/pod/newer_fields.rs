//! Remembers the fields of served pods that the schema lacks. They show that the cluster is newer than this
//! server.

use std::collections::BTreeSet;
use std::sync::Mutex;

use pods_api_process::lock;
use pods_api_proto::markers::KUBERNETES_VERSION;
use pods_api_wire::for_each_future_field;

use super::change::PodChange;

/// How many fields are remembered. A source can send any number.
const MAX_FIELDS: usize = 64;
/// How many of them a message names.
const NAMED_FIELDS: usize = 5;

/// The message and the number of each such field since the start. The store's thread adds them, and any
/// thread reads.
#[derive(Debug, Default)]
pub struct NewerFields(Mutex<BTreeSet<(&'static str, u32)>>);

impl NewerFields {
    /// Remembers the fields of a changed pod that this server's schema lacks, up to [`MAX_FIELDS`]. Logs a
    /// warning when it finds the first such field since the start.
    pub(crate) fn record(&self, change: &PodChange) {
        let Some(pod) = change.new_state() else { return };
        // The search skips the parts that the pod's old state had, too.
        let old = change.old_state().map_or(&[][..], |old| old.pod_bytes());
        let mut is_first = false;
        for_each_future_field(pod.pod_bytes(), old, &mut |message, number| {
            let mut fields = lock(&self.0);
            if fields.is_empty() {
                is_first = true;
            }
            if fields.len() < MAX_FIELDS {
                fields.insert((message, number));
            }
        });
        if is_first && let Some(problem) = self.problem() {
            tracing::warn!("{problem}");
        }
    }

    pub fn count(&self) -> usize {
        lock(&self.0).len()
    }

    /// Says what is missing, and what to do. `None` if the schema has every field.
    pub fn problem(&self) -> Option<String> {
        let name = |(message, number): &(_, _)| format!("field {number} of {message}");
        let names: Vec<_> = lock(&self.0).iter().take(NAMED_FIELDS).map(name).collect();
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "pods have unknown fields, such as {}, so the cluster seems to be newer than Kubernetes \
             {KUBERNETES_VERSION}; protobuf has them, but JSON and field masks do not; upgrade pods-api",
            names.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests;
