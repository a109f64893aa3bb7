//! The loop of the `apiserver` thread: sends the store what the [`Reflector`] returns, and keeps the report
//! current.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use kube_client::Client;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::api_pod::{ApiPod, pods_of_node};
use super::node::{self, NodeAnswer};
use super::own_node::OwnNode;
use super::sent::SentApiPods;
use super::{ApiServerConfig, ApiServerReport};
use crate::apiserver::{
    ApiServerError, Availability, Connect, Event, Health, Reflector, Requests, ResourceVersion,
    RestartReason, SLOW_RESPONSE,
};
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
    node: OwnNode,
    /// The health checks after the denials since the last watch.
    availability: Availability,
}

/// Returns the report of a source, and the future that runs it. See [`spawn`](super::spawn).
pub(crate) fn follow(
    config: ApiServerConfig,
    connect: Connect<Client>,
    sink: impl FnMut(Update) + Send,
) -> (Arc<ArcCell<ApiServerReport>>, impl Future<Output = ()> + Send) {
    let mut reflector = Reflector::new(connect.clone(), pods_of_node(&config));
    let started = Instant::now();
    let report = ApiServerReport::new(config.identity.clone(), started.into());
    let status = Arc::new(ArcCell::new(report.clone()));
    let mut source = PodSource {
        config,
        started,
        sink,
        status: status.clone(),
        report,
        sent: SentApiPods::default(),
        node: OwnNode::default(),
        availability: Availability::default(),
    };
    source.send_feed(PodFeed::Connecting);

    let run = async move {
        loop {
            let Err(error) = source.attempt(&mut reflector).await;
            let next_attempt = reflector.retry(&error);
            let problem = source.describe(&error, &connect).await;
            source.end(&error, problem, next_attempt);
        }
    };
    (status, run)
}

impl<S: FnMut(Update)> PodSource<S> {
    /// Connects, lists if necessary, and applies the events of the watch. Returns the error that ends this.
    async fn attempt(&mut self, reflector: &mut Reflector<ApiPod>) -> Result<Infallible, ApiServerError> {
        let mut connection = None;
        let mut is_watching = false;
        let mut node_polls = std::future::pending().boxed();
        let mut node_retries = stream::pending().boxed();
        loop {
            let event = match &connection {
                Some(api) if is_watching => {
                    let next = self.next_watch_event(reflector, api, &mut node_polls, &mut node_retries);
                    let Some(event) = next.await? else {
                        reflector.list_again();
                        is_watching = false;
                        continue;
                    };
                    event
                }
                _ => self.wait_for(reflector.next()).await?,
            };

            if let Event::Connected { requests, will_list } = event {
                node_polls = self.node_polls(&requests);
                node_retries = node::retries(
                    requests.clone(),
                    self.config.identity.clone(),
                    self.config.node_name.clone(),
                );
                let api = connection.insert(requests);
                self.prepare_connection(reflector, api, will_list).await?;
                continue;
            }
            if matches!(event, Event::Watching) {
                is_watching = true;
            }
            let count_before = self.sent.len();
            self.apply_event(event, is_watching);

            // A new cluster answers before the kubelet has registered its Node. The first pods come after
            // that, so a new pod is the time to ask for a missing Node again.
            let has_new_pod = is_watching && self.sent.len() > count_before;
            let may_find_node = has_new_pod && !self.node.is_found;
            if may_find_node && let Some(api) = &connection {
                let is_other_cluster = self.read_node(api).await?;
                if is_other_cluster {
                    reflector.list_again();
                    is_watching = false;
                }
            }
        }
    }

    /// Waits for the next event of the open watch. Meanwhile drives the polls of the Node, and asks whether
    /// the API server works each time that the watch has been silent for [`PING_INTERVAL`].
    ///
    /// While the source lacks the Node, it also asks for that again. Returns `None` if the answer shows that
    /// this may be another cluster.
    async fn next_watch_event(
        &mut self,
        reflector: &mut Reflector<ApiPod>,
        api: &Requests,
        node_polls: &mut BoxFuture<'static, Infallible>,
        node_retries: &mut BoxStream<'static, NodeAnswer>,
    ) -> Result<Option<Event<ApiPod>>, ApiServerError> {
        let mut next_ping = std::pin::pin!(ping(api));
        loop {
            tokio::select! {
                event = reflector.next() => return event.map(Some),
                never = &mut *node_polls => match never {},
                works = &mut next_ping => {
                    self.report_database(works?);
                    next_ping.set(ping(api));
                }
                Some(answer) = node_retries.next(), if !self.node.is_found => {
                    let outcome = self.apply_node_answer(answer);
                    self.publish_report();
                    match outcome {
                        Ok(true) => return Ok(None),
                        Ok(false) => {}
                        Err(error) => tracing::debug!(%error, "cannot get the node's addresses"),
                    }
                }
            }
        }
    }

    /// Reads the Node on a new connection, and makes the reflector list if this may be another cluster.
    async fn prepare_connection(
        &mut self,
        reflector: &mut Reflector<ApiPod>,
        api: &Requests,
        will_list: bool,
    ) -> Result<(), ApiServerError> {
        let is_other_cluster = self.read_node(api).await?;
        if is_other_cluster {
            reflector.list_again();
        }
        // The list records each undecodable pod again.
        if will_list || is_other_cluster {
            self.config.undecodable.clear();
        }
        Ok(())
    }

    /// Sends the store what an event changes, and brings the cluster's facts and the report up to date.
    fn apply_event(&mut self, event: Event<ApiPod>, is_watching: bool) {
        let version = event.version();
        let update = match event {
            Event::Listed(pods, _) => Some(self.apply_list(pods)),
            Event::Watching => self.report_connected(),
            Event::Changed(pod) => self.sent.change(&pod),
            Event::Deleted(pod) => self.sent.delete(&pod),
            Event::Connected { .. } | Event::Bookmark(_) => None,
        };

        self.send_namespaces();
        if let Some(update) = update {
            (self.sink)(update);
            // An update from the watch shows that the database works.
            if is_watching {
                self.report_database(true);
            }
        }
        if let Some(version) = version {
            self.send_version(version);
        }

        if self.sent.len() > 0 {
            self.report.has_had_pods = true;
        }
        self.report.last_response = Some(Instant::now().into());
        self.publish_report();
    }

    /// Replaces all pods, also the saved ones, with those of a list. Returns the update for the store.
    fn apply_list(&mut self, pods: Vec<ApiPod>) -> Update {
        self.report.lists += 1;
        self.config.saved_pods = None;
        self.report.saved_at = None;
        self.sent.replace(pods)
    }

    /// Returns the future that keeps the Node's readiness current while the watch is open.
    fn node_polls(&self, api: &Requests) -> BoxFuture<'static, Infallible> {
        match self.config.node_readiness.clone() {
            Some(link) => {
                link.poll(api.clone(), self.config.identity.clone(), self.config.node_name.clone()).boxed()
            }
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
        self.report.saved_at = Some(saved_at);
        self.report.problem = Some(problem);

        // The failure is sent before the saved pods make the store ready, so that the server does not take
        // the port from the standby.
        self.send_feed(PodFeed::Failed);
        let update = self.sent.restore(pods);
        (self.sink)(update);
        self.publish_report();
    }

    /// Gets the Node, which shows that the API server knows its name. Sends its readiness, and its addresses
    /// if they have changed. Returns whether the cluster may be another one than before.
    async fn read_node(&mut self, api: &Requests) -> Result<bool, ApiServerError> {
        let name = self.config.node_name.clone();
        let identity = self.config.identity.clone();
        let answer = self.wait_for(node::get(api, &identity, &name)).await;
        self.apply_node_answer(answer)
    }

    /// Applies the answer to a request for the Node. Returns whether the cluster may be another one than
    /// before.
    fn apply_node_answer(&mut self, answer: NodeAnswer) -> Result<bool, ApiServerError> {
        self.node.apply(answer, &self.config, &mut self.report, &mut self.sink)
    }

    /// Reports that the watch is open. Returns the update for the store, unless the source was connected and
    /// has only reopened its watch.
    fn report_connected(&mut self) -> Option<Update> {
        self.report.watches += 1;
        self.availability = Availability::default();
        if self.report.is_connected {
            self.send_feed(if self.report.problem.is_none() { PodFeed::Current } else { PodFeed::Stalled });
            return None;
        }

        self.report.is_connected = true;
        self.report.since = Instant::now().into();
        self.report.problem = None;
        self.report.is_list_refused = false;
        self.report.is_forbidden = false;
        tracing::info!(pods = self.sent.len(), "connected to the API server");
        self.send_feed(PodFeed::Current);
        Some(Update::Connected(SourceId::ApiServer))
    }

    /// Describes why an attempt has ended. Advises no permission while the API server says that it starts.
    async fn describe(&mut self, error: &ApiServerError, connect: &Connect<Client>) -> String {
        if !matches!(error, ApiServerError::Forbidden { .. }) {
            return error.to_string();
        }
        let check = async { Requests::connect(connect).await.ok()?.check_health().await };
        let check = timeout(SLOW_RESPONSE, check).await.unwrap_or_default();
        self.availability.record(check, Instant::now());
        if self.availability.health == Health::Starting {
            error.describe_unconfirmed()
        } else {
            error.to_string()
        }
    }

    /// Reports why an attempt has ended. If no list has arrived yet, sends the saved pods.
    fn end(&mut self, error: &ApiServerError, problem: String, next_attempt: Instant) {
        let reason = error.reason();
        // This comes before the saved pods, which make the store ready.
        self.report.is_forbidden = matches!(error, ApiServerError::Forbidden { .. });
        if self.report.is_impersonation_refused() {
            self.publish_report();
        }
        self.use_saved_pods(problem.clone());
        self.report.restarts[reason as usize] += 1;
        self.report.next_attempt = Some(next_attempt.into());

        // After these reasons, a new watch is enough. They are no outage, so the store is not notified.
        let is_routine =
            matches!(reason, RestartReason::Closed | RestartReason::Silent | RestartReason::Expired);
        if is_routine {
            tracing::debug!(reason = reason.as_str(), %error, "reconnecting to the API server");
            self.send_feed(PodFeed::Connecting);
        } else {
            self.report_disconnected(problem, reason);
        }
        self.publish_report();
    }

    /// Tells the store and the readers of the cluster's facts that an attempt has failed. Logs a new problem.
    fn report_disconnected(&mut self, problem: String, reason: RestartReason) {
        if self.report.is_connected {
            self.report.is_connected = false;
            self.report.since = Instant::now().into();
        }
        if self.report.problem.as_ref() != Some(&problem) {
            let missing = if self.report.is_synced() { "changes" } else { "pods" };
            tracing::warn!("no {missing} from the API server: {problem}");
            self.report.problem = Some(problem);
        }
        self.report.is_list_refused = reason == RestartReason::TooLarge;
        self.send_feed(if reason.is_own_fault() { PodFeed::Rejected } else { PodFeed::Failed });
        (self.sink)(Update::Disconnected(SourceId::ApiServer));
    }

    /// Reports whether the API server can read its database while the watch is open.
    fn report_database(&mut self, works: bool) {
        const BROKEN: &str = "its database, etcd, does not work, so it sends no changes";
        let problem = if works { None } else { Some(BROKEN.to_owned()) };
        if self.report.problem == problem {
            return;
        }
        self.report.problem = problem;

        if works {
            tracing::info!("the API server works again");
            self.send_feed(PodFeed::Current);
            (self.sink)(Update::Connected(SourceId::ApiServer));
        } else {
            tracing::warn!("a problem of the API server: {BROKEN}");
            self.send_feed(PodFeed::Stalled);
            // Without etcd, the open watch brings no reports of the kubelet. For the store, that is an
            // outage.
            (self.sink)(Update::Disconnected(SourceId::ApiServer));
        }
        self.publish_report();
    }

    /// Publishes the namespaces of the pods. Wakes the readers only if they have changed.
    fn send_namespaces(&mut self) {
        let Some(namespaces) = self.sent.take_namespaces() else { return };
        let namespaces = Some(namespaces);
        self.config.facts.send_if_modified(|facts| {
            let has_changed = facts.namespaces != namespaces;
            facts.namespaces = namespaces;
            has_changed
        });
    }

    /// Publishes the version up to which all changes have been sent. Wakes no reader.
    fn send_version(&self, version: ResourceVersion) {
        self.config.facts.send_if_modified(|facts| {
            facts.pods_version = version.0;
            false
        });
    }

    fn send_feed(&self, feed: PodFeed) {
        self.config.facts.send_modify(|facts| {
            facts.feed = feed;
            facts.attempts = self.report.restarts.iter().sum();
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
    // The client sends the second request on a new connection. If that reaches a healthy API server, the
    // watch ends.
    Ok(api.has_database().await? || api.has_database().await?)
}
