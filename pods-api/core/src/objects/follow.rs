//! Keeps the cached objects of one kind current.
//!
//! A resource version means something only in the cluster that it is from, and after `kubeadm reset` the same
//! address can lead to another one. A watch from an old version would stay silent there, or mix both clusters.
//! So before a watch resumes, one cached object is read again. Its UID shows whether the cluster is the same.

use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use crate::sizing::memory::ListLimit;
use bytes::Bytes;
use futures_util::future::maybe_done;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::cached::{CachedObjects, FollowProblem, ObjectsByName, ObjectsState, ReadStart, by_name};
use super::convert::convert;
use super::object::ClusterObject;
use super::{ObjectCache, ObjectKind};
use crate::apiserver::{
    ApiResource, ApiServerError, ApiUser, Collection, Event, Failure, FailureClassifier, Health,
    HealthMonitor, IMPERSONATION_ADVICE, Object, Reflector, Requests, ResourceVersion,
};
use crate::pod::{
    ArcCell, ClusterEpoch, ClusterFacts, ClusterIdentity, ClusterMatch, PodFeed, Revision, Snapshot,
};

/// How long the first list waits for the saved objects. It is half of the time that a client waits.
pub(super) const RESTORE_TIMEOUT: Duration = Duration::from_secs(5);

const OTHER_CLUSTER: &str = "the API server may be that of another cluster, or restored from a backup";

impl ObjectCache {
    /// Follows the API server from the first request on. Never returns.
    pub(super) async fn follow(
        &self,
        api_server: &HealthMonitor,
        facts: watch::Receiver<ClusterFacts>,
        pods: &ArcCell<Snapshot>,
        limit: ListLimit,
    ) {
        let collection = self.collection_once_used(api_server, limit.clone()).await;
        let mut reflector = Reflector::new(api_server.client.clone(), collection);

        // The watch cache of an API server can be older than the saved objects.
        let mut restore = pin!(maybe_done(self.restore(limit.budget())));
        let is_restored = timeout(RESTORE_TIMEOUT, &mut restore).await.is_ok();
        if !is_restored {
            reflector.list_again();
        } else if self.borrow().exist() {
            reflector.list_from(ResourceVersion(self.version().0));
        }
        // Only a consistent list gives the pods their namespaces in time for the first sync of a client.
        if self.kind == ObjectKind::Namespace {
            reflector.prefer_latest();
        }

        tokio::join!(
            restore,
            api_server.run(),
            self.note_stalls(facts.clone()),
            self.reflect(reflector, api_server, facts, pods)
        );
    }

    /// Keeps [`CachedObjects::is_stalled`] current. The watch of pods has the same connection.
    pub(crate) async fn note_stalls(&self, mut facts: watch::Receiver<ClusterFacts>) {
        loop {
            let is_stalled = facts.borrow_and_update().feed == PodFeed::Stalled;
            self.cached
                .send_if_modified(|cached| mem::replace(&mut cached.is_stalled, is_stalled) != is_stalled);
            if facts.changed().await.is_err() {
                return;
            }
        }
    }

    /// Lists and watches, and records why that fails. Never returns.
    async fn reflect(
        &self,
        mut reflector: Reflector<Arc<ClusterObject>>,
        api_server: &HealthMonitor,
        mut facts: watch::Receiver<ClusterFacts>,
        pods: &ArcCell<Snapshot>,
    ) {
        let mut failures = FailureClassifier::default();
        let mut epoch = facts.borrow().cluster.epoch();
        loop {
            let start = ReadStart::after(&pods.load(), Instant::now());
            let next = tokio::select! {
                biased;
                // The watch can still be open at the former cluster.
                () = until_next_epoch(&mut facts, &mut epoch) => {
                    self.interrupt(OTHER_CLUSTER.to_owned());
                    reflector.reconnect();
                    continue;
                }
                next = self.next_event(&mut reflector) => next,
            };
            let error = match next {
                Ok(event) => {
                    if matches!(event, Event::Watching) {
                        failures.reset();
                    }
                    let start = ReadStart { is_consistent: reflector.is_list_consistent, ..start };
                    self.apply_after(Some(start), event, &pods.load());
                    continue;
                }
                Err(error) => error,
            };

            reflector.retry(&error);
            match failures.classify(&error, self.check_health(&error, api_server)).await {
                Failure::Ended | Failure::Unconfirmed(Health::Ready) => {}
                Failure::Expired | Failure::Unconfirmed(_) => self.interrupt(error.describe_unconfirmed()),
                Failure::Outage => {
                    self.interrupt(error.to_string());
                    api_server.suspect();
                }
                Failure::OwnFault => {
                    let problem = self.problem_of(&error);
                    if problem.is_forbidden && self.borrow().exist() {
                        // `fail` drops the objects.
                        reflector.list_from(ResourceVersion(self.version().0));
                    }
                    self.fail(problem);
                }
            }
        }
    }

    /// Waits for the next event. Before a watch resumes, makes sure that it continues the cached objects.
    async fn next_event(
        &self,
        reflector: &mut Reflector<Arc<ClusterObject>>,
    ) -> Result<Event<Arc<ClusterObject>>, ApiServerError> {
        let event = reflector.next().await?;
        if let Event::Connected { requests, will_list: false } = &event
            && !self.can_resume(reflector.collection(), requests).await?
        {
            reflector.list_again();
        }
        Ok(event)
    }

    /// Asks whether the cluster is that of the cached objects, and has reached their version.
    async fn can_resume(
        &self,
        collection: &Collection<Arc<ClusterObject>>,
        requests: &Requests,
    ) -> Result<bool, ApiServerError> {
        let Some(known) = self.borrow().lasting_object().cloned() else { return Ok(false) };
        let (latest, version) = collection.latest(requests, &known.name).await?;
        let cluster = ClusterIdentity::of(self.kind.sign(Some(&known)));
        let is_same_cluster = cluster.compare(&self.kind.sign(latest.as_ref())) == ClusterMatch::Same;
        let can_resume = is_same_cluster && version.0 >= self.version().0;
        if !can_resume {
            self.interrupt(OTHER_CLUSTER.to_owned());
        }
        Ok(can_resume)
    }

    /// Records an error that may be this server's fault, and waits for a health check.
    async fn check_health(&self, error: &ApiServerError, api_server: &HealthMonitor) -> Health {
        // Clients that wait for the first list can also wait for the attempt that confirms a denial.
        let can_wait = matches!(error, ApiServerError::Forbidden { .. }) && !self.borrow().exist();
        if !can_wait {
            self.interrupt(error.describe_unconfirmed());
        }
        api_server.suspect();
        api_server.check().await
    }

    fn interrupt(&self, reason: String) {
        self.cached.send_modify(|cached| cached.interrupt(reason));
    }

    fn problem_of(&self, error: &ApiServerError) -> FollowProblem {
        let is_forbidden = matches!(error, ApiServerError::Forbidden { .. });
        let reason = match error {
            ApiServerError::Forbidden { identity: ApiUser::Node(_), .. } => {
                format!("this server may not list and watch its Node; {IMPERSONATION_ADVICE}")
            }
            ApiServerError::Forbidden { .. } => {
                format!("this server may not list and watch {}; grant it these verbs", self.kind.resource())
            }
            _ => error.to_string(),
        };
        FollowProblem { reason, is_forbidden }
    }

    /// Waits until a client asks for the objects. Returns what to list and watch.
    async fn collection_once_used(
        &self,
        api_server: &HealthMonitor,
        list_limit: ListLimit,
    ) -> Collection<Arc<ClusterObject>> {
        let mut cached = self.cached.subscribe();
        let _ = cached.wait_for(|cached| cached.state != ObjectsState::Unused).await;

        // Of the Nodes, only the own one is selected, by its name. All namespaces are watched.
        let (resource, identity, selected) = match self.kind {
            ObjectKind::Node => {
                let name = cached.borrow().node.clone();
                (ApiResource::Nodes, api_server.identity_on(&name.as_str().into()), Some(name))
            }
            ObjectKind::Namespace => (ApiResource::Namespaces, ApiUser::Own, None),
        };
        collection(resource, identity, selected, list_limit, cached)
    }

    /// Applies an event of the API server. `pods` decides which deleted namespaces are kept.
    pub fn apply(&self, event: Event<Arc<ClusterObject>>, pods: &Snapshot) {
        self.apply_after(None, event, pods);
    }

    /// Like [`ObjectCache::apply`]. If the event is a list, `start` is when that began.
    pub(crate) fn apply_after(
        &self,
        start: Option<ReadStart>,
        event: Event<Arc<ClusterObject>>,
        pods: &Snapshot,
    ) {
        let is_change = matches!(event, Event::Listed(..) | Event::Changed(_) | Event::Deleted(_));
        let keep_deleted = |cached: &mut CachedObjects, deleted| {
            if self.kind == ObjectKind::Namespace {
                cached.keep_deleted(deleted, pods);
            }
        };
        self.cached.send_modify(|cached| match event {
            Event::Connected { .. } => {}
            Event::Listed(objects, version) => {
                let objects = by_name(objects);
                let is_other_cluster = cached.observe_list(self.kind, &objects);
                if is_other_cluster {
                    cached.forget_deleted();
                } else {
                    let missing = cached.objects.values().filter(|old| !objects.contains_key(&old.name));
                    let missing = missing.cloned().collect();
                    keep_deleted(cached, missing);
                }
                cached.replace(objects, Revision(version.0));
                cached.last_list = start;
                // Stale objects stay so until the watch is open, because that can be what is refused.
                if !matches!(cached.state, ObjectsState::Stale(_)) {
                    cached.state = ObjectsState::Current;
                }
            }
            Event::Watching => cached.state = ObjectsState::Current,
            Event::Changed(object) => {
                cached.observe_event(self.kind, &object);
                cached.change(object, false);
            }
            Event::Deleted(object) => {
                keep_deleted(cached, vec![object.clone()]);
                cached.change(object, true);
            }
            Event::Bookmark(version) => cached.version = Revision(version.0),
        });
        if is_change {
            self.mark_changed();
        }
    }

    /// Ends the open watches. Drops the objects if the server may not read them, because they would grow old.
    pub(crate) fn fail(&self, problem: FollowProblem) {
        let is_forbidden = problem.is_forbidden;
        self.cached.send_modify(|cached| {
            cached.state = ObjectsState::Stale(problem);
            cached.failures += 1;
            if is_forbidden && cached.exist() {
                let none = ObjectsByName::new();
                cached.observe_list(self.kind, &none);
                cached.replace(none, Revision::default());
                self.mark_changed();
            }
        });
    }
}

impl Object for Arc<ClusterObject> {
    fn id(&self) -> &str {
        &self.name
    }

    fn version(&self) -> ResourceVersion {
        ResourceVersion(self.version)
    }

    fn encoded_bytes(&self) -> usize {
        self.memory_bytes()
    }
}

/// Returns the requests for a resource. An unchanged object shares its memory with the one in `cached`.
pub(super) fn collection(
    resource: ApiResource,
    identity: ApiUser,
    selected: Option<String>,
    list_limit: ListLimit,
    cached: watch::Receiver<CachedObjects>,
) -> Collection<Arc<ClusterObject>> {
    Collection {
        resource,
        identity,
        list_limit,
        selected,
        decode: Box::new(move |media_type, object: &Bytes| {
            Ok(convert(media_type, object, &cached.borrow().objects))
        }),
        compact: Box::new(std::convert::identity),
    }
}

/// Returns when the epoch of the source of pods differs from `known`, and stores it. It is cancel safe.
async fn until_next_epoch(facts: &mut watch::Receiver<ClusterFacts>, known: &mut ClusterEpoch) {
    let changed = facts.wait_for(|facts| facts.cluster.epoch() != *known);
    let epoch = changed.await.map(|facts| facts.cluster.epoch()).ok();
    let Some(epoch) = epoch else { return std::future::pending().await };
    *known = epoch;
}
