//! Follows the namespaces and the Node over gRPC, and compares them with those of the API server.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, bail, ensure};
use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_proto::podsapi::v1::metadata_event::Type;
use pods_api_proto::podsapi::v1::{KindStatus, MetadataEvent, ObjectKind, ObjectMetadata};
use serde_json::Value;
use tokio::time::sleep;

use super::{RETRY, SharedRecord, lock};
use crate::load::watch_metadata;

/// What the API server has.
pub(in crate::soak) struct ExpectedMetadata {
    /// The namespace of all pods, and the Node.
    objects: BTreeMap<String, ObjectMetadata>,
    cluster_uid: String,
}

pub(super) struct MetadataClient {
    name: String,
    is_slow: bool,
    shared: Arc<SharedRecord>,
    /// The client's task writes it, and the main thread reads it.
    view: Mutex<MetadataView>,
}

/// What the current watch has sent.
#[derive(Default)]
struct MetadataView {
    /// By name, which differs between the namespace and the Node.
    objects: BTreeMap<String, ObjectMetadata>,
    statuses: BTreeMap<ObjectKind, KindStatus>,
    is_synced: bool,
    /// Why the watch before it has ended.
    last_error: String,
}

impl ExpectedMetadata {
    /// Takes the JSON of the Node, of the namespace with the pods, and of `kube-system`.
    pub(in crate::soak) fn new([node, namespace, system]: &[Value; 3]) -> Self {
        let objects = [node, namespace].map(metadata_of).map(|object| (object.name.clone(), object));
        Self { objects: objects.into(), cluster_uid: metadata_of(system).uid }
    }
}

impl MetadataClient {
    pub(super) fn new(name: String, is_slow: bool, shared: Arc<SharedRecord>) -> Self {
        Self { name, is_slow, shared, view: Mutex::default() }
    }

    pub(super) async fn run(&self, socket: PathBuf) {
        loop {
            let Err(error) = self.follow(&socket).await;
            *lock(&self.view) = MetadataView { last_error: format!("{error:#}"), ..MetadataView::default() };
            sleep(RETRY).await;
        }
    }

    /// Says why the client does not have what the API server has.
    pub(super) fn difference(&self, expected: &ExpectedMetadata) -> Option<String> {
        let error = lock(&self.view).check(expected).err()?;
        Some(format!("{} {error}", self.name))
    }

    async fn follow(&self, socket: &Path) -> anyhow::Result<Infallible> {
        let mut events = watch_metadata(socket).await?;
        loop {
            let event = events.message().await?.context("the watch has ended")?;
            let applied = lock(&self.view).apply(event);
            if let Err(finding) = applied {
                self.shared.report(&self.name, &finding.to_string());
            }
            self.shared.work(self.is_slow).await;
        }
    }
}

impl MetadataView {
    /// Fails for an event that the server must never send in a soak.
    fn apply(&mut self, event: MetadataEvent) -> anyhow::Result<()> {
        let kind = event.kind();
        match (event.r#type(), event.object, event.status) {
            (Type::Updated, Some(object), _) => {
                let old = self.objects.insert(object.name.clone(), object.clone());
                ensure!(old != Some(object), "got an event without a change: {old:?}");
            }
            (Type::Status, _, Some(status)) => {
                self.statuses.insert(kind, status);
            }
            (Type::Synced, ..) => self.is_synced = true,
            (Type::Removed, Some(object), _) => {
                self.objects.remove(&object.name);
                bail!("lost {}, which was never deleted", object.name);
            }
            other => bail!("got an invalid event: {other:?}"),
        }
        Ok(())
    }

    fn check(&self, expected: &ExpectedMetadata) -> anyhow::Result<()> {
        ensure!(self.is_synced, "has no watch: {}", self.last_error);
        for (kind, status) in &self.statuses {
            ensure!(status.state() == State::Current, "has no current {kind:?}: {}", status.reason);
        }
        ensure!(self.objects == expected.objects, "has {:?} instead of {:?}", self.objects, expected.objects);
        let cluster_uid = self.statuses.get(&ObjectKind::Namespace).map(|status| &status.cluster_uid);
        ensure!(cluster_uid == Some(&expected.cluster_uid), "has the cluster's UID {cluster_uid:?}");
        Ok(())
    }
}

fn metadata_of(object: &Value) -> ObjectMetadata {
    let metadata = &object["metadata"];
    let text = |member: &str| metadata[member].as_str().unwrap_or_default().to_owned();
    let map = |member: &str| serde_json::from_value(metadata[member].clone()).unwrap_or_default();
    ObjectMetadata {
        name: text("name"),
        uid: text("uid"),
        labels: map("labels"),
        annotations: map("annotations"),
    }
}
