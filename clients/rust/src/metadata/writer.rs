//! Follows the stream of namespaces and the Node with one call after the other.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_proto::podsapi::v1::metadata_client::MetadataClient;
use pods_api_proto::podsapi::v1::metadata_event::Type;
use pods_api_proto::podsapi::v1::{KindStatus, MetadataEvent, ObjectKind, WatchMetadataRequest};
use tonic::Status;

use super::KindState;
use crate::connector::{Connector, Purpose};
use crate::watch::configure;
use crate::writer::{CacheState, SharedState};
use crate::{Error, ObjectMetadata, Options, stream_call};

/// Applies the events of one call.
#[derive(Debug, Default)]
pub(crate) struct CallReader {
    /// The objects of each kind by their names, until the first status of that kind. `None` before the first
    /// event.
    initial: Option<HashMap<ObjectKind, HashMap<String, ObjectMetadata>>>,
}

/// Never returns.
pub(crate) async fn follow(state: &SharedState, options: &Options) {
    let connector = Connector::new(options, Purpose::Watch);
    let failed = |error: Error| {
        let last = state.read().store.metadata.problem();
        state.update_metadata(|cache| cache.store.metadata.fail(&error));
        if error.is_news_after(last.as_ref()) {
            warn(&error);
        }
    };
    stream_call::repeat(
        || call(state, options, &connector),
        Error::NoMetadata,
        failed,
        &state.retry_metadata,
    )
    .await;
}

/// Follows one call on a new connection to its end.
async fn call(state: &SharedState, options: &Options, connector: &Connector) -> Result<Infallible, Error> {
    let wanted = [(ObjectKind::Namespace, options.has_namespaces), (ObjectKind::Node, options.has_node)];
    let kinds = wanted.into_iter().filter(|(_, is_wanted)| *is_wanted).map(|(kind, _)| kind.into()).collect();
    let request = WatchMetadataRequest { kinds, with_pods: true };
    let request = options.add_selectors(stream_call::request(request))?;
    let mut client = MetadataClient::new(connector.connect(configure).await?.0);
    let mut events = client.watch(request).await.map_err(Error::Call)?.into_inner();

    let mut reader = CallReader::default();
    while let Some(event) = events.message().await.map_err(Error::Call)? {
        if let Some(problem) = event.status.as_ref().and_then(|status| state_of(status).problem()) {
            warn(&problem);
        }
        state.update_metadata(|cache| reader.apply(event, cache));
    }
    Err(Error::Call(Status::unavailable("the server has ended the watch")))
}

impl CallReader {
    pub(crate) fn apply(&mut self, event: MetadataEvent, cache: &mut CacheState) {
        let (metadata, pods) = cache.store.metadata_with_pods();
        let initial = self.initial.get_or_insert_with(|| {
            // This call tells again which pods the server has.
            metadata.of_pods.forget_all(pods);
            [ObjectKind::Namespace, ObjectKind::Node].map(|kind| (kind, HashMap::new())).into()
        });

        let (event_type, kind) = (event.r#type(), event.kind());
        match (event_type, event.object, initial.get_mut(&kind)) {
            (Type::Synced, ..) => {
                metadata.first_answer.send_replace(None);
            }
            _ if kind == ObjectKind::Unspecified => {}
            (Type::Updated, Some(object), Some(listed)) => {
                listed.insert(object.name.clone(), object);
            }
            (Type::Removed, Some(object), Some(listed)) => {
                listed.remove(&object.name);
            }
            (Type::Updated, Some(object), None) => metadata.put(kind, object),
            (Type::Removed, Some(object), None) => metadata.remove(kind, &object.name),
            (Type::PodNamespace, None, _) => cache.tell(&event.pod_uids, None),
            (Type::PodNamespace, Some(told), listed) => {
                // If this call has sent the namespace by its name, that has its state.
                let named = match listed {
                    Some(listed) => listed.get(&told.name).cloned().map(Arc::new),
                    None => metadata.at_server(&told.name).cloned(),
                };
                let namespace = named.filter(|named| named.uid == told.uid).unwrap_or_else(|| told.into());
                cache.tell(&event.pod_uids, Some(&namespace));
            }
            (Type::PodForgotten, ..) => {
                for pod in &event.pod_uids {
                    metadata.of_pods.forget(pod, pods);
                }
            }
            (Type::Status, ..) => {
                let status = event.status.unwrap_or_default();
                if let Some(listed) = initial.remove(&kind) {
                    metadata.replace(kind, listed);
                }
                if kind == ObjectKind::Namespace {
                    metadata.set_cluster_uid(&status.cluster_uid);
                }
                metadata.set_state(kind, state_of(&status));
            }
            (Type::Unspecified | Type::Updated | Type::Removed, ..) => {}
        }
    }
}

fn state_of(status: &KindStatus) -> KindState {
    let problem = || Error::MetadataStale(status.reason.as_str().into());
    match status.state() {
        State::Current => KindState::Current,
        State::Forbidden => KindState::Forbidden(problem()),
        _ => KindState::Stale(problem()),
    }
}

fn warn(error: &Error) {
    tracing::warn!(%error, "the namespaces or the Node in the cache are stale");
}
