//! Answers requests for the own Node and for namespaces from their cache, [`pods_api_core::objects`].
//!
//! The cached objects keep the resource versions of the API server. So the proxy can forward each request of
//! a moved agent that they cannot answer, and the agent can continue at either server. A caller with an access
//! rule gets an error instead, see [`by_rule`].

mod by_rule;
mod fields;
mod format;
mod list;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use futures_util::stream;
use serde_json::json;

pub(crate) use self::by_rule::RuledObjectRequest;
use self::fields::ObjectFields;
use self::format::ObjectFormat;
use self::list::ObjectList;
use pods_api_core::objects::{
    CachedObjects, ClusterObject, ListedObject, ObjectCache, ObjectKind, ObjectsByName,
};
use pods_api_core::pod::{Namespace, Revision, Selector};
use pods_api_core::service::VisibleObjects;

use self::watch::ObjectWatch;
use super::options::{StartAt, WatchParameters};
use super::unsent::{ListClient, Unsent};

/// What a client asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRequest {
    pub kind: ObjectKind,
    pub query: ObjectQuery,
    pub name: Option<String>,
    /// Only its labels count.
    pub labels: Selector,
    pub fields: ObjectFields,
    /// The resource version of the request. 0 if it has none.
    pub not_older_than: Revision,
    pub is_only_metadata: bool,
    /// Namespaces that the answer must have, because pods are in them.
    pub required: BTreeSet<Namespace>,
    pub visible: VisibleObjects,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectQuery {
    Get,
    List,
    Watch(WatchParameters),
}

/// An answer that has not been sent yet.
enum ObjectAnswer {
    Object(String),
    List(ObjectList),
    Watch(Box<ObjectWatch>),
}

/// What the cache lacks for an answer.
#[derive(Debug, Clone, Copy)]
enum NotCached {
    /// The objects were never listed.
    List,
    /// The request demands a newer resource version than the objects have.
    Version,
    /// The object of a get is missing. It can be new.
    Object,
}

impl ObjectRequest {
    /// Asks for all whole objects, at any resource version.
    pub fn new(kind: ObjectKind, query: ObjectQuery) -> Self {
        Self {
            kind,
            query,
            name: None,
            labels: Selector::default(),
            fields: ObjectFields::default(),
            not_older_than: Revision::default(),
            is_only_metadata: false,
            required: BTreeSet::new(),
            visible: VisibleObjects::default(),
        }
    }

    /// Whether the request is a watch that needs changes which the cached objects do not have. It would
    /// expire here.
    pub fn lacks_history_in(&self, cache: &ObjectCache) -> bool {
        let ObjectQuery::Watch(WatchParameters { start: StartAt::After(version), .. }) = self.query else {
            return false;
        };
        let cached = cache.borrow();
        cached.changes_after(self.start_in(&cached, version)).is_err()
    }

    /// Returns the body of the answer from the cached Node or namespaces, even if they are outdated. `None` if
    /// only the API server can answer.
    pub fn answer(self, cache: &ObjectCache, client: ListClient) -> Option<Body> {
        self.read(cache, client).ok().map(ObjectAnswer::into_body)
    }

    /// Takes what the answer needs from the cache. The objects are formatted only when they are sent.
    fn read(self, cache: &ObjectCache, client: ListClient) -> Result<ObjectAnswer, NotCached> {
        let cached = cache.borrow();
        if !cached.exist() {
            return Err(NotCached::List);
        }

        let is_too_old = cached.version < self.not_older_than;
        match self.query {
            ObjectQuery::Watch(parameters) => {
                let watch = ObjectWatch::new(self, parameters, cached, cache, client);
                watch.map(|watch| ObjectAnswer::Watch(Box::new(watch))).ok_or(NotCached::Version)
            }
            ObjectQuery::Get | ObjectQuery::List if is_too_old => Err(NotCached::Version),
            ObjectQuery::Get => {
                let objects = self.objects_in(&cached);
                let object = self.named_in(&objects).ok_or(NotCached::Object)?;
                let mut text = String::new();
                self.format().put_object(object, &mut text);
                Ok(ObjectAnswer::Object(text + "\n"))
            }
            ObjectQuery::List => {
                let (objects, version) = (self.objects_in(&cached), cached.version);
                drop(cached);
                let unsent = self.selected_in(&objects, cache, client);
                Ok(ObjectAnswer::List(ObjectList::new(unsent, self.format(), version)))
            }
        }
    }

    fn selects(&self, object: &ClusterObject) -> bool {
        self.name.as_deref().is_none_or(|name| *name == *object.name)
            && self.visible.shows(&object.name)
            && object.has_labels(&self.labels)
            && self.fields.matches(object)
    }

    /// The name in the request, if the caller may see that object.
    fn visible_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| self.visible.shows(name))
    }

    /// The object that the request names, if the caller may see it.
    fn named_in<'a>(&self, objects: &'a ObjectsByName) -> Option<&'a Arc<ClusterObject>> {
        objects.get(self.visible_name()?)
    }

    /// Where in the history a watch from this version begins.
    fn start_in(&self, cached: &CachedObjects, version: Revision) -> Revision {
        self.visible_name().map_or(version, |name| cached.unchanged_until(name, version))
    }

    /// The objects of a list, or the initial ones of a watch. This can take milliseconds, so the caller must
    /// not borrow the cache meanwhile.
    fn selected_in(
        &self,
        objects: &ObjectsByName,
        cache: &ObjectCache,
        client: ListClient,
    ) -> Unsent<ListedObject> {
        let select = |object| self.selects(Arc::as_ref(object)).then(|| cache.keep_for_list(object));
        match self.name {
            Some(_) => Unsent::new(self.named_in(objects).and_then(select).into_iter(), client),
            None => Unsent::new(objects.values().filter_map(select), client),
        }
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

impl ObjectAnswer {
    fn into_body(self) -> Body {
        match self {
            Self::Object(text) => text.into(),
            Self::List(list) => Body::from_stream(stream::iter(list)),
            Self::Watch(watch) => Body::from_stream(stream::unfold(watch, async |mut watch| {
                let event = watch.next().await?;
                Some((Ok::<_, Infallible>(event), watch))
            })),
        }
    }
}

/// A namespace of which only the name is known.
fn bare_namespace(name: &str, version: Revision) -> Option<Arc<ClusterObject>> {
    let labels = json!({"kubernetes.io/metadata.name": name});
    let metadata = json!({"name": name, "resourceVersion": version.to_string(), "labels": labels});
    let object = json!({"metadata": metadata, "spec": {}, "status": {"phase": "Active"}});
    ClusterObject::read(serde_json::from_value(object).ok()?).map(Arc::new)
}
