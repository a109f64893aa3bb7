//! Judges whether the source works, and tells all who depend on that: the store, the readers of the report,
//! and those of the cluster's facts.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kube_client::Client;
use pods_api_core::apiserver::{
    ApiServerError, Availability, Connect, Failure, Health, Requests, RestartReason, SLOW_RESPONSE,
};
use pods_api_core::pod::{ArcCell, ClusterFacts, PodFeed, SourceId, Update};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{ApiServerConfig, ApiServerReport};

/// How long a watch may be silent before the source asks whether the API server works.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The health of the source. A method that returns an [`Update`] leaves it to its caller to send it to the
/// store.
pub(super) struct SourceHealth {
    pub(super) report: ApiServerReport,
    /// The report that other threads read.
    pub(super) status: Arc<ArcCell<ApiServerReport>>,
    facts: watch::Sender<ClusterFacts>,
    /// The health checks since the last watch.
    availability: Availability,
}

/// Why an attempt has ended.
pub(super) struct EndedAttempt {
    reason: RestartReason,
    failure: Failure,
    /// The message for the log and the report.
    pub(super) problem: String,
}

impl SourceHealth {
    pub(super) fn new(config: &ApiServerConfig, now: Instant) -> Self {
        let report = ApiServerReport::new(config.identity.clone(), now.into());
        let health = Self {
            status: Arc::new(ArcCell::new(report.clone())),
            report,
            facts: config.facts.clone(),
            availability: Availability::default(),
        };
        health.send_feed(PodFeed::Connecting);
        health
    }

    /// Records that the watch is open. Returns no update if the source was connected, and has only reopened
    /// it.
    pub(super) fn record_watch(&mut self, pods: usize) -> Option<Update> {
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
        tracing::info!(pods, "connected to the API server");
        self.send_feed(PodFeed::Current);
        Some(Update::Connected(SourceId::ApiServer))
    }

    /// Records whether the API server can read its database while the watch is open.
    pub(super) fn record_database(&mut self, works: bool) -> Option<Update> {
        const BROKEN: &str = "its database, etcd, does not work, so it sends no changes";
        let problem = if works { None } else { Some(BROKEN.to_owned()) };
        if self.report.problem == problem {
            return None;
        }
        self.report.problem = problem;

        if works {
            tracing::info!("the API server works again");
            self.send_feed(PodFeed::Current);
            return Some(Update::Connected(SourceId::ApiServer));
        }
        tracing::warn!("a problem of the API server: {BROKEN}");
        self.send_feed(PodFeed::Stalled);
        // Without etcd, the open watch brings no reports of the kubelet. For the store, that is an outage.
        Some(Update::Disconnected(SourceId::ApiServer))
    }

    /// Records that the store will get the pods that an earlier process has saved.
    pub(super) fn record_saved_pods(&mut self, saved_at: SystemTime, problem: String) {
        self.report.saved_at = Some(saved_at);
        self.report.problem = Some(problem);
        self.send_feed(PodFeed::Failed);
    }

    /// Finds out what an error means. Its message advises no permission while the API server says that it
    /// starts.
    ///
    /// Only that advice depends on the health. A check after other errors would delay the saved pods, and run
    /// a failing credential plugin twice.
    pub(super) async fn judge(&mut self, error: &ApiServerError, connect: &Connect<Client>) -> EndedAttempt {
        let is_forbidden = matches!(error, ApiServerError::Forbidden { .. });
        let problem = if is_forbidden && self.check(connect).await == Health::Starting {
            error.describe_unconfirmed()
        } else {
            error.to_string()
        };
        self.report.is_forbidden = is_forbidden;
        EndedAttempt { reason: error.reason(), failure: Failure::of(error), problem }
    }

    async fn check(&mut self, connect: &Connect<Client>) -> Health {
        let check = async { Requests::connect(connect).await.ok()?.check_health().await };
        let check = timeout(SLOW_RESPONSE, check).await.unwrap_or_default();
        self.availability.record(check, Instant::now());
        self.availability.health
    }

    /// Records the end of an attempt, and logs a new problem.
    pub(super) fn record_end(&mut self, attempt: EndedAttempt, next_attempt: Instant) -> Option<Update> {
        let EndedAttempt { reason, failure, problem } = attempt;
        self.report.restarts[reason as usize] += 1;
        self.report.next_attempt = Some(next_attempt.into());

        let feed = match failure {
            // A new watch or list is enough. This is no outage, so the store is not notified.
            Failure::Ended | Failure::Expired => {
                tracing::debug!(reason = reason.as_str(), error = %problem, "reconnecting to the API server");
                self.send_feed(PodFeed::Connecting);
                return None;
            }
            Failure::Outage => PodFeed::Failed,
            Failure::Unconfirmed(_) | Failure::OwnFault => PodFeed::Rejected,
        };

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
        self.send_feed(feed);
        Some(Update::Disconnected(SourceId::ApiServer))
    }

    /// Lets other threads read the report. The store has this many pods of the source.
    pub(super) fn publish(&mut self, pods: usize) {
        self.report.pods = pods;
        self.status.store(Arc::new(self.report.clone()));
    }

    fn send_feed(&self, feed: PodFeed) {
        self.facts.send_modify(|facts| {
            facts.feed = feed;
            facts.attempts = self.report.restarts.iter().sum();
            facts.has_only_saved_pods = self.report.saved_at.is_some();
        });
    }
}

/// Waits, and then asks whether the API server can read its database.
pub(super) async fn ping(api: &Requests) -> Result<bool, ApiServerError> {
    sleep(PING_INTERVAL).await;
    // The client sends the second request on a new connection. If that reaches a healthy API server, the
    // watch ends.
    Ok(api.has_database().await? || api.has_database().await?)
}
