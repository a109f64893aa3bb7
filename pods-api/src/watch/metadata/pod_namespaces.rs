//! Notes the namespace of each pod, also of the deleted ones, by the rules of [`Membership`].
//!
//! This begins with the first watch that asks for it, and goes on while there is no watch. The control thread
//! updates it after each change. A worker does so, too, before it reads it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::membership::{Membership, SeenNamespace, Standing, Verdict};
use crate::objects::{CachedObjects, ObjectsState};
use crate::pod::{ArcCell, ClusterFacts, Namespace, PodFeed, PodUid, Revision, Snapshot};
use crate::watch::log::{Log, LogReader};

/// A watch that continues after an interruption gets this time for the changes that it has missed.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct PodNamespaces {
    /// `None` until the first namespaces are cached.
    changed: Option<LogReader<PodUid>>,
    pods: HashMap<PodUid, (Namespace, Membership)>,
    /// What has each name in which there is a pod, as of `compared`.
    named: HashMap<Namespace, Option<Arc<SeenNamespace>>>,
    /// The replacements and the version of the cache.
    compared: (u64, Revision),
    watches: Watches,
    /// The namespaces up to this version were there before each pod that is still to come.
    earlier_than_pods: Revision,
}

/// The state of the watches of pods and of namespaces at the API server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Watches {
    #[default]
    Starting,
    Interrupted,
    /// Until this time.
    CatchingUp(Instant),
    Current,
}

impl PodNamespaces {
    pub(super) fn verdict(&self, pod: &PodUid) -> Option<Verdict> {
        self.pods.get(pod)?.1.verdict()
    }

    /// When to update without a change.
    pub(super) fn next_due(&self) -> Option<Instant> {
        match self.watches {
            Watches::CatchingUp(until) => Some(until),
            _ => None,
        }
    }

    /// Looks at the pods that the store has added to `log`, and at those whose namespaces have changed.
    /// Returns the pods that have another verdict.
    pub(super) fn update(
        &mut self,
        cached: &CachedObjects,
        facts: &watch::Receiver<ClusterFacts>,
        log: &Log<PodUid>,
        snapshots: &ArcCell<Snapshot>,
    ) -> Vec<PodUid> {
        let is_start = self.changed.is_none();
        if is_start && !cached.exist() {
            return Vec::new();
        }
        // The saved namespaces can be older than a pod that the API server has listed since.
        let has_saved_namespaces = cached.replacements == 0 && cached.state != ObjectsState::Current;
        let is_restored = is_start && has_saved_namespaces && facts.borrow().has_only_saved_pods;
        if is_restored {
            self.earlier_than_pods = cached.version;
        }
        let was_current = self.watches == Watches::Current;
        self.watches = self.watches.advance(&cached.state, &facts.borrow());
        let is_current = self.watches == Watches::Current;

        let mut touched = self.read_log(log);
        // The store logs a pod after it has published it, so load the snapshot only now.
        let snapshot = snapshots.load_full();
        if is_start || (is_current && !was_current) {
            let deleted = snapshot.tombstones().iter().map(|tombstone| &tombstone.record);
            touched.extend(snapshot.iter().chain(deleted).map(|pod| pod.uid().clone()));
        }
        for name in self.compare_namespaces(cached) {
            touched.extend(snapshot.uids_in_namespace(&name).cloned());
        }
        if was_current && is_current {
            self.earlier_than_pods = cached.version;
        }

        let mut changed = Vec::new();
        for pod in touched {
            let before = self.verdict(&pod).as_ref().map(Verdict::uid);
            self.update_pod(&pod, cached, &snapshot, is_restored);
            if self.verdict(&pod).as_ref().map(Verdict::uid) != before {
                changed.push(pod);
            }
        }
        if is_current {
            self.earlier_than_pods = cached.version;
        }
        changed
    }

    fn read_log(&mut self, log: &Log<PodUid>) -> HashSet<PodUid> {
        let reader = self.changed.get_or_insert_with(|| log.reader());
        let mut pods = HashSet::new();
        while let Some(pod) = reader.peek().cloned() {
            reader.advance();
            pods.insert(pod);
        }
        pods
    }

    /// Returns the names whose namespaces have changed.
    fn compare_namespaces(&mut self, cached: &CachedObjects) -> Vec<Namespace> {
        let position = (cached.replacements, cached.version);
        if position == self.compared {
            return Vec::new();
        }
        self.compared = position;

        let mut changed = Vec::new();
        for (name, seen) in &mut self.named {
            let object = cached.objects.get(name.as_str());
            if object.map(Arc::as_ptr) != seen.as_ref().map(|seen| Arc::as_ptr(&seen.object)) {
                *seen = read(cached, name);
                changed.push(name.clone());
            }
        }
        changed
    }

    /// `is_restored` is whether the server has only just read the saved pods and namespaces.
    fn update_pod(&mut self, uid: &PodUid, cached: &CachedObjects, snapshot: &Snapshot, is_restored: bool) {
        let pod = snapshot.get_or_deleted(uid.as_str());
        let mut known = None;
        if let Some((name, membership)) = self.pods.remove(uid) {
            if pod.is_some_and(|pod| *pod.namespace() == name) {
                known = Some(membership);
            } else if snapshot.uids_in_namespace(&name).next().is_none() {
                self.named.remove(&name);
            }
        }
        let Some(pod) = pod else { return };

        let name = pod.namespace();
        let named = self.named.entry(name.clone()).or_insert_with(|| read(cached, name)).as_ref();
        let standing = if snapshot.get(uid.as_str()).is_some() { Standing::of(pod) } else { Standing::Gone };
        let membership = known.unwrap_or_else(|| {
            match named.filter(|named| named.object.version <= self.earlier_than_pods.0).cloned() {
                Some(earlier) if is_restored && standing != Standing::Gone => Membership::Restored(earlier),
                earlier => Membership::Open(earlier),
            }
        });
        let membership = membership.advance(standing, named, self.watches == Watches::Current);
        self.pods.insert(uid.clone(), (name.clone(), membership));
    }
}

impl Watches {
    fn advance(self, namespaces: &ObjectsState, facts: &ClusterFacts) -> Self {
        let has_pods =
            !facts.has_only_saved_pods && !matches!(facts.feed, PodFeed::Failed | PodFeed::Rejected);
        match (self, namespaces) {
            _ if !has_pods => Self::Interrupted,
            (_, ObjectsState::Behind(_) | ObjectsState::Stale(_)) => Self::Interrupted,
            (_, ObjectsState::Unused | ObjectsState::Starting(_)) => self,
            (Self::Interrupted, _) => Self::CatchingUp(Instant::now() + CATCH_UP_TIME),
            (Self::CatchingUp(until), _) if Instant::now() < until => self,
            _ => Self::Current,
        }
    }
}

fn read(cached: &CachedObjects, name: &Namespace) -> Option<Arc<SeenNamespace>> {
    let object = cached.objects.get(name.as_str())?;
    Some(Arc::new(SeenNamespace::new(object.clone())))
}
