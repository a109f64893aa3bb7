//! The loop of the `upstream` thread: connects, reads all pods, then handles the events of the watch and confirms
//! them with gets and lists.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pods_api_proto::v1alpha1::{EventType, WatchPodsEvent};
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
use crate::pod::{ArcCell, PodUid, SourceId, Update};
use crate::util::dial::retry_delays;
use crate::util::file_version::FileVersion;
use crate::wire::PodView;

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

/// The latest call of `ListPods` or `GetPod`. There is one at a time, so their answers are in order.
struct KubeletCall {
    /// Empty after the call has ended.
    task: JoinSet<Result<KubeletAnswer, UpstreamError>>,
    started: Instant,
    /// The pods that had an event since the call started, so the answer may be older.
    newer: HashSet<PodUid>,
}

enum KubeletAnswer {
    /// `None` if the kubelet does not have the pod.
    Get(PodUid, Option<Bytes>),
    List(ListedPods),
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
            self.end(&error);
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

    /// Connects and handles events until the connection ends. Returns the reason.
    async fn watch(&mut self) -> Result<Infallible, UpstreamError> {
        let timeout = self.config.call_timeout;
        let channel = self.connect().await?;
        let (pods, mut watch) = KubeletWatch::open(channel.clone(), &self.config).await?;
        self.apply_list(pods, &HashSet::new());
        self.report_connected();
        let mut schedule = ListSchedule::new(&self.config, Instant::now());
        let mut call = KubeletCall { task: JoinSet::new(), started: Instant::now(), newer: HashSet::new() };
        let (hints, mut doubts) = (Arc::clone(&self.hints), Doubts::default());
        loop {
            let (due, doubted) = doubts.first().filter(|(due, _)| *due < schedule.next).unzip();
            tokio::select! {
                event = watch.next_event() => {
                    schedule.record_change(Instant::now());
                    let doubted = self.apply_event(&event?, &mut call.newer);
                    if doubted.is_some_and(|uid| !doubts.add(uid, Instant::now())) {
                        schedule.list_soon(Instant::now());
                    }
                }
                () = hints.notified() => schedule.list_soon(Instant::now()),
                () = tokio::time::sleep_until(due.unwrap_or(schedule.next).into()), if call.task.is_empty() => {
                    call.started = Instant::now();
                    call.newer = HashSet::new();
                    let channel = channel.clone();
                    if let Some(uid) = doubted {
                        doubts.advance(&uid, call.started);
                        call.task.spawn(async move {
                            let pod = watch::get(channel, &uid, timeout).await?;
                            Ok(KubeletAnswer::Get(uid, pod))
                        });
                    } else if !self.skip_list(&mut schedule) {
                        let config = self.config.clone();
                        call.task.spawn(async move {
                            let pods = watch::list(channel, &config).await?;
                            Ok(KubeletAnswer::List(pods))
                        });
                    }
                }
                Some(result) = call.task.join_next() => {
                    match result.expect("the task neither panics nor is aborted") {
                        Ok(KubeletAnswer::Get(uid, _)) if call.newer.contains(&uid) => {}
                        Ok(KubeletAnswer::Get(uid, pod)) => self.apply_get(&uid, pod.as_ref(), &mut doubts),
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
                }
            }
        }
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

    /// Returns the event's pod if the event does not show whether it exists. The kubelet may still list a pod after
    /// DELETED, for example that of a finished job.
    fn apply_event(&mut self, event: &WatchPodsEvent, newer: &mut HashSet<PodUid>) -> Option<PodUid> {
        let is_added = event.r#type() == EventType::Added;
        if !is_added && event.r#type() != EventType::Modified {
            return Some(PodUid::from(&*PodView::parse(&event.pod).ok()?.uid));
        }
        let pod = read_or_skip(&event.pod, &self.config)?;
        if !self.sent.is_proven(&pod, is_added) {
            return Some(pod.uid);
        }
        let update = self.sent.change(&pod);
        newer.insert(pod.uid);
        self.send(update);
        None
    }

    fn apply_get(&mut self, uid: &PodUid, pod: Option<&Bytes>, doubts: &mut Doubts) {
        let update = match pod {
            Some(pod) => read_or_skip(pod, &self.config).map(|pod| self.sent.change(&pod)),
            None => self.sent.remove(uid).inspect(|_| doubts.remove(uid)),
        };
        update.into_iter().for_each(|update| self.send(update));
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
        self.report.watches += 1;
        self.publish_report();
        tracing::info!(socket = %self.config.socket.display(), pods = self.sent.len(), "connected to the kubelet's Pods API");
    }

    /// Reports that the connection ended, or could not be established.
    fn end(&mut self, error: &UpstreamError) {
        let had_kubelet = self.report.had_kubelet(Instant::now());
        let error = if error.is_absence() && had_kubelet { &UpstreamError::Left } else { error };
        let problem = error.to_string();
        if let UpstreamLink::Connected(since) = self.report.link {
            if since.elapsed() >= HEALTHY_AFTER {
                self.retry_delays = retry_delays(self.config.first_delay, self.config.max_delay);
            }
            (self.sink)(Update::Disconnected(SourceId::Upstream));
            tracing::info!("disconnected from the kubelet's Pods API: {problem}");
        } else if self.report.problem.as_ref() != Some(&problem) {
            if error.is_expected() {
                tracing::debug!("no connection to the kubelet's Pods API: {problem}");
            } else {
                tracing::warn!("no connection to the kubelet's Pods API: {problem}");
            }
        }
        self.report.link = match self.report.link {
            _ if error.is_absence() => UpstreamLink::Absent,
            UpstreamLink::Failing(since) => UpstreamLink::Failing(since),
            UpstreamLink::Connected(_) | UpstreamLink::Absent => UpstreamLink::Failing(Instant::now()),
        };
        self.report.problem = Some(problem);
    }

    fn publish_report(&self) {
        self.status.store(Arc::new(self.report.clone()));
    }
}
