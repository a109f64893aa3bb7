//! The loop of the `apiserver` thread: sends the store what the [`Reflector`] returns, and keeps the report current.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use kube_client::Client;
use tokio::time::{Instant, sleep, timeout_at};

use super::api_pod::{ApiPod, pods_of_node};
use super::node::{self, NodeFacts};
use super::sent::SentApiPods;
use super::{ApiServerConfig, ApiServerReport};
use crate::apiserver::{ApiServerError, Connect, Event, Reflector, Requests, RestartReason};
use crate::pod::outage::NodeReadiness;
use crate::pod::{ArcCell, PodFeed, SourceId, Update};
use crate::state::SavedPods;

/// How long the source waits for the first list before it sends the saved pods.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a watch may be silent before the source asks whether the API server works.
const PING_INTERVAL: Duration = Duration::from_secs(30);

struct PodSource<S> {
    config: ApiServerConfig,
    started: Instant,
    sink: S,
    status: Arc<ArcCell<ApiServerReport>>,
    report: ApiServerReport,
    sent: SentApiPods,
    /// The addresses of the node that were sent last.
    addresses: Vec<IpAddr>,
    /// Whether the last request for the Node has returned it.
    has_node: bool,
    /// The checksum of the CA certificates, and the UID of the Node, at the last connection. The UID is empty if the cluster lacks
    /// the Node. Resource versions belong to one cluster, so a change of either causes a list.
    cluster: (Option<u32>, Option<String>),
}

/// Returns the report of a source, and the future that runs it. See [`spawn`](super::spawn).
pub(crate) fn follow(
    config: ApiServerConfig,
    connect: Connect<Client>,
    sink: impl FnMut(Update) + Send,
) -> (Arc<ArcCell<ApiServerReport>>, impl Future<Output = ()> + Send) {
    let (mut reflector, started) = (Reflector::new(connect, pods_of_node(&config)), Instant::now());
    let report = ApiServerReport::new(started.into());
    let (status, sent) = (Arc::new(ArcCell::new(report.clone())), SentApiPods::default());
    let mut source = PodSource {
        config,
        started,
        sink,
        status: status.clone(),
        report,
        sent,
        addresses: Vec::new(),
        has_node: false,
        cluster: (None, None),
    };
    source.send_feed(PodFeed::Connecting);
    (status, async move {
        loop {
            let Err(error) = source.attempt(&mut reflector).await;
            source.end(&error, reflector.retry(&error));
        }
    })
}

impl<S: FnMut(Update)> PodSource<S> {
    async fn attempt(&mut self, reflector: &mut Reflector<ApiPod>) -> Result<Infallible, ApiServerError> {
        let (mut connection, mut is_watching) = (None, false);
        let mut node_polls = std::future::pending().boxed();
        loop {
            let event = match connection.as_ref().filter(|_| is_watching) {
                None => self.wait_for(reflector.next()).await?,
                Some(requests) => tokio::select! {
                    event = reflector.next() => event?,
                    never = &mut node_polls => match never {},
                    works = ping(requests) => {
                        self.report_database(works?);
                        continue;
                    }
                },
            };
            let (count, version) = (self.sent.len(), event.version());
            let update = match event {
                Event::Connected { requests, will_list } => {
                    node_polls = self.node_polls(&requests);
                    let is_other_cluster = self.read_node(connection.insert(requests)).await?;
                    is_other_cluster.then(|| reflector.list_again());
                    (will_list || is_other_cluster).then(|| self.config.undecodable.clear());
                    continue;
                }
                Event::Listed(pods, _) => {
                    self.report.lists += 1;
                    (self.config.saved_pods, self.report.saved_at) = (None, None);
                    Some(self.sent.replace(pods))
                }
                Event::Watching => {
                    is_watching = true;
                    self.report_connected()
                }
                Event::Changed(pod) => self.sent.change(&pod),
                Event::Deleted(pod) => self.sent.delete(&pod),
                Event::Bookmark(_) => None,
            };
            if self.sent.len() != count || matches!(update, Some(Update::Set { .. })) {
                let namespaces = self.sent.namespaces();
                self.config
                    .facts
                    .send_if_modified(|facts| facts.namespaces.replace(namespaces) != facts.namespaces);
            }
            if let Some(update) = update {
                (self.sink)(update);
                is_watching.then(|| self.report_database(true));
            }
            if let Some(version) = version {
                self.config.facts.send_if_modified(|facts| {
                    facts.pods_version = version.0;
                    false
                });
            }
            self.report.has_had_pods |= self.sent.len() > 0;
            self.report.last_response = Some(Instant::now().into());
            self.publish_report();
            // A new cluster answers before the kubelet has registered its Node. The first pods come after that.
            if let Some(requests) =
                connection.as_ref().filter(|_| is_watching && !self.has_node && self.sent.len() > count)
                && self.read_node(requests).await?
            {
                reflector.list_again();
                is_watching = false;
            }
        }
    }

    /// Returns the future that keeps the Node's readiness current while the watch is open.
    fn node_polls(&self, api: &Requests) -> BoxFuture<'static, Infallible> {
        match self.config.node_readiness.clone() {
            Some(link) => link.poll(api.clone(), self.config.node_name.clone()).boxed(),
            None => std::future::pending().boxed(),
        }
    }

    /// Waits for a step towards a list. Sends the saved pods meanwhile, if they become due.
    async fn wait_for<T>(&mut self, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        if self.config.saved_pods.is_some() {
            match timeout_at(self.started + FIRST_LIST_TIMEOUT, &mut step).await {
                Ok(result) => return result,
                Err(_) => self.use_saved_pods(format!("no list within {FIRST_LIST_TIMEOUT:?}")),
            }
        }
        step.await
    }

    /// Sends the saved pods, unless the store has pods of this source already.
    fn use_saved_pods(&mut self, problem: String) {
        let Some(SavedPods { saved_at, pods, .. }) = self.config.saved_pods.take() else { return };
        tracing::warn!(
            pods = pods.len(),
            saved_seconds_ago = saved_at.elapsed().unwrap_or_default().as_secs(),
            "serving saved pods until the API server lists them: {problem}"
        );
        (self.report.saved_at, self.report.problem) = (Some(saved_at), Some(problem));
        // Before the store is ready with them, so that the server does not take the port from the standby.
        self.send_feed(PodFeed::Failed);
        (self.sink)(self.sent.restore(pods));
        self.publish_report();
    }

    /// Gets the Node, which shows that the API server knows its name. Sends its readiness, and its addresses if
    /// they have changed. Returns whether the cluster may be another one than before.
    async fn read_node(&mut self, api: &Requests) -> Result<bool, ApiServerError> {
        (self.report.restriction, self.has_node) = (None, false);
        let mut node_uid = self.cluster.1.clone();
        let name = self.config.node_name.clone();
        // Pods were listed for this name before, so an empty list would not mean that it is wrong.
        let is_name_known = self.report.is_synced() || self.config.saved_pods.is_some();
        let node = self.wait_for(node::get(api, &name)).await;
        if let Some(link) = &self.config.node_readiness {
            link.send(node.as_ref().map_or(NodeReadiness::Unread, |node| node.readiness));
        }
        match node {
            Ok(NodeFacts { uid, addresses, .. }) => {
                (self.has_node, node_uid) = (true, uid.as_ref().map(ToString::to_string));
                self.config.facts.send_modify(|facts| facts.node_uid = uid);
                if addresses != self.addresses {
                    self.addresses.clone_from(&addresses);
                    (self.sink)(Update::NodeAddresses(addresses));
                }
            }
            Err(ApiServerError::Forbidden { action, .. }) => {
                self.report.restriction =
                    Some(format!("not allowed to {action}, so the node's addresses are unknown"));
            }
            // The node existed before, so it was deleted. The list shows which of its pods remain.
            Err(ApiServerError::UnknownNode { .. }) if is_name_known => {
                node_uid = Some(String::new());
                self.report.restriction = Some(format!("the cluster no longer has the node {name}"));
            }
            // The pods do not depend on the addresses.
            Err(error @ (ApiServerError::Refused { .. } | ApiServerError::Malformed(_)))
                if is_name_known && error.retry_after().is_none() =>
            {
                tracing::debug!(%error, "cannot get the node's addresses");
            }
            Err(error) => return Err(error),
        }
        let new = (Some(*self.config.authorities.load_full()), node_uid);
        let old = std::mem::replace(&mut self.cluster, new.clone());
        let is_other_cluster = (old.0.is_some() && old.0 != new.0) || (old.1.is_some() && old.1 != new.1);
        if is_other_cluster {
            tracing::info!("the CA or the Node has changed, so this may be another cluster; listing again");
        }
        Ok(is_other_cluster)
    }

    /// Reports that the watch is open. Returns the update for the store.
    fn report_connected(&mut self) -> Option<Update> {
        self.report.watches += 1;
        let was_connected = std::mem::replace(&mut self.report.is_connected, true);
        if !was_connected {
            (self.report.since, self.report.problem) = (Instant::now().into(), None);
            tracing::info!(pods = self.sent.len(), "connected to the API server");
        }
        self.send_feed(if self.report.problem.is_none() { PodFeed::Current } else { PodFeed::Stalled });
        (!was_connected).then_some(Update::Connected(SourceId::ApiServer))
    }

    /// Reports why an attempt has ended.
    fn end(&mut self, error: &ApiServerError, next_attempt: Instant) {
        let (problem, reason) = (error.to_string(), error.reason());
        self.use_saved_pods(problem.clone());
        self.report.restarts[reason as usize] += 1;
        self.report.next_attempt = Some(next_attempt.into());
        if matches!(reason, RestartReason::Closed | RestartReason::Silent | RestartReason::Expired) {
            tracing::debug!(reason = reason.as_str(), %error, "reconnecting to the API server");
            self.send_feed(PodFeed::Connecting);
            return self.publish_report();
        }
        if std::mem::take(&mut self.report.is_connected) {
            self.report.since = Instant::now().into();
        }
        if self.report.problem.as_ref() != Some(&problem) {
            let missing = if self.report.is_synced() { "changes" } else { "pods" };
            tracing::warn!("no {missing} from the API server: {problem}");
            self.report.problem = Some(problem);
        }
        self.send_feed(if reason.is_own_fault() { PodFeed::Rejected } else { PodFeed::Failed });
        (self.sink)(Update::Disconnected(SourceId::ApiServer));
        self.publish_report();
    }

    /// Reports whether the API server can read its database while the watch is open.
    fn report_database(&mut self, works: bool) {
        let problem =
            (!works).then(|| "its database, etcd, does not work, so it sends no changes".to_owned());
        if self.report.problem == problem {
            return;
        }
        match &problem {
            Some(problem) => tracing::warn!("a problem of the API server: {problem}"),
            None => tracing::info!("the API server works again"),
        }
        self.report.problem = problem;
        self.send_feed(if works { PodFeed::Current } else { PodFeed::Stalled });
        // Without etcd, the open watch brings no reports of the kubelet. For the store, that is an outage.
        (self.sink)(if works { Update::Connected } else { Update::Disconnected }(SourceId::ApiServer));
        self.publish_report();
    }

    fn send_feed(&self, feed: PodFeed) {
        self.config.facts.send_modify(|facts| {
            (facts.feed, facts.attempts) = (feed, self.report.restarts.iter().sum());
            facts.has_only_saved_pods = self.report.saved_at.is_some();
        });
    }

    fn publish_report(&mut self) {
        self.report.pods = self.sent.len();
        self.status.store(Arc::new(self.report.clone()));
    }
}

/// Waits, and then asks whether the API server can read its database.
async fn ping(api: &Requests) -> Result<bool, ApiServerError> {
    sleep(PING_INTERVAL).await;
    // The client sends the second request on a new connection. If that reaches a healthy API server, the watch ends.
    Ok(api.has_database().await? || api.has_database().await?)
}
