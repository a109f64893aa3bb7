//! Polls the Node's condition `Ready` while the store asks for it.
//! [`pod::outage`](pods_api_core::pod::outage) says why.

use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use crossbeam::channel::Sender;
use pods_api_core::apiserver::{ApiUser, Requests};
use pods_api_core::pod::NodeName;
use pods_api_core::pod::outage::{NodeReadiness, OutageReport};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::node;

/// The pause between two requests. The kubelet renews its Lease about as often. It is random, because the
/// node controller can mark the pods of many nodes at the same moment.
const INTERVAL_MILLIS: Range<u64> = 7_000..13_000;
/// After this time, the store goes by the marks of the pods instead of an outdated answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The two ends of the store: its reports say whether it needs the condition, and it receives each reading.
#[derive(Debug, Clone)]
pub struct NodeReadinessLink {
    pub reports: watch::Receiver<OutageReport>,
    /// Sending waits while this is full.
    pub readings: Sender<NodeReadiness>,
}

impl NodeReadinessLink {
    pub(super) fn send(&self, readiness: NodeReadiness) {
        // The store may have stopped.
        let _ = self.readings.send(readiness);
    }

    /// Sends the store the Node's readiness at intervals, whenever it needs it, until the future is dropped.
    pub(super) async fn poll(mut self, api: Requests, identity: ApiUser, name: NodeName) -> Infallible {
        loop {
            let has_store_stopped = self.reports.wait_for(|report| report.needs_node).await.is_err();
            if has_store_stopped {
                return std::future::pending().await;
            }

            let mut pause = Duration::from_millis(fastrand::u64(INTERVAL_MILLIS));
            let readiness = match timeout(TIMEOUT, node::read(&api, &identity, &name)).await {
                Ok(Ok(node)) => node.readiness,
                Ok(Err(error)) => {
                    tracing::debug!(%error, "cannot get the Node's readiness");
                    pause = pause.max(error.retry_after().unwrap_or_default());
                    NodeReadiness::Unread
                }
                Err(_) => {
                    tracing::debug!("cannot get the Node's readiness in time");
                    NodeReadiness::Unread
                }
            };
            self.send(readiness);
            sleep(pause).await;
        }
    }
}
