//! Follows the stream of namespaces and the Node with one call after the other.

use std::collections::HashMap;
use std::convert::Infallible;

use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_proto::podsapi::v1::metadata_client::MetadataClient;
use pods_api_proto::podsapi::v1::metadata_event::Type;
use pods_api_proto::podsapi::v1::{MetadataEvent, ObjectKind, WatchMetadataRequest};
use tonic::Status;

use crate::connector::{Connector, Purpose};
use crate::watch::configure;
use crate::writer::SharedState;
use crate::{Error, ObjectMetadata, Options, stream_call};

/// The objects of each kind by their names, until the first status of that kind.
type InitialObjects = HashMap<ObjectKind, HashMap<String, ObjectMetadata>>;

/// Never returns.
pub(crate) async fn follow(state: &SharedState, options: &Options) {
    let connector = Connector::new(options, Purpose::Watch);
    let failed = |error: Error| {
        let last = state.read().store.metadata.problem();
        state.write().store.metadata.fail(&error);
        // The first failure can be an orderly upgrade of the server.
        if last.is_some_and(|last| last.to_string() != error.to_string()) {
            warn(&error);
        }
    };
    stream_call::repeat(|| call(state, options, &connector), Error::NoMetadata, failed).await;
}

/// Follows one call on a new connection to its end.
async fn call(state: &SharedState, options: &Options, connector: &Connector) -> Result<Infallible, Error> {
    let wanted = [(ObjectKind::Namespace, options.has_namespaces), (ObjectKind::Node, options.has_node)];
    let kinds = wanted.into_iter().filter(|(_, is_wanted)| *is_wanted).map(|(kind, _)| kind.into()).collect();
    let request = options.add_selectors(stream_call::request(WatchMetadataRequest { kinds }))?;
    let mut client = MetadataClient::new(connector.connect(configure).await?.0);
    let mut events = client.watch(request).await.map_err(Error::Call)?.into_inner();

    let mut initial = InitialObjects::from(wanted.map(|(kind, _)| (kind, HashMap::new())));
    while let Some(event) = events.message().await.map_err(Error::Call)? {
        apply(state, event, &mut initial);
    }
    Err(Error::Call(Status::unavailable("the server has ended the watch")))
}

fn apply(state: &SharedState, event: MetadataEvent, initial: &mut InitialObjects) {
    let (event_type, kind) = (event.r#type(), event.kind());
    let object = event.object.unwrap_or_default();
    match (event_type, initial.get_mut(&kind)) {
        (Type::Synced, _) => {
            state.read().store.metadata.first_answer.send_replace(None);
        }
        (Type::Unspecified, _) => {}
        _ if kind == ObjectKind::Unspecified => {}
        (Type::Updated, Some(listed)) => {
            listed.insert(object.name.clone(), object);
        }
        (Type::Removed, Some(listed)) => {
            listed.remove(&object.name);
        }
        (Type::Updated, None) => state.write().store.metadata.put(kind, object),
        (Type::Removed, None) => state.write().store.metadata.remove(kind, &object.name),
        (Type::Status, _) => {
            let status = event.status.unwrap_or_default();
            let is_current = status.state() == State::Current;
            let problem = (!is_current).then(|| Error::MetadataStale(status.reason.into()));
            if let Some(problem) = &problem {
                warn(problem);
            }

            let metadata = &mut state.write().store.metadata;
            if let Some(listed) = initial.remove(&kind) {
                metadata.replace(kind, listed);
            }
            if kind == ObjectKind::Namespace {
                metadata.set_cluster_uid(&status.cluster_uid);
            }
            metadata.set_problem(kind, problem);
        }
    }
}

fn warn(error: &Error) {
    tracing::warn!(%error, "the namespaces or the Node in the cache are stale");
}
