//! The work on one connection to the runtime: the tasks that call it, its event stream, and when the next
//! list is due.
//!
//! Each call is a separate task, so that one that hangs blocks no other. [`super::reconcile`] owns the
//! session and receives the results.

use std::time::{Duration, Instant};

use pods_api_core::pod::status::RuntimePod;
use pods_api_core::pod::{ContainerId, Pid, PodUid};
use pods_api_net::dial;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Status;

use super::client::{CriClient, CriError, KnownPod, ListedPod, Listing, Lookup};
use super::events::{self, EventSource, StreamMessage};
use super::source::RuntimeConfig;

/// Stream messages that can be queued. When the queue is full, events wait in the runtime.
const STREAM_QUEUE_LENGTH: usize = 256;
/// The minimum time between the starts of two lists.
const MIN_LIST_INTERVAL: Duration = Duration::from_millis(2);
/// The time until a failed list is retried.
const FAILED_LIST_RETRY: Duration = Duration::from_secs(1);
/// The minimum time between a failed list and the next one, even if an event or a hint requests it. Without
/// this pause, they would put more load on a runtime that is in trouble.
const FAILED_LIST_PAUSE: Duration = Duration::from_millis(200);
/// A connection or an event stream that was open for this long works, so the delay before the next attempt
/// starts at its minimum again.
pub(super) const STABLE_STREAM: Duration = Duration::from_secs(10);
pub(super) const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
/// How often each pod is read even if no change is known.
const REFRESH: Duration = Duration::from_secs(60);
/// How often each pod is read while containerd sends events. These report changed limits, so only changes of
/// images need the additional reads.
const REFRESH_WITH_EVENTS: Duration = Duration::from_secs(600);

/// The result of a task.
pub(super) enum TaskResult {
    List(Result<Listing, CriError>),
    Read(PodUid, Result<(ListedPod, RuntimePod), CriError>),
    Lookup(Lookup, Result<Option<(PodUid, ListedPod)>, CriError>),
    FirstProcess(ContainerId, Result<Option<Pid>, CriError>),
    /// The event stream ended, or the runtime refused it.
    Stream(EventSource, Status),
}

/// The state of one connection. Dropping it cancels its tasks.
pub(super) struct RuntimeSession {
    pub(super) client: CriClient,
    pub(super) tasks: JoinSet<TaskResult>,
    pub(super) stream_messages: mpsc::Receiver<StreamMessage>,
    stream_sender: mpsc::Sender<StreamMessage>,
    /// The event sources that the runtime has not refused, in order of preference.
    sources: &'static [EventSource],
    stream: StreamState,
    stream_delays: backon::ExponentialBackoff,
    is_listing: bool,
    /// Whether the next list has another reason than the interval.
    is_list_requested: bool,
    /// When the last list started.
    last_list: Instant,
    next_list: Instant,
    /// No list starts before this time, not even a requested one.
    no_list_before: Instant,
    config: RuntimeConfig,
}

enum StreamState {
    /// The runtime has refused every source, or the configuration disables events.
    Unavailable,
    /// `subscribed_at` is `None` until the stream is open.
    Active {
        source: EventSource,
        subscribed_at: Option<Instant>,
    },
    RetryAt(Instant),
}

/// The delays between attempts to connect or subscribe.
pub(super) fn retry_delays() -> backon::ExponentialBackoff {
    dial::retry_delays(Duration::from_millis(50), MAX_RETRY_DELAY)
}

impl RuntimeSession {
    pub(super) fn new(client: CriClient, config: &RuntimeConfig) -> Self {
        let (stream_sender, stream_messages) = mpsc::channel(STREAM_QUEUE_LENGTH);
        let sources = if config.follow_events { events::sources(&client.version) } else { &[] };
        let now = Instant::now();
        Self {
            client,
            tasks: JoinSet::new(),
            stream_messages,
            stream_sender,
            sources,
            stream: StreamState::RetryAt(now),
            stream_delays: retry_delays(),
            is_listing: false,
            is_list_requested: true,
            last_list: now,
            next_list: now,
            no_list_before: now,
            config: config.clone(),
        }
    }

    /// Starts a call. If it panics, the reconciler connects again.
    fn spawn(&mut self, call: impl Future<Output = TaskResult> + Send + 'static) {
        self.tasks.spawn(pods_api_process::supervisor::isolated(call));
    }

    /// When the next list or the next attempt to subscribe is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let list = if self.is_listing { None } else { Some(self.next_list_start()) };
        let stream = match self.stream {
            StreamState::RetryAt(at) => Some(at),
            _ => None,
        };
        [list, stream].into_iter().flatten().min()
    }

    /// The view of every pod that the runtime does not have.
    pub(super) fn absent_pod(&self) -> RuntimePod {
        RuntimePod::absent(self.last_list)
    }

    /// Schedules a full list for this time, or as soon afterwards as one is allowed.
    pub(super) fn request_list(&mut self, at: Instant) {
        self.is_list_requested = true;
        self.next_list = self.next_list.min(at);
    }

    fn next_list_start(&self) -> Instant {
        self.next_list.max(self.no_list_before)
    }

    /// Starts a full list if one is due and none is in progress.
    ///
    /// If only the interval has made the list due, and no event stream is open, `can_skip` may leave it out.
    pub(super) fn list_if_due(&mut self, now: Instant, can_skip: impl FnOnce() -> bool) {
        if self.is_listing || self.next_list_start() > now {
            return;
        }
        self.next_list = now + self.list_interval(now);

        let was_requested = std::mem::take(&mut self.is_list_requested);
        let has_events = self.subscribed_at().is_some();
        if !was_requested && !has_events && can_skip() {
            return;
        }

        self.is_listing = true;
        self.last_list = now;
        self.no_list_before = now + MIN_LIST_INTERVAL;
        let client = self.client.clone();
        self.spawn(async move { TaskResult::List(client.list().await) });
    }

    /// The time from a list that starts `now` to the next one.
    fn list_interval(&self, now: Instant) -> Duration {
        let RuntimeConfig { list_interval, list_interval_with_events, second_list, .. } = self.config;
        match self.subscribed_at() {
            Some(at) if now.duration_since(at) < second_list => list_interval_with_events.min(second_list),
            Some(_) => list_interval_with_events,
            None => list_interval,
        }
    }

    /// Records that the list in progress has succeeded.
    pub(super) fn record_list(&mut self) {
        self.is_listing = false;
    }

    /// Records that the list in progress has failed, and schedules a retry.
    pub(super) fn record_failed_list(&mut self, now: Instant) {
        self.is_listing = false;
        self.request_list(now + FAILED_LIST_RETRY);
        self.no_list_before = now + FAILED_LIST_PAUSE;
    }

    /// Starts a read of one pod. See [`CriClient::read`].
    pub(super) fn start_read(&mut self, uid: PodUid, known: Option<KnownPod>) {
        let client = self.client.clone();
        self.spawn(async move {
            let result = client.read(&uid, known).await;
            TaskResult::Read(uid, result)
        });
    }

    /// Starts a lookup of the pod of a container or sandbox.
    pub(super) fn start_lookup(&mut self, lookup: Lookup) {
        let client = self.client.clone();
        self.spawn(async move {
            let owner = client.find_pod_of(&lookup).await;
            TaskResult::Lookup(lookup, owner)
        });
    }

    /// Asks for the first process of a container.
    pub(super) fn ask_for_first_process(&mut self, id: ContainerId) {
        let client = self.client.clone();
        self.spawn(async move {
            let first = client.first_process(&id).await;
            TaskResult::FirstProcess(id, first)
        });
    }

    /// How often each pod has to be read even if no change is known.
    pub(super) fn refresh_interval(&self) -> Duration {
        if self.events() == EventSource::Containerd { REFRESH_WITH_EVENTS } else { REFRESH }
    }

    /// When the open event stream was opened. `None` if none is open.
    fn subscribed_at(&self) -> Option<Instant> {
        match self.stream {
            StreamState::Active { subscribed_at, .. } => subscribed_at,
            StreamState::Unavailable | StreamState::RetryAt(_) => None,
        }
    }

    /// The event stream that is open.
    pub(super) fn events(&self) -> EventSource {
        match self.stream {
            StreamState::Active { source, subscribed_at: Some(_) } => source,
            _ => EventSource::None,
        }
    }

    /// Whether the runtime may still send events.
    pub(super) fn expects_events(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Subscribes to the preferred event source if an attempt is due.
    pub(super) fn subscribe_if_due(&mut self, now: Instant) {
        let is_due = matches!(self.stream, StreamState::RetryAt(at) if at <= now);
        if !is_due {
            return;
        }
        let Some(source) = self.sources.first().copied() else {
            self.stream = StreamState::Unavailable;
            return;
        };
        self.stream = StreamState::Active { source, subscribed_at: None };
        let stream = events::follow(self.client.clone(), source, self.stream_sender.clone());
        self.spawn(async move { TaskResult::Stream(source, stream.await) });
    }

    /// Records that the stream is open, and requests a list, which finds the earlier changes.
    pub(super) fn record_open_stream(&mut self, source: EventSource) {
        let now = Instant::now();
        self.stream = StreamState::Active { source, subscribed_at: Some(now) };
        self.request_list(now);
    }

    /// Records that the stream has ended, and schedules the next attempt. A refused source is not tried
    /// again.
    pub(super) fn record_ended_stream(&mut self, source: EventSource, status: &Status) {
        let now = Instant::now();
        let source = source.as_str();
        let was_stable = self.subscribed_at().is_some_and(|at| now.duration_since(at) >= STABLE_STREAM);
        if was_stable {
            self.stream_delays = retry_delays();
        }

        if events::is_refusal(status) {
            tracing::info!(source, code = ?status.code(), "the container runtime refused its event stream");
            // The refused source is the first one. Try the next one at once.
            self.sources = self.sources.get(1..).unwrap_or_default();
            self.stream = StreamState::RetryAt(now);
        } else {
            tracing::warn!(
                source,
                error = status.message(),
                "the event stream of the container runtime ended; retrying"
            );
            let delay = self.stream_delays.next().unwrap_or(MAX_RETRY_DELAY);
            self.stream = StreamState::RetryAt(now + delay);
        }

        // A list finds the changes that the stream has not reported.
        self.request_list(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// Returns whether the session starts a list at this time.
    fn starts_list(session: &mut RuntimeSession, now: Instant) -> bool {
        let tasks = session.tasks.len();
        session.list_if_due(now, || false);
        session.tasks.len() > tasks
    }

    #[tokio::test]
    async fn list_that_is_requested_during_a_failing_one_waits_too() {
        let (client, _runtime) = CriClient::unanswered().await;
        let mut session = RuntimeSession::new(client, &RuntimeConfig::new(Vec::new()));
        let start = Instant::now();
        assert!(starts_list(&mut session, start));
        let requested_at = start + 50 * MILLISECOND;
        session.request_list(requested_at);
        assert!(!starts_list(&mut session, requested_at), "the first list is in progress");

        let failed_at = start + 100 * MILLISECOND;
        session.record_failed_list(failed_at);
        assert!(!starts_list(&mut session, failed_at));
        session.request_list(failed_at);
        assert!(!starts_list(&mut session, failed_at + 199 * MILLISECOND));
        assert!(starts_list(&mut session, failed_at + 200 * MILLISECOND));
    }

    #[tokio::test]
    async fn change_before_the_subscription_is_found_by_a_second_list() {
        let (client, _runtime) = CriClient::unanswered().await;
        let config = RuntimeConfig::new(Vec::new());
        let mut session = RuntimeSession::new(client, &config);
        session.record_open_stream(EventSource::Containerd);
        let mut listed_at = session.subscribed_at().unwrap();
        assert!(starts_list(&mut session, listed_at));

        for interval in [config.second_list, config.list_interval_with_events] {
            session.record_list();
            assert!(!starts_list(&mut session, listed_at + (interval - MILLISECOND)), "{interval:?}");
            listed_at += interval;
            assert_eq!(session.next_due(), Some(listed_at));
            assert!(starts_list(&mut session, listed_at), "{interval:?}");
        }
    }
}
