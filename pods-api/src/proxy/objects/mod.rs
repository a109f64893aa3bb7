//! Answers requests for the own Node and for namespaces from their cache, [`crate::objects`].
//!
//! The cached objects keep the resource versions of the API server. So each request that they cannot answer
//! can go there, and a client can continue at either server.

mod format;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use serde_json::json;

use crate::api::kubernetes::options::{StartAt, WatchParameters};
use crate::objects::{
    CachedObjects, ClusterObject, FollowProblem, ObjectCache, ObjectKind, ObjectsByName, ObjectsState,
};
use crate::pod::{Namespace, Revision, Selector};
use format::ObjectFormat;
use watch::ObjectWatch;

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

impl ObjectRequest {
    /// Whether the request is a watch that needs changes which the cached objects do not have. It would
    /// expire here.
    pub(super) fn lacks_history_in(&self, cache: &ObjectCache) -> bool {
        let ObjectQuery::Watch(WatchParameters { start: StartAt::After(version), .. }) = self.query else {
            return false;
        };
        let cached = cache.borrow();
        cached.changes_after(self.start_in(&cached, version)).is_err()
    }

    /// Returns the body of the answer from the cached Node or namespaces, even if they are outdated.
    ///
    /// Returns `None` if only the API server can answer: the objects were never listed, the request demands a
    /// newer resource version than they have, or the object of a get is missing.
    pub(super) fn answer(self, cache: &ObjectCache) -> Option<Body> {
        let cached = cache.borrow();
        if !cached.exist() {
            return None;
        }

        let is_too_old = cached.version < self.not_older_than;
        match self.query {
            ObjectQuery::Watch(parameters) => {
                let watch = ObjectWatch::new(self, parameters, &cached, cache.subscribe())?;
                let events = stream::unfold(watch, async |mut watch| {
                    let event = watch.next().await?;
                    Some((Ok::<_, Infallible>(event), watch))
                });
                Some(Body::from_stream(events))
            }
            ObjectQuery::Get | ObjectQuery::List if is_too_old => None,
            ObjectQuery::Get => {
                let objects = self.objects_in(&cached);
                // An object that is missing here can be new, so the API server must answer.
                let object = objects.get(self.name.as_deref()?)?;
                Some(format!("{}\n", self.format().object(object)).into())
            }
            ObjectQuery::List => Some(self.into_list(&cached)),
        }
    }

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
        let bare = missing.filter_map(|name| bare_namespace(name.as_str(), cached.version));
        let mut objects = cached.objects.clone();
        objects.extend(bare.map(|object| (object.name.clone(), object)));
        objects
    }

    fn format(&self) -> ObjectFormat {
        ObjectFormat { kind: self.kind, is_only_metadata: self.is_only_metadata }
    }
}

/// Why the cached objects are not current.
pub(super) fn problem(cache: &ObjectCache) -> Option<String> {
    let resource = cache.kind.resource();
    match &cache.borrow().state {
        ObjectsState::Behind(reason) => Some(format!("the cached {resource} may be outdated: {reason}")),
        ObjectsState::Stale(FollowProblem { reason, .. }) => {
            Some(format!("requests for {resource} are forwarded: {reason}"))
        }
        _ => None,
    }
}

/// A namespace of which only the name is known.
fn bare_namespace(name: &str, version: Revision) -> Option<Arc<ClusterObject>> {
    let labels = json!({"kubernetes.io/metadata.name": name});
    let metadata = json!({"name": name, "resourceVersion": version.to_string(), "labels": labels});
    let object = json!({"metadata": metadata, "spec": {}, "status": {"phase": "Active"}});
    ClusterObject::read(serde_json::from_value(object).ok()?).map(Arc::new)
}
