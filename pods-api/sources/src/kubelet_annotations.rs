//! The annotations that the kubelet adds to a pod from the API server. Every source adds the same ones, so
//! clients see no change when another source takes over. No I/O.

use pods_api_wire::annotations::{CONFIG_SEEN, CONFIG_SOURCE};
use pods_api_wire::{PodEdit, PodView, format_rfc3339};

/// Adds the annotations to an edit of `pod`.
///
/// A restarted kubelet writes a new `config.seen` to every pod. This writes the creation time instead: it
/// never changes, and every source knows it.
pub(super) fn add(edit: &mut PodEdit<'_>, pod: &[u8]) {
    edit.annotation(CONFIG_SOURCE, "api");
    match PodView::of_metadata(pod).creation_timestamp().and_then(format_rfc3339) {
        Some(created) => edit.annotation(CONFIG_SEEN, &created),
        None => edit.without_annotation(CONFIG_SEEN),
    };
}
