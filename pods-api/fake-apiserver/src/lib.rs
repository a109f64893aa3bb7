//! An API server for tests. It serves pods, nodes and namespaces as a real one does, in protobuf and JSON,
//! and has the faults that a test asks for.
//!
//! It must not know the server that it tests.
//!
//! One handler, [`FakeApiServer::answer`], has two transports. [`FakeApiServer::connect`] speaks HTTP in
//! memory, so that a test can pause the clock. [`FakeApiServer::listen`] speaks TLS on loopback, for the
//! program `pods-api`.

#![allow(clippy::unwrap_used, reason = "a failure fails the test")]

mod answer;
mod cluster;
mod encoding;
mod reads;
mod transport;

use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::Value;
use tokio::sync::{Notify, watch};

pub use cluster::{Cluster, Disruption, Object, Overload, Received, Refusal};
pub use transport::TlsListener;

/// The node that the cluster has at first.
pub const NODE: &str = "node-1";

/// A header of each response, with the target of its request. It shows that pods-api has forwarded the
/// request.
pub const TARGET_HEADER: &str = "fake-target";

/// The API servers of one cluster, behind a load balancer.
#[derive(Clone)]
pub struct FakeApiServer(Arc<Shared>);

struct Shared {
    cluster: Mutex<Cluster>,
    /// Wakes the requests that wait for a change of the cluster.
    changes: watch::Sender<()>,
    /// Each open connection has a receiver.
    is_unreachable: watch::Sender<bool>,
    /// Notifies the open connections that they have lost their backend.
    silence: Notify,
    encode_pod: fn(&Value) -> Vec<u8>,
}

impl FakeApiServer {
    /// Creates a cluster with the node [`NODE`] and the namespace `shop`. `encode_pod` turns a pod into
    /// protobuf.
    pub fn new(encode_pod: fn(&Value) -> Vec<u8>) -> Self {
        let mut cluster = Cluster { version: 100, ..Cluster::default() };
        cluster.set_node(NODE, &["10.0.0.7"]);
        cluster.add_namespace("shop");
        Self(Arc::new(Shared {
            cluster: Mutex::new(cluster),
            changes: watch::Sender::default(),
            is_unreachable: watch::Sender::default(),
            silence: Notify::new(),
            encode_pod,
        }))
    }

    /// Locks the cluster. Open requests see the changes when the guard is dropped.
    pub fn cluster(&self) -> MutexGuard<'_, Cluster> {
        let cluster = self.lock();
        self.0.changes.send_replace(());
        cluster
    }

    /// Makes several changes at once.
    pub fn change<T>(&self, change: impl FnOnce(&mut Cluster) -> T) -> T {
        change(&mut self.cluster())
    }

    /// The number of requests whose target contains this text.
    pub fn count(&self, text: &str) -> usize {
        self.lock().requests.iter().filter(|request| request.target.contains(text)).count()
    }

    /// While this is set, connections are closed and refused.
    pub fn set_unreachable(&self, is_unreachable: bool) {
        self.0.is_unreachable.send_replace(is_unreachable);
        self.0.changes.send_replace(());
    }

    /// Whether connections are refused.
    pub fn is_unreachable(&self) -> bool {
        *self.0.is_unreachable.borrow()
    }

    /// Leaves the connections open and silent, as a load balancer that has lost their backend. New ones work.
    pub fn silence_connections(&self) {
        self.0.silence.notify_waiters();
    }

    /// The number of open connections.
    pub fn open_connections(&self) -> usize {
        self.0.is_unreachable.receiver_count()
    }

    fn lock(&self) -> MutexGuard<'_, Cluster> {
        self.0.cluster.lock().unwrap()
    }

    /// Returns when a condition holds.
    async fn until(&self, holds: impl Fn(&Cluster) -> bool) {
        let mut changes = self.0.changes.subscribe();
        while !holds(&self.lock()) {
            changes.changed().await.unwrap();
        }
    }
}
