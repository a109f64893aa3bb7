//! The loop that keeps the store up to date with the container runtime: lists, reads, events and hints.
//!
//! One task on the `runtime` thread owns all state. It lists everything once a second, or every 30 seconds
//! while an event stream is open or [the kernel watches a quiet node](super::relist). While no runtime
//! answers, all pods keep their last state, except that the ends of containers come from the kernel.
//!
//! A runtime sends no events with CRI-O's defaults, for example. The kernel watches a quiet node only with
//! cgroup v2. On a machine without a kubelet, a limit that was set with `crictl update` can take ten minutes
//! to appear.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use pods_api_core::pod::status::RuntimeFacts;
use pods_api_core::pod::{PodUid, RuntimeHint, RuntimeLink, SourceId, Update};
use pods_api_process::causes::with_causes;
use pods_api_process::scheduling::ask_for_short_slice;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::mpsc;

use super::choice;
use super::client::{CriClient, CriError, Listing};
use super::events::{EventSource, StreamMessage};
use super::hints::RuntimeHints;
use super::pod_tracker::{ChangedPod, PodTracker};
use super::relist::Relist;
use super::report::RuntimeStatus;
use super::session::{MAX_RETRY_DELAY, RuntimeSession, STABLE_STREAM, TaskResult, retry_delays};
use super::source::{NodeView, RuntimeConfig};

/// Connects to the runtime, and sends the store every change of a pod.
pub(super) struct Reconciler<S> {
    config: RuntimeConfig,
    status: Arc<RuntimeStatus>,
    pods: PodTracker,
    hints: mpsc::Receiver<RuntimeHint>,
    /// The context of the current connection, or else of the last one.
    live: Arc<RuntimeLink>,
    /// The socket of the runtime that had the saved pods.
    relist: Relist,
    /// The number of dropped hints at the last check. If it has grown, the reconciler lists everything.
    dropped_hints: u64,
    /// Sends updates to the store. Blocks while the store's queue is full.
    sink: S,
    /// Whether the store has all pods of the first list. Later updates contain only changed pods.
    has_sent_all: bool,
    started: Instant,
}

impl<S: FnMut(Update)> Reconciler<S> {
    pub(super) fn new(
        config: RuntimeConfig,
        status: Arc<RuntimeStatus>,
        hints: mpsc::Receiver<RuntimeHint>,
        hint_sender: RuntimeHints,
        sink: S,
    ) -> Self {
        let live = RuntimeLink { facts: RuntimeFacts::default(), decisions: Arc::new(hint_sender) };
        Self {
            pods: PodTracker::new(config.exit_watcher.is_some()),
            relist: Relist::new(config.list_interval_with_events, Instant::now()),
            config,
            status,
            hints,
            live: Arc::new(live),
            dropped_hints: 0,
            sink,
            has_sent_all: false,
            started: Instant::now(),
        }
    }

    /// Follows the runtime with the node's pods until the future is dropped.
    pub(super) async fn run(mut self) {
        ask_for_short_slice();
        let config = self.config.clone();
        let status = self.status.clone();
        loop {
            tokio::select! {
                () = self.stay_connected() => {}
                socket = choice::wait_for_better(&config, &status) => self.config.sockets = vec![socket],
            }
        }
    }

    /// Connects and reconnects to the runtime until the future is dropped.
    async fn stay_connected(&mut self) {
        let mut delays = retry_delays();
        loop {
            let RuntimeConfig { sockets, call_timeout, .. } = self.config.clone();
            let error = match self.wait_disconnected(choice::connect(&sockets, call_timeout)).await {
                Ok(client) => {
                    self.report_connected(&client);
                    let connected_at = Instant::now();
                    let error = self.follow(client).await;
                    if connected_at.elapsed() >= STABLE_STREAM {
                        delays = retry_delays();
                    }
                    tracing::warn!(
                        error = with_causes(&error),
                        "lost the container runtime; until it is back, only the ends of containers are noticed"
                    );
                    error
                }
                Err(error) => self.explain_failed_connection(error),
            };
            self.report_disconnected(&error);
            self.limit_start_delay();

            let delay = delays.next().unwrap_or(MAX_RETRY_DELAY);
            let next_attempt = Instant::now() + delay;
            self.status.update(|report| report.next_attempt = Some(next_attempt));
            self.wait_disconnected(tokio::time::sleep_until(next_attempt.into())).await;
        }
    }

    /// If a runtime has answered before, a missing socket means that it has stopped. Other errors stay.
    fn explain_failed_connection(&self, error: CriError) -> CriError {
        let last_socket = self.status.report().socket;
        match (error, last_socket) {
            (CriError::NoSocket { .. }, Some(socket)) => CriError::Stopped { socket },
            (error, _) => error,
        }
    }

    /// Logs and reports a new connection. If it leads to another runtime than the last, forgets all pods.
    fn report_connected(&mut self, client: &CriClient) {
        let is_other_runtime = self.status.report().socket.is_some_and(|last| last != client.socket);
        if is_other_runtime {
            // Start as after the first connection, so that the store gets all pods of this runtime in one
            // update. If it got them one by one, those that are not read yet would count as absent.
            self.pods = PodTracker::new(self.config.exit_watcher.is_some());
            self.has_sent_all = false;
        }

        let version = &client.version;
        tracing::info!(
            socket = %client.socket.display(),
            runtime = version.name,
            version = version.version,
            "connected to the container runtime"
        );
        self.status.update(|report| {
            report.counts.sessions += 1;
            report.runtime = Some(version.clone());
            report.socket = Some(client.socket.clone());
            report.events = EventSource::None;
            report.error = None;
        });
    }

    fn report_disconnected(&self, error: &CriError) {
        let text = with_causes(error);
        self.status.update(|report| {
            let was_connected = report.runtime.is_some();
            if !was_connected && report.error.as_ref() != Some(&text) {
                tracing::warn!(error = text, "no container runtime answers; retrying until one does");
            }
            report.runtime = None;
            report.events = EventSource::None;
            report.error = Some(text.clone());
        });
    }

    /// If the first list of the runtime is late, makes the store publish pods without it. Call this after
    /// each failure, because the store refuses until another source has reported the status of a pod.
    fn limit_start_delay(&mut self) {
        let is_late = self.config.max_start_delay.is_some_and(|delay| self.started.elapsed() >= delay);
        if is_late && !self.has_sent_all {
            (self.sink)(Update::Disconnected(SourceId::Cri));
        }
    }

    /// Waits for `future` while there is no connection, and shows the ends of containers that the kernel
    /// reports.
    async fn wait_disconnected<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        let ended = self.pods.show_all_ends();
        self.send(ended);
        loop {
            tokio::select! {
                output = &mut future => return output,
                Some(hint) = self.hints.recv() => self.apply_hint(None, hint),
            }
        }
    }

    /// Follows the runtime until the connection is lost. Returns the error.
    async fn follow(&mut self, client: CriClient) -> CriError {
        let facts = self.facts_of(&client);
        self.live = Arc::new(RuntimeLink { facts, decisions: self.live.decisions.clone() });
        let mut session = RuntimeSession::new(client, &self.config);
        self.status.update(|report| report.expects_events = session.expects_events());
        self.pods.start_over();

        loop {
            let now = Instant::now();
            self.start_due_work(&mut session, now);
            let next_due = [session.next_due(), self.pods.next_due()].into_iter().flatten().min();
            tokio::select! {
                // Applies the messages of a stream before its end, which is the result of a task.
                biased;
                Some(message) = session.stream_messages.recv() => {
                    self.apply_stream_message(&mut session, message);
                }
                Some(joined) = session.tasks.join_next() => {
                    let Ok(result) = joined else { return CriError::Panicked };
                    if let Err(error) = self.apply_result(&mut session, result) {
                        self.report_failed_call(&error);
                        if error.is_connection_lost() {
                            return error;
                        }
                        self.limit_start_delay();
                    }
                }
                Some(hint) = self.hints.recv() => self.apply_hint(Some(session.events()), hint),
                // The next turn of the loop starts the work that has become due.
                () = tokio::time::sleep_until(next_due.unwrap_or(now).into()), if next_due.is_some() => {}
            }
        }
    }

    /// What the status rules need to know about the runtime of a new connection.
    fn facts_of(&self, client: &CriClient) -> RuntimeFacts {
        let uptime = Duration::try_from(clock_gettime(ClockId::Boottime)).ok();
        RuntimeFacts {
            booted: uptime.and_then(|uptime| Instant::now().checked_sub(uptime)),
            name: client.version.name.clone(),
            had_pods: self.config.former_socket.as_ref() == Some(&client.socket),
        }
    }

    /// Counts a failed call, and logs it if it is the first since the last successful list.
    fn report_failed_call(&self, error: &CriError) {
        let text = with_causes(error);
        let last_error = self.status.update(|report| {
            report.counts.failures += 1;
            report.error.replace(text.clone())
        });
        // A successful list clears the last error. `stay_connected` logs a lost connection.
        if last_error.is_none() && !error.is_connection_lost() {
            tracing::warn!(error = text, "a call to the container runtime failed");
        }
    }

    /// Starts the calls to the runtime that are due: the subscription to events, the list of all pods, reads
    /// of single pods, lookups of the pods of unknown containers, and requests for the first processes of
    /// containers.
    fn start_due_work(&mut self, session: &mut RuntimeSession, now: Instant) {
        self.pods.has_events = session.events() != EventSource::None;
        self.pods.advance(now);
        session.subscribe_if_due(now);

        // Other threads send hints about changed containers, and drop them if the queue is full. A full list
        // finds those changes.
        let dropped_hints = self.status.update(|report| report.counts.hints_dropped);
        let has_new_drops = dropped_hints != self.dropped_hints;
        self.dropped_hints = dropped_hints;
        let is_list_requested = self.pods.take_list_request();
        if is_list_requested || has_new_drops {
            session.request_list(now);
        }
        session.list_if_due(now, || self.can_skip_relist(now));

        while let Some((uid, known)) = self.pods.next_read() {
            self.status.update(|report| report.counts.reads += 1);
            session.start_read(uid, known);
        }
        while let Some(lookup) = self.pods.next_lookup() {
            session.start_lookup(lookup);
        }
        while let Some(id) = self.pods.next_first_process() {
            session.ask_for_first_process(id);
        }

        self.status.update(|report| report.kernel_exits.clone_from(self.pods.kernel_exits()));
        self.send_all_when_read(session);
    }

    /// Whether the relist that is due can be skipped, because the kernel watches a quiet node.
    fn can_skip_relist(&mut self, now: Instant) -> bool {
        let Some(NodeView { served, kernel }) = &self.config.node else { return false };
        let is_watched = || {
            let Some(watched) = kernel.watched_containers() else { return false };
            self.pods.is_watched(|id| watched.contains(id))
        };
        let snapshot = served.load();
        let hints = self.status.update(|report| report.counts.hints);
        self.relist.can_skip(&snapshot, hints, is_watched, now)
    }

    fn apply_stream_message(&mut self, session: &mut RuntimeSession, message: StreamMessage) {
        match message {
            StreamMessage::Subscribed(source) => {
                tracing::info!(source = source.as_str(), "subscribed to events of the container runtime");
                self.status.update(|report| report.events = source);
                session.record_open_stream(source);
            }
            StreamMessage::Event(event) => {
                self.status.update(|report| report.counts.events += 1);
                let change = self.pods.apply_event(event, Instant::now());
                self.send(change);
            }
        }
    }

    /// Applies the result of a task, and sends the store the pods that it changes.
    ///
    /// Returns the error of a failed list, read or lookup, after it has arranged for another attempt.
    fn apply_result(&mut self, session: &mut RuntimeSession, result: TaskResult) -> Result<(), CriError> {
        let now = Instant::now();
        self.status.record_result(&result);
        match result {
            TaskResult::List(Ok(list)) => self.apply_list(session, &list, now),
            TaskResult::List(Err(error)) => {
                session.record_failed_list(now);
                return Err(error);
            }
            TaskResult::Read(uid, Ok(read)) => {
                let change = self.pods.apply_read(&uid, read, now);
                self.send(change);
            }
            TaskResult::Read(uid, Err(error)) => {
                self.fail_read(&uid, &error, now);
                return Err(error);
            }
            TaskResult::Lookup(lookup, Ok(found)) => self.pods.apply_lookup(&lookup, found, now),
            TaskResult::Lookup(lookup, Err(error)) => {
                self.pods.fail_lookup(&lookup);
                return Err(error);
            }
            TaskResult::FirstProcess(id, Ok(first)) => {
                self.pods.apply_first_process(&id, first.is_some(), now);
                if let Some(pid) = first
                    && let Some(watcher) = &self.config.exit_watcher
                {
                    watcher.watch(id, pid);
                }
            }
            // The container may be gone. If the runtime is in trouble, lists and reads report that.
            TaskResult::FirstProcess(id, Err(_)) => self.pods.fail_first_process(&id),
            TaskResult::Stream(source, status) => {
                session.record_ended_stream(source, &status);
                self.status.update(|report| {
                    report.counts.streams_lost += 1;
                    report.events = EventSource::None;
                    report.expects_events = session.expects_events();
                });
            }
        }
        Ok(())
    }

    /// Applies a full list, and sends the store the pods that are gone.
    fn apply_list(&mut self, session: &mut RuntimeSession, list: &Listing, now: Instant) {
        session.record_list();
        if !list.pods.is_empty() {
            // This runtime has pods, so reconnect only to its socket. Otherwise, another runtime without pods
            // could take its place while it is down.
            self.config.sockets = vec![session.client.socket.clone()];
        }

        let removed = self.pods.apply_list(list, session.refresh_interval());
        self.status.update(|report| {
            report.counts.lists += 1;
            report.last_list = Some(now);
            report.last_list_took = now.duration_since(list.requested_at);
            report.pods = list.pods.len();
            report.error = None;
        });
        self.send(removed);
    }

    /// Applies a failed read. If the runtime has not answered, shows the ends that the kernel has reported.
    fn fail_read(&mut self, uid: &PodUid, error: &CriError, now: Instant) {
        let change = self.pods.fail_read(uid, now);
        self.send(change);
        if matches!(error, CriError::Timeout { .. }) {
            let ended = self.pods.show_ends(uid);
            self.send(ended);
        }
    }

    /// `events` is `None` while there is no connection.
    fn apply_hint(&mut self, events: Option<EventSource>, hint: RuntimeHint) {
        let change = self.pods.apply_hint(hint, events, Instant::now(), SystemTime::now());
        self.send(change);
    }

    /// Sends changed pods to the store. Drops them before [`Self::send_all_when_read`] has sent all pods.
    fn send(&mut self, pods: impl IntoIterator<Item = ChangedPod>) {
        let pods: Vec<_> = pods.into_iter().map(|(uid, pod)| (uid, self.live.wrap(pod))).collect();
        if self.has_sent_all && !pods.is_empty() {
            (self.sink)(Update::Live { pods });
        }
    }

    /// Sends all pods to the store, once, as soon as every pod of the first list has been read.
    fn send_all_when_read(&mut self, session: &RuntimeSession) {
        let Some(pods) = self.pods.take_initial_pods() else { return };
        self.has_sent_all = true;
        tracing::info!(pods = pods.len(), "read every pod in the container runtime");
        let pods = pods.into_iter().map(|(uid, pod)| (uid, self.live.wrap(pod))).collect();
        let absent = self.live.wrap(Some(session.absent_pod()));
        (self.sink)(Update::LiveSet { pods, absent });
    }
}
