//! The writing side of a cache of containers: follows the server with one call after the other.

use std::convert::Infallible;
use std::sync::{Arc, PoisonError, RwLock};

use pods_api_proto::podsapi::v1::WatchContainersRequest;
use pods_api_proto::podsapi::v1::container_event::Type;
use pods_api_proto::podsapi::v1::containers_client::ContainersClient;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::Status;

use super::store::{ContainerStore, StoredContainer};
use crate::connector::{Connector, Purpose};
use crate::watch::configure;
use crate::{Container, Error, Options, stream_call};

#[derive(Debug, Clone)]
pub(crate) struct StoreWriter {
    pub(super) store: Arc<RwLock<ContainerStore>>,
    pub(crate) problem: watch::Sender<Option<Error>>,
    pub(super) changed: watch::Sender<()>,
}

impl StoreWriter {
    pub(crate) fn put(&self, container: Container, is_removed: bool) {
        self.change(|store| {
            store.put(&StoredContainer { container: container.into(), is_removed }, Instant::now());
        });
    }

    pub(crate) fn remove(&self, id: &str) {
        self.change(|store| store.remove(id, Instant::now()));
    }

    /// Changes the store, and wakes the readers of changes.
    pub(super) fn change(&self, change: impl FnOnce(&mut ContainerStore)) {
        change(&mut self.store.write().unwrap_or_else(PoisonError::into_inner));
        self.problem.send_if_modified(|problem| !problem.as_ref().is_some_and(Error::is_refusal));
        self.changed.send_replace(());
    }

    pub(super) async fn follow(&self, options: &Options) {
        let connector = Connector::new(options, Purpose::Calls);
        let failed = |error: Error| {
            let last = self.problem.send_replace(Some(error.clone()));
            if error.is_news_after(last.as_ref()) {
                tracing::warn!(%error, "the cache of containers is stale");
            }
        };
        stream_call::repeat(|| self.call(&connector), Error::NoContainers, failed, &Notify::new()).await;
    }

    /// Follows one call on a new connection to its end.
    async fn call(&self, connector: &Connector) -> Result<Infallible, Error> {
        let mut client = ContainersClient::new(connector.connect(configure).await?.0);
        let request = stream_call::request(WatchContainersRequest::default());
        let mut events = client.watch(request).await.map_err(Error::Call)?.into_inner();
        let mut initial = Some(Vec::new());
        while let Some(event) = events.message().await.map_err(Error::Call)? {
            let is_removed = event.r#type() == Type::Removed;
            match (event.r#type(), event.container, &mut initial) {
                (Type::Synced, _, Some(_)) => {
                    self.change(|store| store.replace(initial.take().unwrap_or_default(), Instant::now()));
                    self.problem.send_replace(None);
                }
                (Type::Updated | Type::Removed, Some(container), Some(initial)) => {
                    initial.push(StoredContainer { container: container.into(), is_removed });
                }
                (Type::Updated | Type::Removed, Some(container), None) => self.put(container, is_removed),
                _ => {}
            }
        }
        Err(Error::Call(Status::unavailable("the server has ended the watch")))
    }
}
