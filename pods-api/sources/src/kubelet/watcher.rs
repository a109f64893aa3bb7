//! The loop of the `upstream` thread: connects, reads all pods, then handles the events of the watch and
//! confirms them with gets and lists.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pods_api_core::pod::{ArcCell, PodUid, SourceId, Update};
use pods_api_net::dial::retry_delays;
use pods_api_process::file_version::FileVersion;
use pods_api_proto::v1alpha1::{EventType, WatchPodsEvent};
use pods_api_wire::PodView;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::Channel;

use super::config::UpstreamConfig;
use super::connect::{connect, socket_version};
use super::doubts::Doubts;
use super::error::UpstreamError;
use super::list_schedule::ListSchedule;
use super::pod::{ListedPods, read_or_skip};
use super::sent::SentKubeletPods;
use super::status::{UpstreamLink, UpstreamReport};
use super::watch::{self, KubeletWatch};

/// A connection that lasted for this long resets the delay between attempts to connect.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);

pub(super) struct KubeletWatcher<S> {
    config: UpstreamConfig,
    /// Notified by [`UpstreamHints`](super::UpstreamHints).
    hints: Arc<Notify>,
    sink: S,
    status: Arc<ArcCell<UpstreamReport>>,
    report: UpstreamReport,
    sent: SentKubeletPods,
    /// The socket of another pods-api. The thread does not connect to it again.
    rejected_socket: Option<FileVersion>,
    retry_delays: backon::ExponentialBackoff,
}

/// The gets and lists on one connection. They show which pods exist, which the watch does not.
struct KubeletChecks {
    /// When to get which pod.
    doubts: Doubts,
    call: KubeletCall,
    /// When to list all pods.
    schedule: ListSchedule,
}

/// The latest call of `ListPods` or `GetPod`. There is one at a time, so their answers are in order.
struct KubeletCall {
    /// Empty after the call has ended.
    task: JoinSet<Result<KubeletAnswer, UpstreamError>>,
    started: Instant,
    /// The pods that had an event since the call started, so the answer may be older.
    newer: HashSet<PodUid>,
}

enum KubeletRequest {
    Get(PodUid),
    List,
}

enum KubeletAnswer {
    /// `None` if the kubelet does not have the pod.
    Get(PodUid, Option<Bytes>),
    List(ListedPods),
}

impl KubeletChecks {
    /// Starts after a list that ended at `now`.
    fn new(config: &UpstreamConfig, now: Instant) -> Self {
        Self {
            doubts: Doubts::default(),
            call: KubeletCall { task: JoinSet::new(), started: now, newer: HashSet::new() },
            schedule: ListSchedule::new(config, now),
        }
    }

    /// The request that is due first, and when.
    fn next_request(&self) -> (Instant, KubeletRequest) {
        match self.doubts.first() {
            Some((due, uid)) if due < self.schedule.next => (due, KubeletRequest::Get(uid)),
            _ => (self.schedule.next, KubeletRequest::List),
        }
    }

    /// Schedules the gets of a pod that may not exist, or a list if there are too many such pods.
    fn doubt(&mut self, uid: PodUid, now: Instant) {
        let is_scheduled = self.doubts.add(uid, now);
        if !is_scheduled {
            self.schedule.list_soon(now);
        }
    }
}

impl<S: FnMut(Update)> KubeletWatcher<S> {
    pub(super) fn new(
        config: UpstreamConfig,
        hints: Arc<Notify>,
        sink: S,
        status: Arc<ArcCell<UpstreamReport>>,
    ) -> Self {
        Self {
            retry_delays: retry_delays(config.first_delay, config.max_delay),
            config,
            hints,
            sink,
            report: (*status.load_full()).clone(),
            status,
            sent: SentKubeletPods::default(),
            rejected_socket: None,
        }
    }

    /// Runs until the future is dropped.
    pub(super) async fn run(mut self) {
        loop {
            let Err(error) = self.watch().await;
            self.report_disconnected(&error);

            let delay = match error {
                // Each attempt makes the kubelet encode all those pods.
                UpstreamError::TooLarge(_) => self.config.max_list_interval,
                _ => self.retry_delays.next().unwrap_or(self.config.max_delay),
            };
            let next_attempt = Instant::now() + delay;
            self.report.next_attempt = Some(next_attempt);
            self.publish_report();
            tokio::time::sleep_until(next_attempt.into()).await;
        }
    }

    /// Connects to the kubelet, and sends the store its pods and their changes until the connection ends.
    /// Returns the reason.
    ///
    /// The events of the kubelet's watch do not always show whether a pod still exists. So this also gets
    /// such pods, and lists all pods from time to time, with one call at a time.
    async fn watch(&mut self) -> Result<Infallible, UpstreamError> {
        let channel = self.connect().await?;
        let (pods, mut watch) = KubeletWatch::open(channel.clone(), &self.config).await?;
        self.apply_list(pods, &HashSet::new());
        self.report_connected();

        let mut checks = KubeletChecks::new(&self.config, Instant::now());
        let hints = Arc::clone(&self.hints);
        loop {
            let (due, request) = checks.next_request();
            let can_call = checks.call.task.is_empty();
            tokio::select! {
                event = watch.next_event() => {
                    checks.schedule.record_change(Instant::now());
                    if let Some(doubted) = self.apply_event(&event?, &mut checks.call.newer) {
                        checks.doubt(doubted, Instant::now());
                    }
                }
                // Another part of the server asks for an early list.
                () = hints.notified() => checks.schedule.list_soon(Instant::now()),
                () = tokio::time::sleep_until(due.into()), if can_call => {
                    self.start_call(request, channel.clone(), &mut checks);
                }
                Some(joined) = checks.call.task.join_next() => {
                    let answer = joined.expect("the task neither panics nor is aborted");
                    self.apply_answer(answer, &mut checks)?;
                }
            }
        }
    }

    /// Starts the `GetPod` or `ListPods` call that is due, in a task. Skips a list if nothing has changed
    /// since the last one.
    fn start_call(&mut self, request: KubeletRequest, channel: Channel, checks: &mut KubeletChecks) {
        let KubeletChecks { doubts, call, schedule } = checks;
        call.started = Instant::now();
        // This collects the pods that have an event during the call, for which the answer may be outdated.
        call.newer = HashSet::new();
        match request {
            KubeletRequest::Get(uid) => {
                // The pod may leave the kubelet only some time after its last event, so schedule its next
                // get.
                doubts.advance(&uid, call.started);
                let timeout = self.config.call_timeout;
                call.task.spawn(async move {
                    let pod = watch::get(channel, &uid, timeout).await?;
                    Ok(KubeletAnswer::Get(uid, pod))
                });
            }
            KubeletRequest::List => {
                if self.skip_list(schedule) {
                    return;
                }
                let config = self.config.clone();
                call.task.spawn(async move {
                    let pods = watch::list(channel, &config).await?;
                    Ok(KubeletAnswer::List(pods))
                });
            }
        }
    }

    /// Applies the answer to the latest get or list. Returns the call's error if it ends the connection.
    fn apply_answer(
        &mut self,
        answer: Result<KubeletAnswer, UpstreamError>,
        checks: &mut KubeletChecks,
    ) -> Result<(), UpstreamError> {
        let KubeletChecks { doubts, call, schedule } = checks;
        match answer {
            // The pod had an event during the call, so the answer may be outdated.
            Ok(KubeletAnswer::Get(uid, _)) if call.newer.contains(&uid) => {}
            Ok(KubeletAnswer::Get(uid, pod)) => self.apply_get(&uid, pod.as_ref(), doubts),
            Ok(KubeletAnswer::List(pods)) => {
                self.apply_list(pods, &call.newer);
                schedule.listed(Instant::now(), call.started.elapsed());
            }
            // Other clients can exhaust the kubelet's rate limit.
            Err(UpstreamError::Call { status, .. }) if status.code() == Code::ResourceExhausted => {
                schedule.rejected(Instant::now());
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns whether the list that is due is left out, because nothing has changed since the last one.
    fn skip_list(&mut self, schedule: &mut ListSchedule) -> bool {
        let now = Instant::now();
        if self.config.api_server_activity.take_changes() {
            schedule.record_change(now);
        }
        let is_skipped = schedule.skip_at_rest(now);
        if is_skipped {
            self.report.current_at = Some(now);
            self.publish_report();
        }
        is_skipped
    }

    /// Connects to the kubelet. Remembers the socket of another pods-api, and fails at once while it stays.
    async fn connect(&mut self) -> Result<Channel, UpstreamError> {
        let socket = &self.config.socket;
        let version = socket_version(socket)?;
        if self.rejected_socket == Some(version) {
            return Err(UpstreamError::PodsApi(socket.clone()));
        }
        let channel = connect(socket, self.config.call_timeout).await;
        if let Err(UpstreamError::PodsApi(_)) = channel {
            self.rejected_socket = Some(version);
        }
        channel
    }

    /// Applies an event of the kubelet's watch. Usually sends the pod to the store, adds its UID to `newer`,
    /// the pods with an event since the last get or list began, and returns `None`.
    ///
    /// If the event leaves in doubt whether the pod exists, sends nothing and returns the UID, so that the
    /// caller asks the kubelet. Skips an invalid pod, and returns `None`.
    fn apply_event(&mut self, event: &WatchPodsEvent, newer: &mut HashSet<PodUid>) -> Option<PodUid> {
        let is_added = event.r#type() == EventType::Added;
        let is_modified = event.r#type() == EventType::Modified;
        if !is_added && !is_modified {
            // Even after DELETED, the kubelet may still list the pod, for example that of a finished job.
            let view = PodView::parse(&event.pod).ok()?;
            return Some(PodUid::from(&*view.uid));
        }

        let pod = read_or_skip(&event.pod, &self.config)?;
        // The kubelet also sends events for a pod that has left its list, until the containers have stopped.
        if !self.sent.is_proven(&pod, is_added) {
            return Some(pod.uid);
        }
        let update = self.sent.change(&pod);
        newer.insert(pod.uid);
        self.send(update);
        None
    }

    /// Applies the answer to a get. `pod` is `None` if the kubelet does not have the pod.
    fn apply_get(&mut self, uid: &PodUid, pod: Option<&Bytes>, doubts: &mut Doubts) {
        let update = match pod {
            Some(encoded) => {
                let Some(pod) = read_or_skip(encoded, &self.config) else { return };
                self.sent.change(&pod)
            }
            None => {
                let Some(removal) = self.sent.remove(uid) else { return };
                doubts.remove(uid);
                removal
            }
        };
        self.send(update);
    }

    fn apply_list(&mut self, pods: ListedPods, newer: &HashSet<PodUid>) {
        let pods = pods.report_invalid(&self.config);
        let update = self.sent.replace(&pods, newer);
        self.report.lists += 1;
        self.report.last_list = Some(Instant::now());
        self.report.current_at = self.report.last_list;
        self.send(update);
    }

    fn send(&mut self, update: Update) {
        (self.sink)(update);
        self.report.pods = self.sent.len();
        self.publish_report();
    }

    /// Reports that the watch is open and the store has the pods of its initial events.
    fn report_connected(&mut self) {
        (self.sink)(Update::Connected(SourceId::Upstream));
        self.report.link = UpstreamLink::Connected(Instant::now());
        self.report.problem = None;
        self.report.is_list_refused = false;
        self.report.watches += 1;
        self.publish_report();
        tracing::info!(socket = %self.config.socket.display(), pods = self.sent.len(), "connected to the kubelet's Pods API");
    }

    /// Logs that the connection to the kubelet has ended or could not be established, and updates the report.
    /// If there was a connection, also tells the store.
    fn report_disconnected(&mut self, error: &UpstreamError) {
        // An absence means that no kubelet serves the Pods API, for example because there is no socket. If a
        // kubelet has served it before, report a failure instead.
        let has_kubelet_left = error.is_absence() && self.report.had_kubelet(Instant::now());
        let error = if has_kubelet_left { &UpstreamError::Left } else { error };
        let problem = error.to_string();

        let is_new_problem = self.report.problem.as_ref() != Some(&problem);
        if let UpstreamLink::Connected(since) = self.report.link {
            if since.elapsed() >= HEALTHY_AFTER {
                self.retry_delays = retry_delays(self.config.first_delay, self.config.max_delay);
            }
            (self.sink)(Update::Disconnected(SourceId::Upstream));
            tracing::info!("disconnected from the kubelet's Pods API: {problem}");
        } else if is_new_problem {
            if error.is_expected() {
                tracing::debug!("no connection to the kubelet's Pods API: {problem}");
            } else {
                tracing::warn!("no connection to the kubelet's Pods API: {problem}");
            }
        }

        // A link that was failing already keeps the time of its first failure.
        let was_failing = matches!(self.report.link, UpstreamLink::Failing(_));
        if error.is_absence() {
            self.report.link = UpstreamLink::Absent;
        } else if !was_failing {
            self.report.link = UpstreamLink::Failing(Instant::now());
        }
        self.report.problem = Some(problem);
        self.report.is_list_refused = matches!(error, UpstreamError::TooLarge(_));
    }

    fn publish_report(&self) {
        self.status.store(Arc::new(self.report.clone()));
    }
}
