//! Caches the own Node and the namespaces.
//!
//! Each kind has one watch at the API server, which begins when an agent first asks for it. The cached
//! objects keep the resource versions of the API server. So each request that they cannot answer can go
//! there, and a client can continue at either server.

mod cached;
mod follow;
mod object;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::watch::Sender;
use tokio::time::timeout_at;

use crate::api::kubernetes::options::{StartAt, WatchParameters};
use crate::apiserver::SLOW_RESPONSE;
use crate::pod::{Namespace, NodeName, Revision, Selector};
use crate::state::saved_file::SavedFile;
pub(super) use cached::ObjectsState;
use cached::{CachedObjects, ObjectsByName, SavedObjects};
pub(super) use follow::decode;
pub(super) use object::ObjectKind;
use object::{ClusterObject, ObjectFormat};
use watch::ObjectWatch;

/// How long a request waits for the first list, if no objects are saved.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The cached objects of one kind.
pub(super) struct ObjectCache {
    kind: ObjectKind,
    /// [`ObjectCache::follow`] writes it. Requests and the report read it.
    cached: Sender<CachedObjects>,
    file: SavedFile,
}

/// What a client asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ObjectRequest {
    pub(super) kind: ObjectKind,
    pub(super) query: ObjectQuery,
    pub(super) name: Option<String>,
    /// Only its labels count.
    pub(super) labels: Selector,
    /// The resource version of the request. 0 if it has none.
    pub(super) not_older_than: Revision,
    pub(super) is_only_metadata: bool,
    /// Namespaces that the answer must have, because pods are in them.
    pub(super) required: BTreeSet<Namespace>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectQuery {
    Get,
    List,
    Watch(WatchParameters),
}

impl ObjectCache {
    pub(super) fn new(kind: ObjectKind, state_directory: &Path) -> Self {
        Self { kind, cached: Sender::default(), file: SavedFile::new(state_directory, kind.resource()) }
    }

    pub(super) fn restore(&self) {
        self.cached.send_replace(CachedObjects::restore(self.file.load::<SavedObjects>()));
    }

    /// Starts to follow the API server if this is the first request, and waits a while for the first list.
    pub(super) async fn start(&self, node: &NodeName) -> ObjectsState {
        self.cached.send_if_modified(|cached| cached.start(node));
        let state = || self.cached.borrow().state.clone();
        if let ObjectsState::Starting(since) = state() {
            let max_wait = if self.cached.borrow().exist() { SLOW_RESPONSE } else { START_TIMEOUT };
            let has_started = || !matches!(state(), ObjectsState::Starting(_));
            let _ = timeout_at(since + max_wait, self.until(has_started)).await;
        }
        state()
    }

    /// Checks a condition now and after each change of the cached objects. Returns when it holds.
    pub(super) async fn until(&self, holds: impl Fn() -> bool) {
        let mut changes = self.cached.subscribe();
        while !holds() && changes.changed().await.is_ok() {}
    }

    /// The cached objects have all changes up to this version.
    pub(super) fn version(&self) -> Revision {
        self.cached.borrow().version
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.cached.borrow().objects.contains_key(name)
    }

    /// Whether the request is a watch that needs changes which the cached objects do not have. It would
    /// expire here.
    pub(super) fn lacks_history_for(&self, request: &ObjectRequest) -> bool {
        let ObjectQuery::Watch(WatchParameters { start: StartAt::After(version), .. }) = request.query else {
            return false;
        };
        let cached = self.cached.borrow();
        cached.changes_after(request.start_in(&cached, version)).is_err()
    }

    /// Returns the body of the answer from the cached Node or namespaces, even if they are outdated.
    ///
    /// Returns `None` if only the API server can answer: the objects were never listed, the request demands a
    /// newer resource version than they have, or the object of a get is missing.
    pub(super) fn answer(&self, request: ObjectRequest) -> Option<Body> {
        let cached = self.cached.borrow();
        if !cached.exist() {
            return None;
        }

        let is_too_old = cached.version < request.not_older_than;
        match request.query {
            ObjectQuery::Watch(parameters) => {
                let watch = ObjectWatch::new(request, parameters, &cached, self.cached.subscribe())?;
                let events = stream::unfold(watch, async |mut watch| {
                    let event = watch.next().await?;
                    Some((Ok::<_, Infallible>(event), watch))
                });
                Some(Body::from_stream(events))
            }
            ObjectQuery::Get | ObjectQuery::List if is_too_old => None,
            ObjectQuery::Get => {
                let objects = request.objects_in(&cached);
                // An object that is missing here can be new, so the API server must answer.
                let object = objects.get(request.name.as_deref()?)?;
                Some(format!("{}\n", request.format().object(object)).into())
            }
            ObjectQuery::List => Some(request.into_list(&cached)),
        }
    }

    /// Why the cached objects are not current.
    pub(super) fn problem(&self) -> Option<String> {
        let resource = self.kind.resource();
        match &self.cached.borrow().state {
            ObjectsState::Behind(reason) => Some(format!("the cached {resource} may be outdated: {reason}")),
            ObjectsState::Stale(reason) => Some(format!("requests for {resource} are forwarded: {reason}")),
            _ => None,
        }
    }

    pub(super) async fn keep_saved(&self, stopped: impl Future<Output = ()>) {
        let stopped = async {
            stopped.await;
            // Bookmarks start no save, but clients resume from them.
            if self.cached.borrow().state == ObjectsState::Current {
                self.file.mark_changed();
            }
        };
        self.file.keep_saved(|| self.cached.borrow().to_saved(), stopped).await;
    }
}

impl ObjectRequest {
    fn selects(&self, object: &ClusterObject) -> bool {
        self.name.as_deref().is_none_or(|name| *name == *object.name) && object.has_labels(&self.labels)
    }

    /// Where in the history a watch from this version begins.
    fn start_in(&self, cached: &CachedObjects, version: Revision) -> Revision {
        // After a get, a client watches from the version of its object, which can be older than the history.
        let object = self.name.as_deref().and_then(|name| cached.objects.get(name));
        let is_unchanged = object.is_some_and(|object| object.version <= version.0);
        if is_unchanged { version.max(cached.version) } else { version }
    }

    /// Returns the body of a list. Each item is formatted only when it is sent.
    fn into_list(self, cached: &CachedObjects) -> Body {
        let format = self.format();
        let objects = self.objects_in(cached).into_iter().map(|(_, object)| object);
        let selected = objects.filter(move |object| self.selects(object));
        let items = selected.enumerate().map(move |(index, object)| {
            let separator = if index == 0 { "" } else { "," };
            format!("{separator}{}", format.item(&object))
        });
        let parts = [format.list_start(cached.version)].into_iter().chain(items).chain(["]}\n".to_owned()]);
        Body::from_stream(stream::iter(parts.map(|part| Ok::<_, Infallible>(Bytes::from(part)))))
    }

    /// The cached objects, and a bare namespace for each required one that they lack.
    fn objects_in(&self, cached: &CachedObjects) -> ObjectsByName {
        let missing = self.required.iter().filter(|name| !cached.objects.contains_key(name.as_str()));
        let bare = missing.filter_map(|name| ClusterObject::bare_namespace(name.as_str(), cached.version));
        let mut objects = cached.objects.clone();
        objects.extend(bare.map(|object| (object.name.clone(), object)));
        objects
    }

    fn format(&self) -> ObjectFormat {
        ObjectFormat { kind: self.kind, is_only_metadata: self.is_only_metadata }
    }
}
