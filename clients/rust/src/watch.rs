//! Follows the server with one call of `WatchPods` after the other.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, WatchPodsEvent, WatchPodsRequest};
use prost::Message as _;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;
use tonic::{Code, Status, Streaming};

use crate::options::Connector;
use crate::{Error, Options, Pod, PodExt as _};

/// Jitter adds up to as much again.
const LONGEST_RETRY: Duration = Duration::from_secs(2);
const RETRIES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(LONGEST_RETRY)
    .without_max_times()
    .with_jitter();
/// An administrator can end a refusal. An agent that only reads its cache must not stay stale after that.
const RETRY_AFTER_REFUSAL: Duration = Duration::from_secs(30);
/// The time between two syncs at the kubelet doubles from the first to the longest.
const FIRST_RESYNC: Duration = Duration::from_secs(1);
const LONGEST_RESYNC: Duration = Duration::from_secs(30);

/// An event of a [`Watch`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// A sync begins. Drop the pods of an earlier one that has not ended.
    SyncStarted,
    /// A pod of the sync.
    SyncPod(Arc<Pod>),
    /// The sync has ended. Its pods replace all others.
    SyncDone,
    /// The watch continues after an error, with the changes that it has missed.
    Resumed,
    /// A pod is new, or has changed.
    Updated(Arc<Pod>),
    /// A pod has left the node. It has only its name, namespace and UID.
    Deleted(Arc<Pod>),
}

/// The events of the node's pods, also across lost connections and restarts of the server.
///
/// A watch stores no pods, and reads only as fast as its owner. Most agents need a [`Cache`](crate::Cache) instead.
#[derive(Debug)]
#[must_use]
pub struct Watch {
    connector: Connector,
    resumes: bool,
    coalesces: bool,
    call: Option<Call>,
    revision: Option<u64>,
    /// The next call continues after this revision. With 0, it begins with all pods.
    resume_after: u64,
    /// When the next call may begin, or when the current one has begun.
    begin: Instant,
    retries: ExponentialBackoff,
    /// The last time between two syncs at the kubelet.
    resync: Duration,
}

#[derive(Debug)]
struct Call {
    events: Streaming<WatchPodsEvent>,
    is_syncing: bool,
    /// The UIDs that this call has added, if the server is the kubelet.
    of_kubelet: Option<HashSet<String>>,
    /// When the next sync at the kubelet is due.
    end: Option<Instant>,
}

impl Watch {
    /// Creates a watch. It connects at the first [`recv`](Self::recv).
    pub fn new(options: Options) -> Self {
        Self {
            connector: Connector::new(options),
            resumes: true,
            coalesces: false,
            call: None,
            revision: None,
            resume_after: 0,
            begin: Instant::now(),
            retries: RETRIES.build(),
            resync: Duration::ZERO,
        }
    }

    /// Sets whether the watch asks for the missed changes after an error, instead of a sync. The default is `true`.
    pub fn resume(self, resumes: bool) -> Self {
        Self { resumes, resume_after: 0, ..self }
    }

    /// Sets whether a slow watch skips to the newest state of each pod, instead of failing. The default is `false`.
    pub fn coalesce(self, coalesces: bool) -> Self {
        Self { coalesces, ..self }
    }

    /// The last revision that a sync or an event has had. The kubelet has none.
    pub fn revision(&self) -> Option<u64> {
        self.revision
    }

    /// Waits for the next event. It is cancel safe.
    ///
    /// # Errors
    ///
    /// The server is away, or has rejected or ended the watch. The next call waits for a backoff, and connects again.
    pub async fn recv(&mut self) -> Result<Event, Error> {
        loop {
            let error = match self.step().await {
                Ok(Some(event)) => return Ok(event),
                Ok(None) => continue,
                Err(error) => error,
            };
            self.call = None;
            if matches!(&error, Error::Call(status) if status.code() == Code::OutOfRange)
                && self.resume_after != 0
            {
                self.resume_after = 0;
                continue;
            }
            if self.begin.elapsed() > LONGEST_RETRY {
                self.retries = RETRIES.build();
            }
            let pause = self.retries.next().unwrap_or(LONGEST_RETRY);
            self.begin = Instant::now() + if error.is_refusal() { RETRY_AFTER_REFUSAL } else { pause };
            return Err(error);
        }
    }

    async fn open(&mut self) -> Result<Event, Error> {
        sleep_until(self.begin).await;
        let mut request = self.connector.request(WatchPodsRequest {})?;
        if self.resumes {
            request.metadata_mut().insert("x-pods-api-resume", self.resume_after.into());
        }
        if self.coalesces {
            request.metadata_mut().insert("x-pods-api-slow", MetadataValue::from_static("coalesce"));
        }
        let channel = self.connector.connect(configure).await?;
        let mut client = PodsClient::new(channel).max_decoding_message_size(usize::MAX);
        let (header, events, _) = client.watch_pods(request).await.map_err(Error::Call)?.into_parts();
        let revision = header.get("x-pods-api-revision").and_then(|value| value.to_str().ok()?.parse().ok());
        let is_syncing = self.resume_after == 0 || revision.is_none();
        self.call =
            Some(Call { events, is_syncing, of_kubelet: revision.is_none().then(HashSet::new), end: None });
        if !is_syncing {
            return Ok(Event::Resumed);
        }
        self.revision = revision;
        Ok(Event::SyncStarted)
    }

    /// Opens a call, or reads one of its messages.
    async fn step(&mut self) -> Result<Option<Event>, Error> {
        let Some(call) = &mut self.call else { return self.open().await.map(Some) };
        let Some(message) = call.receive().await.map_err(Error::Call)? else {
            self.call = None;
            return Ok(None);
        };
        // After an event without a revision, an older revision would bring back states that are over.
        self.resume_after = if self.resumes { message.revision } else { 0 };
        if message.revision != 0 {
            self.revision = Some(message.revision);
        }
        let kind = message.r#type();
        if kind == EventType::InitialSyncComplete {
            if !std::mem::take(&mut call.is_syncing) {
                self.resume_after = 0;
                return Err(Error::Call(Status::internal(
                    "the server has ended a sync that it has not begun",
                )));
            }
            if call.of_kubelet.is_some() {
                self.resync = (self.resync * 2).clamp(FIRST_RESYNC, LONGEST_RESYNC);
                call.end = Some(Instant::now() + self.resync);
            }
            return Ok(Some(Event::SyncDone));
        }
        let pod = decode(message).inspect_err(|_| self.resume_after = 0).map_err(Error::Call)?;
        let Some(pod) = pod else { return Ok(None) };
        // At the kubelet, only a sync shows which pods exist. It sends DELETED for a finished pod that it keeps, nothing
        // when that pod leaves, and MODIFIED for a pod that was deleted by force.
        if let Some(known) = &mut call.of_kubelet {
            if kind == EventType::Added {
                known.insert(pod.uid().to_owned());
            } else if kind == EventType::Deleted || !known.contains(pod.uid()) {
                self.resync = FIRST_RESYNC;
                call.end = call.end.map(|end| end.min(Instant::now() + FIRST_RESYNC));
                return Ok(None);
            }
        }
        Ok(Some(match kind {
            EventType::Deleted => Event::Deleted(pod),
            _ if call.is_syncing => Event::SyncPod(pod),
            _ => Event::Updated(pod),
        }))
    }
}

impl Call {
    /// Returns `None` when the next sync is due.
    async fn receive(&mut self) -> Result<Option<WatchPodsEvent>, Status> {
        let message = async {
            self.events.message().await?.ok_or_else(|| Status::unavailable("the server has ended the watch"))
        };
        match self.end {
            None => message.await.map(Some),
            // A timeout does not elapse while messages are ready.
            Some(end) if end <= Instant::now() => Ok(None),
            Some(end) => timeout_at(end, message).await.ok().transpose(),
        }
    }
}

fn configure(endpoint: Endpoint) -> Endpoint {
    endpoint
        // With a small window, the server notices a slow watch before many old events wait here.
        .initial_stream_window_size(65_535)
        // The kubelet closes a connection after several such pings, but no watch of it lasts that long.
        .http2_keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(10))
        .keep_alive_while_idle(true)
}

fn decode(message: WatchPodsEvent) -> Result<Option<Arc<Pod>>, Status> {
    if message.r#type() == EventType::Unspecified {
        return Ok(None);
    }
    match Pod::decode(message.pod) {
        Ok(pod) if pod.uid().is_empty() => Err(Status::permission_denied(
            "pods have no UID; add metadata.uid to the fields of the access rule",
        )),
        Ok(pod) => Ok(Some(Arc::new(pod))),
        Err(error) => {
            // One pod must not keep all others from the agent.
            tracing::warn!(%error, "ignoring a pod that cannot be decoded");
            Ok(None)
        }
    }
}
