//! Makes up for what the kubelet's watch lacks. No I/O.
//!
//! At the kubelet, only a sync shows which pods exist. It sends DELETED for a finished pod that it keeps,
//! nothing when that pod leaves, and MODIFIED for a pod that was deleted by force. So such events only bring
//! the next sync forward.
//!
//! A kubelet of 1.36 answers before it has reached the API server. After a restart in an outage, it lists
//! only static pods, and the others continue to run. So a sync without any pod of the API server removes
//! these pods only if the kubelet has been running since the sync before.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use pods_api_proto::v1alpha1::EventType;
use tokio::time::Instant;

use crate::selector::Selector;
use crate::{Pod, PodExt as _};

/// The time between two syncs doubles from the first to the longest.
const FIRST_RESYNC: Duration = Duration::from_secs(1);
const LONGEST_RESYNC: Duration = Duration::from_secs(30);

/// The state of one call of the kubelet's `WatchPods`.
#[derive(Debug)]
pub(crate) struct KubeletCall {
    selector: Selector,
    /// The UIDs that this call has added, and whether each pod is selected.
    known: HashMap<String, bool>,
    /// A kubelet creates its socket when it starts.
    socket_created: Option<SystemTime>,
    pub(crate) may_have_restarted: bool,
    resync: Duration,
    /// When the next sync is due.
    pub(crate) end: Option<Instant>,
}

impl KubeletCall {
    /// `last` is the call before, if it has lasted until this sync was due.
    pub(crate) fn new(selector: Selector, socket_created: Option<SystemTime>, last: Option<Self>) -> Self {
        let last = last.filter(|last| last.socket_created == socket_created);
        Self {
            selector,
            known: HashMap::new(),
            socket_created,
            may_have_restarted: last.is_none(),
            resync: last.map_or(FIRST_RESYNC, |last| LONGEST_RESYNC.min(last.resync * 2)),
            end: None,
        }
    }

    pub(crate) fn schedule_sync(&mut self) {
        self.end = Some(Instant::now() + self.resync);
    }

    /// Returns the type of the event that pods-api would send instead, if any.
    pub(crate) fn translate(&mut self, kind: EventType, pod: &Pod) -> Option<EventType> {
        if kind == EventType::Deleted || (kind == EventType::Modified && !self.known.contains_key(pod.uid()))
        {
            self.resync = FIRST_RESYNC;
            self.end = self.end.map(|end| end.min(Instant::now() + FIRST_RESYNC));
            return None;
        }
        let is_selected = self.selector.matches(pod);
        let was_selected = self.known.insert(pod.uid().to_owned(), is_selected) == Some(true);
        if is_selected { Some(kind) } else { was_selected.then_some(EventType::Deleted) }
    }
}

pub(crate) fn is_static(pod: &Pod) -> bool {
    pod.annotations().get("kubernetes.io/config.source").is_some_and(|source| source != "api")
}

/// Recognizes a static pod without the annotation, which a field mask can remove. The kubelet gives it a hash
/// of 32 digits as its UID, unless the manifest has one. The UIDs of the API server have dashes.
pub(crate) fn has_uid_of_static_pod(uid: &str) -> bool {
    uid.len() == 32 && uid.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use EventType::{Added, Deleted, Modified};

    use super::*;
    use crate::fake::PodBuilder;

    #[test]
    fn pod_enters_and_leaves_the_selection_with_its_labels() {
        let mut call = KubeletCall::new(Selector::parse("", "app=web").unwrap(), None, None);
        let sent = [(Added, "db"), (Modified, "web"), (Modified, "db"), (Modified, "db")]
            .map(|(kind, app)| call.translate(kind, &PodBuilder::new("shop", "a").label("app", app).build()));
        assert_eq!(sent, [None, Some(Modified), Some(Deleted), None]);
    }
}
