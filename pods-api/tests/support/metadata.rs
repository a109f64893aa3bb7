//! A client of the stream of namespaces and the Node, which keeps what it has received.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_proto::podsapi::v1::metadata_client::MetadataClient;
use pods_api_proto::podsapi::v1::metadata_event::Type;
use pods_api_proto::podsapi::v1::{
    KindStatus, MetadataEvent, ObjectKind, ObjectMetadata, WatchMetadataRequest,
};
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};
use tonic::Streaming;

use super::harness::TIMEOUT;
use super::runtime::node::{connect, executor};

/// Opens a new watch whenever one ends, as an agent does.
pub(crate) struct MetadataFollower {
    socket: PathBuf,
    kinds: Vec<i32>,
    stream: Option<Streaming<MetadataEvent>>,
    pub(crate) seen: SeenMetadata,
    runtime: Runtime,
}

/// What the current watch has sent.
#[derive(Debug, Default)]
pub(crate) struct SeenMetadata {
    pub(crate) objects: BTreeMap<(ObjectKind, String), ObjectMetadata>,
    pub(crate) statuses: BTreeMap<ObjectKind, KindStatus>,
    pub(crate) is_synced: bool,
    /// Why the last watch has ended, for the message of a test that fails.
    _last_error: Option<String>,
}

impl MetadataFollower {
    pub(crate) fn new(socket: &Path, kinds: &[ObjectKind]) -> Self {
        let kinds = kinds.iter().map(|kind| i32::from(*kind)).collect();
        Self {
            socket: socket.to_owned(),
            kinds,
            stream: None,
            seen: SeenMetadata::default(),
            runtime: executor(),
        }
    }

    /// Reads events until a watch has synced, and the condition holds.
    #[track_caller]
    pub(crate) fn until(&mut self, what: &str, holds: impl Fn(&SeenMetadata) -> bool) -> &SeenMetadata {
        let Self { socket, kinds, stream, seen, runtime } = self;
        let read = async {
            while !(seen.is_synced && holds(seen)) {
                match next_event(socket, kinds, stream).await {
                    Ok(event) => seen.apply(event),
                    Err(error) => {
                        *stream = None;
                        *seen =
                            SeenMetadata { _last_error: Some(error.to_string()), ..SeenMetadata::default() };
                        sleep(std::time::Duration::from_millis(100)).await;
                    }
                }
            }
        };
        let is_reached = runtime.block_on(async { timeout(4 * TIMEOUT, read).await.is_ok() });
        assert!(is_reached, "waited in vain for {what}: {seen:#?}");
        seen
    }

    /// Reads events until each kind has this state.
    #[track_caller]
    pub(crate) fn until_state(&mut self, state: State) -> &SeenMetadata {
        self.until(state.as_str_name(), |seen| seen.statuses.values().all(|status| status.state() == state))
    }
}

impl SeenMetadata {
    pub(crate) fn get(&self, kind: ObjectKind, name: &str) -> Option<&ObjectMetadata> {
        self.objects.get(&(kind, name.to_owned()))
    }

    pub(crate) fn names(&self) -> Vec<&str> {
        self.objects.keys().map(|(_, name)| name.as_str()).collect()
    }

    fn apply(&mut self, event: MetadataEvent) {
        let kind = event.kind();
        match (event.r#type(), event.object, event.status) {
            (Type::Updated, Some(object), None) => {
                let old = self.objects.insert((kind, object.name.clone()), object.clone());
                assert_ne!(old, Some(object), "an event without a change");
            }
            (Type::Removed, Some(object), None) => {
                assert!(self.objects.remove(&(kind, object.name)).is_some());
            }
            (Type::Status, None, Some(status)) => {
                self.statuses.insert(kind, status);
            }
            (Type::Synced, None, None) if !self.is_synced => self.is_synced = true,
            other => panic!("{other:?}"),
        }
    }
}

async fn next_event(
    socket: &Path,
    kinds: &[i32],
    stream: &mut Option<Streaming<MetadataEvent>>,
) -> Result<MetadataEvent, Box<dyn std::error::Error>> {
    let stream = match stream {
        Some(stream) => stream,
        None => {
            let mut client = MetadataClient::new(connect(socket).await?);
            stream.insert(
                client
                    .watch(WatchMetadataRequest { kinds: kinds.into(), with_pods: false })
                    .await?
                    .into_inner(),
            )
        }
    };
    Ok(stream.message().await?.ok_or("the watch has ended without an error")?)
}
