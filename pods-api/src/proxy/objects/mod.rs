//! Copies of the own Node and of the namespaces.
//!
//! Each kind has one watch at the API server, which begins when an agent first asks for it. The copies keep the
//! resource versions of the API server. So each request that they cannot answer can go there, and a client can continue
//! at either server.

mod copies;
mod follow;
mod list;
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

use super::link::PATIENCE;
use crate::api::kubernetes::options::{StartAt, WatchParameters};
use crate::pod::{Namespace, NodeName, Revision, Selector};
use crate::state::saved_file::SavedFile;
pub(super) use copies::{CopyState, ObjectCopies};
use copies::{ObjectsByName, SavedObjects};
pub(super) use follow::apply_event;
pub(super) use object::ObjectKind;
use object::{ClusterObject, ObjectFormat};
use watch::ObjectWatch;

/// How long a request waits for the first list, if no objects are saved.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The copies of one kind.
pub(super) struct ObjectCache {
    kind: ObjectKind,
    /// [`ObjectCache::follow`] writes it. Requests and the report read it.
    copies: Sender<ObjectCopies>,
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
        Self { kind, copies: Sender::default(), file: SavedFile::new(state_directory, kind.resource()) }
    }

    pub(super) fn restore(&self) {
        self.copies.send_replace(ObjectCopies::restore(self.file.load::<SavedObjects>()));
    }

    /// Starts to follow the API server if this is the first request, and waits a while for the first list.
    pub(super) async fn start(&self, node: &NodeName) -> CopyState {
        self.copies.send_if_modified(|copies| copies.start(node));
        let state = || self.copies.borrow().state.clone();
        if let CopyState::Starting(since) = state() {
            let end = since + if self.copies.borrow().exist() { PATIENCE } else { START_TIMEOUT };
            let _ = timeout_at(end, self.until(|| !matches!(state(), CopyState::Starting(_)))).await;
        }
        state()
    }

    /// Checks a condition now and after each change of the copies. Returns when it holds.
    pub(super) async fn until(&self, holds: impl Fn() -> bool) {
        let mut changes = self.copies.subscribe();
        while !holds() && changes.changed().await.is_ok() {}
    }

    /// The copies have all changes up to this version.
    pub(super) fn version(&self) -> Revision {
        self.copies.borrow().version
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.copies.borrow().objects.contains_key(name)
    }

    /// Whether the request is a watch that needs changes which the copies do not have. It would expire here.
    pub(super) fn lacks_history_for(&self, request: &ObjectRequest) -> bool {
        let ObjectQuery::Watch(WatchParameters { start: StartAt::After(version), .. }) = request.query else {
            return false;
        };
        let copies = self.copies.borrow();
        copies.changes_after(request.start_in(&copies, version)).is_err()
    }

    /// Returns the body of the answer, however old the copies are. `None` if only the API server can answer.
    pub(super) fn answer(&self, request: ObjectRequest) -> Option<Body> {
        let copies = Some(self.copies.borrow()).filter(|copies| copies.exist())?;
        let (version, objects) = (copies.version, request.objects_in(&copies));
        let is_new_enough = version >= request.not_older_than;
        let format = request.format();
        match request.query {
            ObjectQuery::Watch(parameters) => {
                let watch = ObjectWatch::new(request, parameters, &copies, self.copies.subscribe())?;
                let events = stream::unfold(watch, async |mut watch| {
                    let event = watch.next().await?;
                    Some((Ok::<_, Infallible>(event), watch))
                });
                Some(Body::from_stream(events))
            }
            // An object that is missing here can be new.
            ObjectQuery::Get => {
                let object = objects.get(request.name.as_deref()?).filter(|_| is_new_enough)?;
                Some(format!("{}\n", format.object(object)).into())
            }
            ObjectQuery::List if is_new_enough => {
                let selected = objects.into_iter().filter(move |(_, object)| request.selects(object));
                let items = selected.enumerate().map(move |(index, (_, object))| {
                    format!("{}{}", if index == 0 { "" } else { "," }, format.item(&object))
                });
                let parts = [format.list_start(version)].into_iter().chain(items).chain(["]}\n".to_owned()]);
                Some(Body::from_stream(stream::iter(
                    parts.map(|part| Ok::<_, Infallible>(Bytes::from(part))),
                )))
            }
            ObjectQuery::List => None,
        }
    }

    /// Why the copies are not current.
    pub(super) fn problem(&self) -> Option<String> {
        let resource = self.kind.resource();
        match &self.copies.borrow().state {
            CopyState::Behind(reason) => Some(format!("the copies of {resource} may be outdated: {reason}")),
            CopyState::Failed(reason) => Some(format!("requests for {resource} are forwarded: {reason}")),
            _ => None,
        }
    }

    pub(super) async fn keep_saved(&self, stopped: impl Future<Output = ()>) {
        let stopped = async {
            stopped.await;
            // Bookmarks start no save, but clients resume from them.
            if self.copies.borrow().state == CopyState::Current {
                self.file.mark_changed();
            }
        };
        self.file.keep_saved(|| self.copies.borrow().to_saved(), stopped).await;
    }
}

impl ObjectRequest {
    fn selects(&self, object: &ClusterObject) -> bool {
        self.name.as_deref().is_none_or(|name| *name == *object.name) && object.has_labels(&self.labels)
    }

    /// Where in the history a watch from this version begins.
    fn start_in(&self, copies: &ObjectCopies, version: Revision) -> Revision {
        // After a get, a client watches from the version of its object, which can be older than the history.
        let object = self.name.as_deref().and_then(|name| copies.objects.get(name));
        let is_unchanged = object.is_some_and(|object| object.version <= version.0);
        if is_unchanged { version.max(copies.version) } else { version }
    }

    /// The objects of the copies, and the required namespaces that these lack.
    fn objects_in(&self, copies: &ObjectCopies) -> ObjectsByName {
        let missing = self.required.iter().filter(|name| !copies.objects.contains_key(name.as_str()));
        let bare = missing.filter_map(|name| ClusterObject::bare_namespace(name.as_str(), copies.version));
        let mut objects = copies.objects.clone();
        objects.extend(bare.map(|object| (object.name.clone(), object)));
        objects
    }

    fn format(&self) -> ObjectFormat {
        ObjectFormat { kind: self.kind, is_only_metadata: self.is_only_metadata }
    }
}
