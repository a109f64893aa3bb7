//! Simulated agents: the watches that three common agents open with the defaults of their charts.
//!
//! They begin to watch at the current resource version, and decode nothing. Each watch has a connection of
//! its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use memchr::memmem;
use serde_json::Value;
use tokio::task::JoinSet;

use super::control_plane::FleetNode;
use crate::load::{ClientKind, TlsEndpoint};

/// The text that a changed pod contains once, in JSON and in protobuf.
pub(super) const CHANGE_MARK: &str = "changed by the bench";
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);

/// The watches of all nodes.
#[derive(Default)]
pub(super) struct Agents {
    /// A task ends only with an error.
    watches: JoinSet<anyhow::Result<()>>,
    /// The events with a change. The tasks of the watches add to it.
    deliveries: Arc<AtomicU64>,
}

/// Counts a text in a stream that arrives in pieces.
pub(super) struct MarkCounter {
    mark: &'static str,
    /// The end of the stream so far. It is shorter than the mark.
    tail: Vec<u8>,
}

impl Agents {
    /// Adds Fluentd, which watches all pods and all namespaces.
    pub(super) async fn add_fluentd(&mut self, server: &TlsEndpoint, node: &FleetNode) -> anyhow::Result<()> {
        for resource in ["pods", "namespaces"] {
            self.watch(server, ClientKind::Json, &node.tokens.fluentd, resource, "").await?;
        }
        Ok(())
    }

    /// Adds Vector, which watches the pods of its node, its Node and all namespaces.
    pub(super) async fn add_vector(&mut self, server: &TlsEndpoint, node: &FleetNode) -> anyhow::Result<()> {
        let [pods, own_node] =
            ["spec.nodeName", "metadata.name"].map(|field| format!("{field}%3D{}", node.name));
        for (resource, selector) in [("pods", &*pods), ("nodes", &own_node), ("namespaces", "")] {
            self.watch(server, ClientKind::Json, &node.tokens.vector, resource, selector).await?;
        }
        Ok(())
    }

    /// Adds the OpenTelemetry collector, which watches the pods of its node and one namespace.
    pub(super) async fn add_collector(
        &mut self,
        server: &TlsEndpoint,
        node: &FleetNode,
    ) -> anyhow::Result<()> {
        let pods = format!("spec.nodeName%3D{}", node.name);
        for (resource, selector) in [("pods", &*pods), ("namespaces", "metadata.name%3Dkube-system")] {
            self.watch(server, ClientKind::Go, &node.tokens.collector, resource, selector).await?;
        }
        Ok(())
    }

    /// Waits until the watches together have received exactly this number of changes since the last call.
    pub(super) async fn receive(&mut self, expected: u64) -> anyhow::Result<()> {
        let start = Instant::now();
        while self.deliveries.load(Ordering::Relaxed) < expected && start.elapsed() < DELIVERY_TIMEOUT {
            tokio::time::sleep(POLL).await;
        }
        if let Some(ended) = self.watches.try_join_next() {
            ended??;
        }
        let received = self.deliveries.swap(0, Ordering::Relaxed);
        ensure!(received == expected, "the agents have received {received} changes instead of {expected}");
        Ok(())
    }

    /// The number of open watches.
    pub(super) fn len(&self) -> usize {
        self.watches.len()
    }

    /// Closes all watches.
    pub(super) async fn close(mut self) {
        self.watches.shutdown().await;
    }

    async fn watch(
        &mut self,
        server: &TlsEndpoint,
        kind: ClientKind,
        token: &str,
        resource: &str,
        selector: &str,
    ) -> anyhow::Result<()> {
        let path = format!("/api/v1/{resource}?fieldSelector={selector}");
        let list = server.connect(ClientKind::Json, token).await?.get(&format!("{path}&limit=1")).await?;
        let list: Value = serde_json::from_slice(&list)?;
        let version =
            list["metadata"]["resourceVersion"].as_str().context("a list has no resource version")?;
        let path = format!("{path}&watch=true&allowWatchBookmarks=true&resourceVersion={version}");
        let mut connection = server.connect(kind, token).await?;
        let events = connection.stream(&path).await?;
        let deliveries = self.deliveries.clone();
        self.watches.spawn(async move {
            let _connection = connection;
            count_changes(events, &deliveries).await.with_context(|| format!("watching {path}"))
        });
        Ok(())
    }
}

impl MarkCounter {
    pub(super) fn of(mark: &'static str) -> Self {
        Self { mark, tail: Vec::new() }
    }

    /// Returns the number of marks that end in this piece.
    pub(super) fn count(&mut self, piece: &[u8]) -> u64 {
        self.tail.extend_from_slice(piece);
        let marks = memmem::find_iter(&self.tail, self.mark).count();
        self.tail.drain(..self.tail.len().saturating_sub(self.mark.len() - 1));
        marks as u64
    }
}

async fn count_changes(mut events: Incoming, deliveries: &AtomicU64) -> anyhow::Result<()> {
    let mut counter = MarkCounter::of(CHANGE_MARK);
    while let Some(frame) = events.frame().await {
        if let Some(piece) = frame?.data_ref() {
            deliveries.fetch_add(counter.count(piece), Ordering::Relaxed);
        }
    }
    bail!("the server ended the watch")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mark_counts_once_wherever_the_stream_is_cut() {
        let stream = format!("{CHANGE_MARK}{CHANGE_MARK} changed by {CHANGE_MARK}");
        for piece_bytes in 1..=stream.len() {
            let mut counter = MarkCounter::of(CHANGE_MARK);
            let marks: u64 = stream.as_bytes().chunks(piece_bytes).map(|piece| counter.count(piece)).sum();
            assert_eq!(marks, 3, "pieces of {piece_bytes} bytes");
        }
    }
}
