//! The loop of the `apiserver` thread: connects, lists the pods once, then applies the events of a watch.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kube_client::Client;
use tokio::time::Instant;

use super::api_pod::read_or_skip;
use super::config::ApiServerConfig;
use super::error::{ApiServerError, ConnectError};
use super::node;
use super::pods::{self, ApiServerWatch, CompleteState, Freshness};
use super::request::ApiRequests;
use super::response::{PodEvent, ResourceVersion};
use super::retry::RetryDelay;
use super::sent::SentApiPods;
use super::status::{ApiServerReport, RestartReason};
use crate::pod::{ArcCell, SourceId, Update};
use crate::state::SavedPods;

/// The first request for pods on the next connection.
#[derive(Debug, Clone, Copy)]
enum NextRequest {
    List(Freshness),
    /// A watch that continues after this version.
    Watch(ResourceVersion),
}

pub(super) struct Reflector<C, S> {
    config: Arc<ApiServerConfig>,
    /// The pods of an earlier process, and when to send them. `None` after the first pods were sent.
    saved: Option<(SavedPods, Instant)>,
    /// Creates a client. A blocking thread holds the lock during the call.
    connect: Arc<Mutex<C>>,
    sink: S,
    status: Arc<ArcCell<ApiServerReport>>,
    report: ApiServerReport,
    sent: SentApiPods,
    /// The addresses of the node that were sent last.
    addresses: Vec<IpAddr>,
    next_request: NextRequest,
    /// The version of the last list.
    list_version: ResourceVersion,
    retry_delay: RetryDelay,
    /// When the watch of the current connection was opened.
    watch_opened: Option<Instant>,
}

impl<C, S> Reflector<C, S>
where
    C: FnMut() -> Result<Client, ConnectError> + Send + 'static,
    S: FnMut(Update),
{
    pub(super) fn new(
        mut config: ApiServerConfig,
        connect: C,
        sink: S,
        status: Arc<ArcCell<ApiServerReport>>,
    ) -> Self {
        Self {
            retry_delay: RetryDelay::new(&config),
            saved: config.saved_pods.take().map(|saved| (saved, Instant::now() + config.first_list_timeout)),
            config: Arc::new(config),
            connect: Arc::new(Mutex::new(connect)),
            sink,
            report: (*status.load_full()).clone(),
            status,
            sent: SentApiPods::default(),
            addresses: Vec::new(),
            next_request: NextRequest::List(Freshness::Cached),
            list_version: ResourceVersion::default(),
            watch_opened: None,
        }
    }

    /// Runs until the future is dropped.
    pub(super) async fn run(mut self) {
        loop {
            self.watch_opened = None;
            let Err(error) = self.watch().await;
            let open_for = self.watch_opened.map_or(Duration::ZERO, |opened| opened.elapsed());
            self.end(&error);
            let delay = self.retry_delay.next(error.reason(), error.retry_after(), open_for);
            let next_attempt = Instant::now() + delay;
            self.report.next_attempt = Some(next_attempt.into());
            self.publish_report();
            tokio::time::sleep_until(next_attempt).await;
        }
    }

    /// Connects and watches the pods. Returns the reason why the connection ended. That can be
    /// normal: the API server closes each watch after some minutes.
    async fn watch(&mut self) -> Result<Infallible, ApiServerError> {
        let api = self.connect().await?;
        let mut watch = match self.next_request {
            NextRequest::Watch(version) => pods::watch(&api, &self.config, version).await?,
            NextRequest::List(freshness) => self.list(&api, freshness).await?,
        };
        self.report_connected();
        loop {
            let ping = async {
                tokio::time::sleep(self.config.ping_interval).await;
                match api.has_database(self.config.ping_timeout).await {
                    // The client sends this on a new connection. If that reaches a healthy API server, the watch ends.
                    Ok(false) => api.has_database(self.config.ping_timeout).await,
                    other => other,
                }
            };
            tokio::select! {
                event = watch.next_event() => self.apply(event?)?,
                works = ping => self.report_database(works?),
            }
        }
    }

    /// Waits for a step towards a list. Sends the saved pods meanwhile, if they become due.
    async fn wait_for<T>(&mut self, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        if let Some((_, due)) = self.saved {
            match tokio::time::timeout_at(due, &mut step).await {
                Ok(result) => return result,
                Err(_) => self.use_saved_pods(format!("no list within {:?}", self.config.first_list_timeout)),
            }
        }
        step.await
    }

    /// Sends the saved pods, unless the store has pods of this source already.
    fn use_saved_pods(&mut self, problem: String) {
        let Some((SavedPods { saved_at, pods, .. }, _)) = self.saved.take() else { return };
        tracing::warn!(
            pods = pods.len(),
            saved_seconds_ago = saved_at.elapsed().unwrap_or_default().as_secs(),
            "serving saved pods until the API server lists them: {problem}"
        );
        (self.sink)(self.sent.restore(pods));
        self.report.pods = self.sent.len();
        self.report.saved_at = Some(saved_at);
        self.report.problem = Some(problem);
        self.publish_report();
    }

    /// Creates a client and gets the Node object, which shows that the API server responds and knows the node.
    async fn connect(&mut self) -> Result<ApiRequests, ApiServerError> {
        let client = self.client().await.map_err(ApiServerError::Credentials)?;
        let api = ApiRequests::new(client, self.config.response_timeout);
        self.update_addresses(&api).await?;
        Ok(api)
    }

    /// Creates a client on a blocking thread. The kubeconfig can name a credential plugin, and a slow plugin must not
    /// delay the shutdown of this thread.
    async fn client(&mut self) -> Result<Client, ConnectError> {
        let connect = Arc::clone(&self.connect);
        let call = tokio::task::spawn_blocking(move || {
            let mut connect = connect.lock().unwrap_or_else(PoisonError::into_inner);
            connect()
        });
        self.wait_for(call).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    /// Sends the node's addresses if they have changed.
    async fn update_addresses(&mut self, api: &ApiRequests) -> Result<(), ApiServerError> {
        self.report.restriction = None;
        let name = self.config.node_name.clone();
        // Pods were listed for this name before, so an empty list would not mean that it is wrong.
        let is_name_known = self.report.is_synced() || self.saved.is_some();
        match self.wait_for(node::get(api, &name)).await {
            Ok((uid, addresses)) => {
                self.config.facts.send_modify(|facts| facts.node_uid = uid);
                if addresses != self.addresses {
                    self.addresses.clone_from(&addresses);
                    (self.sink)(Update::NodeAddresses(addresses));
                }
                Ok(())
            }
            Err(ApiServerError::Forbidden { action, .. }) => {
                let restriction = format!("not allowed to {action}, so the node's addresses are unknown");
                self.report.restriction = Some(restriction);
                Ok(())
            }
            // The node existed before, so it was deleted. The list shows which of its pods remain.
            Err(ApiServerError::UnknownNode { .. }) if is_name_known => {
                self.report.restriction = Some(format!("the cluster no longer has the node {name}"));
                Ok(())
            }
            // The pods do not depend on the addresses.
            Err(error @ (ApiServerError::Refused { .. } | ApiServerError::Malformed(_)))
                if is_name_known && error.retry_after().is_none() =>
            {
                tracing::debug!(%error, "cannot get the node's addresses");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Lists the pods and sends them. Returns the watch that continues the list.
    async fn list(
        &mut self,
        api: &ApiRequests,
        freshness: Freshness,
    ) -> Result<ApiServerWatch, ApiServerError> {
        let config = Arc::clone(&self.config);
        match self.wait_for(pods::streaming_list(api, &config, freshness)).await {
            Ok((state, watch)) => {
                self.replace(state, freshness)?;
                Ok(watch)
            }
            Err(error) if error.suggests_ordinary_list() => {
                tracing::debug!(%error, "no streaming list, requesting an ordinary one");
                let state = self.wait_for(pods::list(api, &config, freshness)).await?;
                let version = state.version;
                self.replace(state, freshness)?;
                pods::watch(api, &self.config, version).await
            }
            Err(error) => Err(error),
        }
    }

    fn replace(&mut self, state: CompleteState, freshness: Freshness) -> Result<(), ApiServerError> {
        // An older state would restore deleted pods. It is accepted only after a request for the latest state.
        if let Freshness::NotOlderThan(known) = freshness
            && state.version < known
        {
            return Err(ApiServerError::OlderVersion { known, received: state.version });
        }
        self.next_request = NextRequest::Watch(state.version);
        self.list_version = state.version;
        self.report.lists += 1;
        (self.saved, self.report.saved_at) = (None, None);
        let update = self.sent.replace(state.pods);
        self.send_namespaces();
        self.send(Some(update));
        Ok(())
    }

    fn apply(&mut self, event: PodEvent) -> Result<(), ApiServerError> {
        let is_deleted = matches!(event, PodEvent::Deleted(_));
        match event {
            PodEvent::Changed(pod) | PodEvent::Deleted(pod) => {
                self.report_database(true);
                let Some(pod) = read_or_skip(&pod, &self.config) else { return Ok(()) };
                self.advance(pod.version)?;
                let update = if is_deleted { self.sent.delete(&pod) } else { self.sent.change(&pod) };
                if self.sent.len() != self.report.pods {
                    self.send_namespaces();
                }
                self.send(update);
            }
            PodEvent::Bookmark { version, .. } => {
                self.advance(version)?;
                self.report_response();
            }
            PodEvent::Failed(status) => return Err(ApiServerError::from_event(status)),
            PodEvent::Unknown => {}
        }
        Ok(())
    }

    /// Records the version after which the next watch continues. Versions only increase, unless the cluster was
    /// restored from a backup.
    fn advance(&mut self, version: ResourceVersion) -> Result<(), ApiServerError> {
        if let NextRequest::Watch(known) = self.next_request
            && version < known
        {
            return Err(ApiServerError::OlderVersion { known, received: version });
        }
        self.next_request = NextRequest::Watch(version);
        Ok(())
    }

    fn send(&mut self, update: Option<Update>) {
        if let Some(update) = update {
            (self.sink)(update);
        }
        self.report_response();
    }

    fn send_namespaces(&self) {
        let namespaces = self.sent.namespaces();
        self.config.facts.send_if_modified(|facts| facts.namespaces.replace(namespaces) != facts.namespaces);
    }

    /// Reports that the watch is open.
    fn report_connected(&mut self) {
        let now = Instant::now();
        self.watch_opened = Some(now);
        self.report.watches += 1;
        if !self.report.is_connected {
            (self.report.is_connected, self.report.since, self.report.problem) = (true, now.into(), None);
            (self.sink)(Update::Connected(SourceId::ApiServer));
            tracing::info!(pods = self.sent.len(), "connected to the API server");
        }
        self.report_response();
    }

    /// Reports why the connection ended, and chooses the first request of the next one.
    fn end(&mut self, error: &ApiServerError) {
        self.use_saved_pods(error.to_string());
        let reason = error.reason();
        self.report.restarts[reason as usize] += 1;
        if matches!(reason, RestartReason::Closed | RestartReason::Silent | RestartReason::Expired) {
            tracing::debug!(reason = reason.as_str(), %error, "reconnecting to the API server");
        } else {
            self.report_failure(error.to_string());
        }
        self.next_request = match (error, self.next_request) {
            (ApiServerError::Gone(_), NextRequest::Watch(version)) if version != self.list_version => {
                NextRequest::List(Freshness::NotOlderThan(version))
            }
            // The cache of the API server returned a version from which no watch can continue, so bypass the cache.
            (ApiServerError::Gone(_) | ApiServerError::OlderVersion { .. }, _) => {
                NextRequest::List(Freshness::Latest)
            }
            // Either the connection is dead, or the cluster was restored from a backup. After a restore, the watch waits
            // for a version that the cluster reaches only much later. A list detects this.
            (ApiServerError::Silent(_), NextRequest::Watch(version)) => {
                NextRequest::List(Freshness::NotOlderThan(version))
            }
            (_, unchanged) => unchanged,
        };
    }

    fn report_failure(&mut self, problem: String) {
        if self.report.is_connected {
            (self.report.is_connected, self.report.since) = (false, Instant::now().into());
        }
        if self.report.problem.as_ref() != Some(&problem) {
            let missing = if self.report.is_synced() { "changes" } else { "pods" };
            tracing::warn!("no {missing} from the API server: {problem}");
            self.report.problem = Some(problem);
        }
        (self.sink)(Update::Disconnected(SourceId::ApiServer));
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
        self.publish_report();
    }

    /// Updates the report after a message from the API server.
    fn report_response(&mut self) {
        self.report.pods = self.sent.len();
        self.report.has_had_pods |= self.report.pods > 0;
        self.report.last_response = Some(Instant::now().into());
        self.publish_report();
    }

    fn publish_report(&self) {
        let is_behind = self.report.problem.is_some();
        self.config
            .facts
            .send_if_modified(|facts| std::mem::replace(&mut facts.is_behind, is_behind) != is_behind);
        self.status.store(Arc::new(self.report.clone()));
    }
}
