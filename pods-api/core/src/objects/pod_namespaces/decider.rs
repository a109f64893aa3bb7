//! Applies [the rule](super) to the pods and the reads. No I/O, and no clock.
//!
//! A new pod, a read and a changed namespace each cost the same with any number of other pods and namespaces.
//! Only a list, or a new connection of the source of pods, causes a pass over all pods.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use pods_api_wire::{PodView, format_rfc3339};
use tokio::time::Instant;

use super::saved::SavedVerdicts;
use super::schedule::ReadSchedule;
use super::verdicts::{CacheList, ProvenNamespace, Verdict, Verdicts};
use crate::objects::object::NamespaceIdentity;
use crate::objects::{CachedObjects, ClusterObject, ObjectsState, ReadStart};
use crate::pod::{
    ClusterEpoch, ClusterIdentity, ClusterMatch, ClusterSign, Namespace, NamespaceUid, PodUid, Record,
    Revision, Snapshot,
};

#[derive(Debug, Default)]
pub(crate) struct Decider {
    verdicts: Verdicts,
    /// The number of pods in each of the verdicts' namespaces.
    members: HashMap<NamespaceUid, usize>,
    /// The pods that have got another verdict, or lost theirs, since [`Decider::take_changes`].
    changed_pods: Vec<PodUid>,
    has_changes: bool,
    /// The pods that wait for a read, with the revision of the store that had them first.
    waiting: PodsByName<Revision>,
    /// The static pods that are not deleted.
    static_pods: PodsByName<()>,
    schedule: ReadSchedule,
    /// The verdicts have the changes of the cache up to this version.
    version: Revision,
    /// As they were at the last update.
    epochs: Epochs,
    is_cache_current: bool,
    /// The cluster that the pods are of.
    pods_cluster: ClusterIdentity,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Epochs {
    of_pods: Option<ClusterEpoch>,
    /// See [`Evidence::watched`].
    of_watch: Option<ClusterEpoch>,
}

/// What the other parts of the server know at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Evidence<'a> {
    pub(crate) cached: &'a CachedObjects,
    pub(crate) pods: &'a Snapshot,
    /// The epoch of the watch of pods, if it is open at the cluster that the credentials lead to now.
    pub(crate) watched: Option<ClusterEpoch>,
    pub(crate) now: Instant,
}

/// A read that is under way.
#[derive(Debug, Clone)]
pub(crate) struct Read {
    pub(crate) name: Namespace,
    start: ReadStart,
}

/// The result of a read.
#[derive(Debug, Clone)]
pub(crate) struct Answer {
    /// `None` if no namespace has the name.
    pub(crate) namespace: Option<Arc<ClusterObject>>,
    /// The UID of the cluster that has answered.
    pub(crate) cluster: Option<NamespaceUid>,
}

/// An answer was dropped, because it may be from another cluster than the pods.
#[derive(Debug, thiserror::Error)]
#[error("the API server may be that of another cluster than the pods, until their watch has reconnected")]
pub(crate) struct OtherCluster;

/// A value for each of some pods, by the name of the pod's namespace.
#[derive(Debug, Default)]
struct PodsByName<T> {
    values: BTreeMap<(Namespace, PodUid), T>,
    names: HashMap<PodUid, Namespace>,
}

impl Decider {
    /// Adds the verdicts that an earlier process has saved. Call [`Decider::update`] afterwards.
    pub(crate) fn restore(&mut self, saved: SavedVerdicts) {
        let SavedVerdicts { cluster, pods, namespaces } = saved;
        self.verdicts.cluster = self.verdicts.cluster.take().or(cluster);
        for (pod, uid) in pods {
            let Some(namespace) = namespaces.get(&uid) else { continue };
            if matches!(self.verdicts.of(&pod), Some(Verdict::Namespace(_))) {
                continue;
            }
            if !self.verdicts.namespaces.contains_key(&uid) {
                self.set_state(&uid, namespace.clone());
            }
            self.set_verdict(&pod, Some(Verdict::Namespace(uid)));
        }
        // This causes a pass over all pods.
        self.verdicts.list = None;
    }

    /// Looks at the changes of the cache, and at these pods, which have come, changed or gone.
    pub(crate) fn update(&mut self, evidence: Evidence<'_>, pods: impl IntoIterator<Item = PodUid>) {
        let Evidence { cached, pods: snapshot, watched, now } = evidence;
        let is_new_list = !self.verdicts.include_list_of(cached);
        if is_new_list {
            self.verdicts.list = Some(CacheList::of(cached));
            self.has_changes = true;
        }
        if cached.is_forbidden() {
            return self.drop_all();
        }

        let epochs = Epochs { of_pods: snapshot.origins.epoch(), of_watch: watched };
        let has_other_epochs = mem::replace(&mut self.epochs, epochs) != epochs;
        let was_cache_current =
            mem::replace(&mut self.is_cache_current, cached.state == ObjectsState::Current);
        let has_reconnected =
            (has_other_epochs && watched.is_some()) || (self.is_cache_current && !was_cache_current);
        if has_reconnected {
            self.schedule.retry_now(now);
        }

        // A list names the cluster of its epoch, too. A later change of the CA then holds up no read.
        if cached.last_list.is_some_and(|list| list.epoch == snapshot.origins.epoch()) {
            self.learn_cluster(cached.cluster_uid(), evidence);
        }

        let version = mem::replace(&mut self.version, cached.version);
        match cached.changes_after(version) {
            Ok(changes) if !is_new_list && !has_other_epochs && !has_reconnected => {
                for change in changes {
                    self.adopt(&change.after, cached);
                    self.update_static_pods(&change.after.name, cached);
                }
            }
            changes => {
                // Only the history has the last state of a deleted namespace.
                for change in changes.into_iter().flatten() {
                    self.adopt(&change.after, cached);
                }
                self.update_all(evidence);
            }
        }
        for pod in pods {
            self.update_pod(&pod, evidence);
        }
    }

    /// Ends each backoff, because the API server answers again.
    pub(crate) fn retry_now(&mut self, now: Instant) {
        self.schedule.retry_now(now);
    }

    /// When to call [`Decider::start_read`].
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.schedule.next_due()
    }

    pub(crate) fn has_waiting_pods(&self) -> bool {
        !self.waiting.names.is_empty()
    }

    /// Returns a read to make now. Its request must be sent after this call.
    pub(crate) fn start_read(&mut self, evidence: Evidence<'_>) -> Option<Read> {
        let name = self.schedule.start(evidence.now, |name| self.waiting.of(name).next().is_some())?;
        Some(Read { name, start: ReadStart::after(evidence.pods, evidence.now) })
    }

    /// Decides the pods that were there before the read. Call [`Decider::update`] with the same evidence first.
    pub(crate) fn finish_read(
        &mut self,
        read: Read,
        answer: &Answer,
        evidence: Evidence<'_>,
    ) -> Result<(), OtherCluster> {
        let Read { name, start } = read;
        if start.epoch != evidence.pods.origins.epoch() {
            self.schedule.succeed(name, start.began_at, 0);
            return Ok(());
        }
        if self.learn_cluster(answer.cluster.as_ref(), evidence) != ClusterMatch::Same {
            self.schedule.fail(name, None, evidence.now);
            return Err(OtherCluster);
        }

        let served = self.waiting.of(&name).filter(|(_, since)| **since <= start.revision);
        let served: Vec<_> = served.map(|(pod, _)| pod.clone()).collect();
        let namespace = answer.namespace.clone().map(|object| ProvenNamespace {
            object,
            cluster: answer.cluster.clone(),
            read_at: Some(evidence.now),
        });
        for pod in served.iter().filter_map(|pod| evidence.pods.get_or_deleted(pod.as_str())) {
            self.decide(pod, namespace.as_ref());
        }

        // The watch can have overtaken the read.
        if let Some(object) = evidence.cached.objects.get(name.as_str()) {
            self.adopt(object, evidence.cached);
        }
        self.update_static_pods(name.as_str(), evidence.cached);
        self.schedule.succeed(name, start.began_at, served.len());
        Ok(())
    }

    /// Schedules the next attempt of a read that has failed.
    pub(crate) fn fail_read(&mut self, read: Read, retry_after: Option<Duration>, now: Instant) {
        self.schedule.fail(read.name, retry_after, now);
    }

    /// Returns the verdicts, and the pods that have another one. `None` if nothing has changed.
    pub(crate) fn take_changes(&mut self) -> Option<(Verdicts, Vec<PodUid>)> {
        mem::take(&mut self.has_changes).then(|| (self.verdicts.clone(), mem::take(&mut self.changed_pods)))
    }

    /// Drops the verdicts, because the server may no longer read namespaces. They would grow old.
    fn drop_all(&mut self) {
        for (pod, _) in self.verdicts.pods.clone() {
            self.set_verdict(&pod, None);
        }
        self.verdicts.cluster = None;
        self.waiting = PodsByName::default();
        self.static_pods = PodsByName::default();
        self.is_cache_current = false;
    }

    fn update_all(&mut self, evidence: Evidence<'_>) {
        let Evidence { cached, pods, .. } = evidence;
        for namespace in self.verdicts.namespaces.clone().values() {
            if let Some(object) = cached.objects.get(&namespace.object.name) {
                self.adopt(object, cached);
            }
        }

        let deleted = pods.tombstones().iter().map(|tombstone| &tombstone.record);
        for pod in pods.iter().chain(deleted) {
            self.update_pod(pod.uid(), evidence);
        }
        // Until the first list, a source can still bring a pod that has a saved verdict.
        if pods.origins.epoch().is_some() {
            for (pod, _) in self.verdicts.pods.clone() {
                if pods.get_or_deleted(pod.as_str()).is_none() {
                    self.set_verdict(&pod, None);
                }
            }
        }
    }

    /// Decides a pod from the cache if that is possible. Otherwise makes it wait for a read, if it may have one.
    fn update_pod(&mut self, uid: &PodUid, evidence: Evidence<'_>) {
        let Evidence { cached, pods, now, .. } = evidence;
        let since = self.waiting.remove(uid);
        self.static_pods.remove(uid);
        let Some(pod) = pods.get_or_deleted(uid.as_str()) else { return self.set_verdict(uid, None) };
        let name = pod.namespace();

        // The author of a manifest can give a static pod the UID that it had in another namespace.
        if let Some(Verdict::Namespace(own)) = self.verdicts.of(uid)
            && self.verdicts.namespace(own).is_some_and(|own| *own.name != *name.as_str())
        {
            self.set_verdict(uid, None);
        }
        if pod.is_static() {
            if pods.get(uid.as_str()).is_some() {
                self.static_pods.insert(pod, ());
                self.update_static_pod(uid, name.as_str(), cached);
            }
            return;
        }
        if self.verdicts.of(uid).is_some() || !pods.origins.is_of_cluster(uid) {
            return;
        }

        // Each state of the cache after a consistent list is as good as a read that began with that list.
        let since = since.unwrap_or(pod.revision());
        let is_before_list = cached
            .consistent_list()
            .is_some_and(|list| since <= list.revision && list.epoch == pods.origins.epoch());
        if is_before_list && self.learn_cluster(cached.cluster_uid(), evidence) == ClusterMatch::Same {
            let namespace = cached.objects.get(name.as_str()).map(|object| of_cache(object, cached));
            self.decide(pod, namespace.as_ref());
        } else {
            self.waiting.insert(pod, since);
            self.schedule.request(name, now);
        }
    }

    /// Gives a pod its verdict. `namespace` has had its name in a consistent read that began after the server
    /// first had the pod.
    fn decide(&mut self, pod: &Record, namespace: Option<&ProvenNamespace>) {
        self.waiting.remove(pod.uid());
        let Some(namespace) = namespace else {
            tracing::debug!(namespace = %pod.namespace(), pod = %pod.name(), "the namespace of a pod has gone");
            return self.set_verdict(pod.uid(), Some(Verdict::Unknown));
        };

        let NamespaceIdentity { uid, created: namespace_created } = namespace.object.identity();
        let pod_created = PodView::of_metadata(pod.pod_bytes()).creation_timestamp();
        if is_younger(namespace_created, pod_created) {
            tracing::info!(
                namespace = %pod.namespace(),
                pod = %pod.name(),
                namespace_created = namespace_created.and_then(format_rfc3339),
                pod_created = pod_created.and_then(format_rfc3339),
                "the namespace of a pod is not known, because the one with its name is younger than the pod"
            );
            return self.set_verdict(pod.uid(), Some(Verdict::Unknown));
        }
        self.join(pod.uid(), uid, namespace);
    }

    fn update_static_pods(&mut self, name: &str, cached: &CachedObjects) {
        let pods: Vec<_> = self.static_pods.of(&name.into()).map(|(pod, ())| pod.clone()).collect();
        for pod in pods {
            self.update_static_pod(&pod, name, cached);
        }
    }

    /// Gives a static pod the namespace that has its name. If there is none, the pod keeps its last one.
    fn update_static_pod(&mut self, pod: &PodUid, name: &str, cached: &CachedObjects) {
        if let Some(object) = self.verdicts.ahead_of(cached, name) {
            self.set_verdict(pod, Some(Verdict::Namespace(object.identity().uid)));
        } else if let Some(object) = cached.objects.get(name) {
            self.join(pod, object.identity().uid, &of_cache(object, cached));
        }
    }

    /// Puts a pod into a namespace, and records that state of the namespace unless a newer one is known.
    fn join(&mut self, pod: &PodUid, uid: NamespaceUid, namespace: &ProvenNamespace) {
        let known = self.verdicts.namespace(&uid);
        if known.is_none_or(|known| known.version < namespace.object.version) {
            self.set_state(&uid, namespace.clone());
            self.verdicts.cluster.clone_from(&namespace.cluster);
        }
        self.set_verdict(pod, Some(Verdict::Namespace(uid)));
    }

    /// Takes a state from the cache, if that namespace has pods and no newer state is known.
    fn adopt(&mut self, object: &Arc<ClusterObject>, cached: &CachedObjects) {
        let uid = object.identity().uid;
        let Some(known) = self.verdicts.namespaces.get(&uid) else { return };
        // An equal state is taken, too, because it shares its memory with the cache.
        let is_outdated = known.object.version <= object.version || known.is_before_list_of(cached);
        if is_outdated && !Arc::ptr_eq(&known.object, object) {
            self.set_state(&uid, of_cache(object, cached));
        }
    }

    fn set_state(&mut self, uid: &NamespaceUid, namespace: ProvenNamespace) {
        self.verdicts.set_namespace(uid, Some(namespace));
        self.has_changes = true;
    }

    /// `None` removes the verdict. A namespace is dropped with its last pod.
    fn set_verdict(&mut self, pod: &PodUid, verdict: Option<Verdict>) {
        if self.verdicts.of(pod) == verdict.as_ref() {
            return;
        }
        if let Some(Verdict::Namespace(uid)) = &verdict {
            *self.members.entry(uid.clone()).or_default() += 1;
        }
        let old = match verdict {
            Some(verdict) => self.verdicts.pods.insert(pod.clone(), verdict),
            None => self.verdicts.pods.remove(pod),
        };
        if let Some(Verdict::Namespace(uid)) = old {
            self.remove_member(&uid);
        }
        self.changed_pods.push(pod.clone());
        self.has_changes = true;
    }

    fn remove_member(&mut self, uid: &NamespaceUid) {
        if let Some(members @ 2..) = self.members.get_mut(uid) {
            *members -= 1;
            return;
        }
        self.members.remove(uid);
        self.verdicts.set_namespace(uid, None);
    }

    /// Takes the cluster with this UID for that of the pods, if it is the first answer of an epoch and the
    /// watch of pods is open there. Returns how it compares with the cluster of the pods afterwards.
    ///
    /// After `kubeadm reset`, a read can reach the next cluster before the source of pods has noticed the
    /// change.
    fn learn_cluster(&mut self, cluster: Option<&NamespaceUid>, evidence: Evidence<'_>) -> ClusterMatch {
        let Some(epoch) = evidence.pods.origins.epoch() else { return ClusterMatch::Unknown };
        if self.pods_cluster.epoch() != epoch {
            self.pods_cluster = ClusterIdentity::in_epoch(epoch);
        }
        let sign = ClusterSign::Namespace(cluster.cloned());
        match self.pods_cluster.compare(&sign) {
            ClusterMatch::Unknown if evidence.watched == Some(epoch) => {
                self.pods_cluster.learn(sign);
                ClusterMatch::Same
            }
            known => known,
        }
    }
}

/// Whether a namespace was created after a pod. A pod without a time of creation counts as older than each
/// namespace that has one.
fn is_younger(namespace_created: Option<i64>, pod_created: Option<i64>) -> bool {
    namespace_created.is_some_and(|namespace| pod_created.is_none_or(|pod| namespace > pod))
}

impl<T> PodsByName<T> {
    fn insert(&mut self, pod: &Record, value: T) {
        self.names.insert(pod.uid().clone(), pod.namespace().clone());
        self.values.insert((pod.namespace().clone(), pod.uid().clone()), value);
    }

    fn remove(&mut self, pod: &PodUid) -> Option<T> {
        let name = self.names.remove(pod)?;
        self.values.remove(&(name, pod.clone()))
    }

    fn of<'a>(&'a self, name: &Namespace) -> impl Iterator<Item = (&'a PodUid, &'a T)> + use<'a, T> {
        let name = name.clone();
        let from_name = self.values.range((name.clone(), PodUid::from(""))..);
        from_name.take_while(move |((other, _), _)| *other == name).map(|((_, pod), value)| (pod, value))
    }
}

fn of_cache(object: &Arc<ClusterObject>, cached: &CachedObjects) -> ProvenNamespace {
    ProvenNamespace { object: object.clone(), cluster: cached.cluster_uid().cloned(), read_at: None }
}
