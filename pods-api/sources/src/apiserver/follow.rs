//! The loop of the `apiserver` thread: sends the store what the [`Reflector`] returns.
//!
//! `own_node` finds out when the cluster may be another one, and `health` judges the attempts.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use kube_client::Client;
use pods_api_core::apiserver::{ApiServerError, Connect, Event, Reflector, Requests, ResourceVersion};
use pods_api_core::pod::{ArcCell, Update};
use pods_api_core::state::SavedPods;
use tokio::time::{Instant, timeout_at};

use super::api_pod::{ApiPod, pods_of_node};
use super::health::{EndedAttempt, SourceHealth, ping};
use super::node::{self, NodeAnswer};
use super::own_node::OwnNode;
use super::sent::SentApiPods;
use super::{ApiServerConfig, ApiServerReport};

/// How long the source waits for the first list before it sends the saved pods.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(1);

struct PodSource<S> {
    config: ApiServerConfig,
    started: Instant,
    sink: S,
    sent: SentApiPods,
    node: OwnNode,
    health: SourceHealth,
}

/// Returns the report of a source, and the future that runs it. See [`spawn`](super::spawn).
pub fn follow(
    config: ApiServerConfig,
    connect: Connect<Client>,
    sink: impl FnMut(Update) + Send,
) -> (Arc<ArcCell<ApiServerReport>>, impl Future<Output = ()> + Send) {
    let mut reflector = Reflector::new(connect.clone(), pods_of_node(&config));
    let started = Instant::now();
    let health = SourceHealth::new(&config, started);
    let status = health.status.clone();
    let mut source =
        PodSource { config, started, sink, sent: SentApiPods::default(), node: OwnNode::default(), health };

    let run = async move {
        loop {
            let Err(error) = source.attempt(&mut reflector).await;
            let next_attempt = reflector.retry(&error);
            let attempt = source.health.judge(&error, &connect).await;
            source.end(attempt, next_attempt);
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
    /// the API server works each time that the watch has been silent for a while.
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
            Event::Watching => self.health.record_watch(self.sent.len()),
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
            self.health.report.has_had_pods = true;
        }
        self.health.report.last_response = Some(Instant::now().into());
        self.publish_report();
    }

    /// Replaces all pods, also the saved ones, with those of a list. Returns the update for the store.
    fn apply_list(&mut self, pods: Vec<ApiPod>) -> Update {
        self.health.report.lists += 1;
        self.config.saved_pods = None;
        self.health.report.saved_at = None;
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

        // The failure is sent before the saved pods make the store ready, so that the server does not take
        // the port from the standby.
        self.health.record_saved_pods(saved_at, problem);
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
        self.node.apply(answer, &self.config, &mut self.health.report, &mut self.sink)
    }

    /// Reports why an attempt has ended. If no list has arrived yet, sends the saved pods.
    fn end(&mut self, attempt: EndedAttempt, next_attempt: Instant) {
        // This comes before the saved pods, which make the store ready.
        if self.health.report.is_impersonation_refused() {
            self.publish_report();
        }
        self.use_saved_pods(attempt.problem.clone());
        if let Some(update) = self.health.record_end(attempt, next_attempt) {
            (self.sink)(update);
        }
        self.publish_report();
    }

    /// Reports whether the API server can read its database while the watch is open.
    fn report_database(&mut self, works: bool) {
        if let Some(update) = self.health.record_database(works) {
            (self.sink)(update);
            self.publish_report();
        }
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

    fn publish_report(&mut self) {
        self.health.publish(self.sent.len());
    }
}
