//! Publishes the pods of the files. If several files define the same pod, only one of them is used.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;

use pods_api_core::pod::{PodUid, SourceId, Update};

use super::{Files, LoadedPod, PathKind};

/// How the published pods have changed. A file whose pod was replaced adds to both lists.
#[derive(Default)]
struct PublishedChanges {
    new: Vec<Arc<LoadedPod>>,
    gone: Vec<PodUid>,
}

impl Files {
    /// Returns the next update, if there is one. The first update contains all pods, and can be empty. Later
    /// ones contain only changes.
    pub(in crate::manifest) fn take_changed(&mut self, now: Instant) -> Option<Update> {
        self.end_waits(now);
        let is_first = self.published.is_none();
        // Like the kubelet, do not publish an empty set while a single file is invalid.
        if is_first && self.path_kind == PathKind::File && !self.failures.is_empty() {
            return None;
        }

        let PublishedChanges { new, gone } = self.update_published();
        // Remove first, so that a pod that was replaced by one with the same UID keeps its time.
        for uid in &gone {
            self.seen.remove(uid);
        }
        self.seen.extend(new.iter().map(|loaded| (loaded.pod.uid.clone(), Arc::clone(&loaded.seen))));

        let pods: Vec<_> = new.iter().map(|loaded| loaded.pod.clone()).collect();
        if is_first {
            return Some(Update::Set { source: SourceId::Manifest, pods });
        }
        if pods.is_empty() && gone.is_empty() {
            return None;
        }
        Some(Update::Changes { source: SourceId::Manifest, pods, gone })
    }

    /// Updates the published pod of each file that may have started or stopped to win.
    fn update_published(&mut self) -> PublishedChanges {
        let mut published = self.published.take().unwrap_or_default();
        let mut changes = PublishedChanges::default();
        for name in self.claims.take_affected() {
            let after = self.winner(&name);
            let before = match &after {
                Some(loaded) => published.insert(name, Arc::clone(loaded)),
                None => published.remove(&name),
            };

            let is_unchanged = before.as_ref().map(Arc::as_ptr) == after.as_ref().map(Arc::as_ptr);
            if is_unchanged {
                continue;
            }
            if let Some(before) = before {
                changes.gone.push(before.pod.uid.clone());
            }
            if let Some(after) = after {
                changes.new.push(after);
            }
        }
        self.published = Some(published);
        changes
    }

    /// Returns the pod of a file. Returns `None` if it has none, or if another file that defines the same pod
    /// is used. Keeps the set of ignored files current, and logs a file when it enters that set.
    fn winner(&mut self, name: &Arc<OsStr>) -> Option<Arc<LoadedPod>> {
        let Some(loaded) = self.pod_of(name).cloned() else {
            self.duplicates.remove(name);
            return None;
        };
        let Some(winner) = self.claims.winner_over(name, &loaded.pod) else {
            self.duplicates.remove(name);
            return Some(loaded);
        };

        // A file that is still waiting can be a temporary copy.
        if self.waiting.contains_key(&**name) {
            return None;
        }
        let is_newly_ignored = self.duplicates.insert(Arc::clone(name));
        if is_newly_ignored {
            self.duplicates_total += 1;
            let path = self.path_of(name);
            let winner = self.path_of(winner);
            tracing::warn!(path = %path.display(), winner = %winner.display(), pod = %loaded.pod.name,
                "ignored a manifest: another one defines the same pod");
        }
        None
    }

    /// Lets files replace others after [`DUPLICATE_WAIT`](super::DUPLICATE_WAIT).
    fn end_waits(&mut self, now: Instant) {
        let ended: Vec<_> = self.waiting.extract_if(|_, until| *until <= now).map(|(name, _)| name).collect();
        for name in ended {
            self.set_pod(&name, self.pod_of(&name).cloned(), None);
        }
    }

    /// When the next file may replace another one. This changes the published pods without a change of a
    /// file.
    pub(in crate::manifest) fn next_wait_end(&self) -> Option<Instant> {
        self.waiting.values().min().copied()
    }
}
