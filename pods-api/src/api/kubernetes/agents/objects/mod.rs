//! Copies of the own Node and of the namespaces.
//!
//! Each kind has one watch at the API server, which begins when an agent first asks for it. The copies keep the
//! resource versions of the API server. So each request that they cannot answer can go there, and a client can continue
//! at either server.

mod copies;
mod follow;
mod object;
#[cfg(test)]
mod tests;
mod watch;

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::watch::Sender;
use tokio::time::timeout;

use super::saved_file::SavedFile;
use crate::api::kubernetes::options::WatchParameters;
use crate::pod::{NodeName, Revision, Selector};
pub(super) use copies::ObjectCopies;
use copies::{CopyState, SavedObjects};
pub(super) use follow::apply_event;
pub(super) use object::ObjectKind;
use object::{ClusterObject, ObjectFormat};
use watch::ObjectWatch;

/// How long a request waits for the first list.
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
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectQuery {
    Get,
    List,
    Watch(WatchParameters),
}

impl ObjectCache {
    pub(super) fn load(kind: ObjectKind, state_directory: &Path) -> Self {
        let file = SavedFile::new(state_directory, kind.resource());
        Self { kind, copies: Sender::new(ObjectCopies::restore(file.load::<SavedObjects>())), file }
    }

    /// Returns the body of the answer. `None` if the API server must answer.
    pub(super) async fn answer(&self, request: ObjectRequest, node: &NodeName) -> Option<Body> {
        self.copies.send_if_modified(|copies| copies.start(node));
        let mut changes = self.copies.subscribe();
        let started = changes.wait_for(|copies| copies.state != CopyState::Starting);
        let copies = timeout(START_TIMEOUT, started).await.ok()?.ok()?;
        if !copies.can_answer() {
            return None;
        }
        let (version, objects) = (copies.version, copies.objects.clone());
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
                let object = objects.get(request.name.as_ref()?).filter(|_| is_new_enough)?;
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

    /// Why requests for this kind go to the API server.
    pub(super) fn problem(&self) -> Option<String> {
        let CopyState::Failed(reason) = &self.copies.borrow().state else { return None };
        Some(format!("requests for {} are forwarded, and fail in an outage: {reason}", self.kind.resource()))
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
        self.name.as_ref().is_none_or(|name| *name == object.name)
            && self.labels.matches(&"".into(), |key| object.labels.get(key).map(String::as_str))
    }

    fn format(&self) -> ObjectFormat {
        ObjectFormat { kind: self.kind, is_only_metadata: self.is_only_metadata }
    }
}
