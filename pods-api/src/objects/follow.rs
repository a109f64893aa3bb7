//! Keeps the cached objects of one kind current.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use super::cached::{CachedObjects, FollowProblem, ObjectsByName, ObjectsState, by_name};
use super::object::ClusterObject;
use super::{ObjectCache, ObjectKind};
use crate::apiserver::{
    ApiServerError, Collection, Event, Health, HealthMonitor, IMPERSONATION_ADVICE, Identity,
    MalformedResponse, Object, Reflector, Resource, ResourceVersion, RestartReason,
};
use crate::pod::{ArcCell, ClusterFacts, NodeUid, PodFeed, Revision, Snapshot};
use crate::util::memory::ListLimit;

impl ObjectCache {
    /// Follows the API server from the first request on. Never returns.
    pub(super) async fn follow(
        &self,
        api_server: &HealthMonitor,
        facts: watch::Receiver<ClusterFacts>,
        pods: &ArcCell<Snapshot>,
    ) {
        let collection = self.collection_once_used(api_server).await;
        self.restore().await;
        tokio::join!(
            api_server.run(),
            self.note_stalls(facts.clone()),
            self.reflect(collection, api_server, facts, pods)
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
        collection: Collection<Arc<ClusterObject>>,
        api_server: &HealthMonitor,
        mut facts: watch::Receiver<ClusterFacts>,
        pods: &ArcCell<Snapshot>,
    ) {
        let mut reflector = Reflector::new(api_server.client.clone(), collection);
        // An API server that starts turns everyone away, so only a failure after a good health check counts.
        let mut was_ready = false;
        let mut node = facts.borrow().node_uid.clone();
        loop {
            let next = tokio::select! {
                next = reflector.next() => next,
                // Resource versions belong to one cluster.
                () = until_node_is_replaced(&mut facts, &mut node) => {
                    reflector.list_again();
                    continue;
                }
            };
            let error = match next {
                Ok(event) => {
                    if matches!(event, Event::Watching) {
                        // The next failure needs a new health check.
                        was_ready = false;
                    }
                    self.apply(event, &pods.load());
                    continue;
                }
                Err(error) => error,
            };

            reflector.retry(&error);
            let reason = error.reason();
            let problem = self.problem_of(&error);

            let is_stale = reason.is_own_fault() && was_ready;
            let is_routine = matches!(reason, RestartReason::Closed | RestartReason::Silent);
            if is_stale {
                if problem.is_forbidden {
                    // `fail` drops the objects.
                    reflector.list_again();
                }
                self.fail(problem);
            } else if !is_routine {
                self.cached.send_modify(|cached| cached.interrupt(problem));
                api_server.suspect();
                was_ready = reason.is_own_fault() && api_server.check().await == Health::Ready;
            }
        }
    }

    fn problem_of(&self, error: &ApiServerError) -> FollowProblem {
        let is_forbidden = matches!(error, ApiServerError::Forbidden { .. });
        let reason = match error {
            ApiServerError::Forbidden { identity: Identity::Node(_), .. } => {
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
    async fn collection_once_used(&self, api_server: &HealthMonitor) -> Collection<Arc<ClusterObject>> {
        let mut cached = self.cached.subscribe();
        let _ = cached.wait_for(|cached| cached.state != ObjectsState::Unused).await;

        // Of the Nodes, only the own one is selected, by its name. All namespaces are watched.
        let (resource, identity, selected) = match self.kind {
            ObjectKind::Node => {
                let name = cached.borrow().node.clone();
                (Resource::Nodes, api_server.identity_on(&name.as_str().into()), Some(name))
            }
            ObjectKind::Namespace => (Resource::Namespaces, Identity::Own, None),
        };
        Collection {
            resource,
            identity,
            list_limit: ListLimit::default(),
            selected,
            // An unchanged object shares its memory with the cached one.
            decode: Box::new(move |_, text: &Bytes| decode(text, &cached.borrow().objects).map(Some)),
            compact: Box::new(std::convert::identity),
        }
    }

    /// Applies an event of the API server. `pods` decides which deleted namespaces are kept.
    pub(crate) fn apply(&self, event: Event<Arc<ClusterObject>>, pods: &Snapshot) {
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
                let missing = cached.objects.values().filter(|old| !objects.contains_key(&old.name));
                let missing = missing.cloned().collect();
                keep_deleted(cached, missing);
                cached.replace(objects, Revision(version.0));
                // Stale objects stay so until the watch is open, because that can be what is refused.
                if !matches!(cached.state, ObjectsState::Stale(_)) {
                    cached.state = ObjectsState::Current;
                }
            }
            Event::Watching => cached.state = ObjectsState::Current,
            Event::Changed(object) => cached.change(object, false),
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
                cached.replace(ObjectsByName::new(), Revision::default());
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
        self.text_bytes()
    }
}

/// Reads an object. Shares it if it is `known` and unchanged, so that a list needs little more memory.
pub(crate) fn decode(text: &[u8], known: &ObjectsByName) -> Result<Arc<ClusterObject>, MalformedResponse> {
    let new = ClusterObject::read(serde_json::from_slice(text)?)
        .ok_or_else(|| MalformedResponse::new("an invalid object"))?;
    match known.get(&new.name) {
        Some(same) if **same == new => Ok(same.clone()),
        _ => Ok(Arc::new(new)),
    }
}

/// Returns when the source reads a Node with another UID than `known`, and stores that UID. The first UID is
/// only stored, because it replaces none.
async fn until_node_is_replaced(facts: &mut watch::Receiver<ClusterFacts>, known: &mut Option<NodeUid>) {
    loop {
        let uid = ClusterFacts::other_node(facts, known.as_ref()).await;
        let previous = known.replace(uid);
        if previous.is_some() {
            return;
        }
    }
}
