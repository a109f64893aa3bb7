//! Follows the server with one call of `WatchPods` after the other.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use pods_api_proto::podsapi::v1::WhoAmIRequest;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, WatchPodsEvent, WatchPodsRequest};
use prost::Message as _;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

use crate::connector::{Connector, Purpose};
use crate::kubelet::{KubeletCall, is_static};
use crate::rule::HiddenFields;
use crate::store::DeletedPod;
use crate::{Error, Options, Pod, PodExt as _};

/// Jitter adds up to as much again.
pub(crate) const LONGEST_RETRY: Duration = Duration::from_secs(2);
pub(crate) const RETRIES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(LONGEST_RETRY)
    .without_max_times()
    .with_jitter();
/// An administrator can end a refusal. An agent that only reads its cache must not stay stale after that.
pub(crate) const RETRY_AFTER_REFUSAL: Duration = Duration::from_secs(30);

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
    /// A pod has left the node, or no longer matches the label selector. Rely only on its name, namespace and
    /// UID.
    Deleted(Arc<Pod>),
}

/// The events of the node's pods, also across lost connections and restarts of the server.
///
/// A watch stores no pods, and reads only as fast as its owner. Most agents need a [`Cache`](crate::Cache)
/// instead.
#[derive(Debug)]
#[must_use]
pub struct Watch {
    options: Options,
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
    /// The last call of the kubelet, from its planned end until the next call.
    last_of_kubelet: Option<KubeletCall>,
    /// Whether the last complete sync, or an event since then, had a pod of the API server.
    has_api_pods: bool,
    /// What the access rule hides in the current sync. `None` if the owner does not need to know.
    hidden: Option<HiddenFields>,
    /// The deleted pods of the current sync. `None` if the owner does not want them.
    deleted: Option<VecDeque<DeletedPod>>,
}

#[derive(Debug)]
struct Call {
    events: Streaming<WatchPodsEvent>,
    is_syncing: bool,
    /// Whether the sync has had a pod of the API server.
    has_api_pods: bool,
    /// `None` if the server is pods-api.
    of_kubelet: Option<KubeletCall>,
}

impl Watch {
    /// Creates a watch. It connects at the first [`recv`](Self::recv).
    pub fn new(options: Options) -> Self {
        Self {
            connector: Connector::new(&options, Purpose::Watch),
            options,
            resumes: true,
            coalesces: false,
            call: None,
            revision: None,
            resume_after: 0,
            begin: Instant::now(),
            retries: RETRIES.build(),
            last_of_kubelet: None,
            has_api_pods: false,
            hidden: None,
            deleted: None,
        }
    }

    /// Lets the watch ask for its access rule before each sync.
    pub(crate) fn with_hidden_fields(self) -> Self {
        Self { hidden: Some(HiddenFields::default()), ..self }
    }

    pub(crate) fn hidden_fields(&self) -> HiddenFields {
        self.hidden.clone().unwrap_or_default()
    }

    /// Lets each sync ask for the pods that were deleted recently, if the options keep deleted pods.
    pub(crate) fn with_deleted_pods(self) -> Self {
        let retention = self.options.retention;
        let keeps_deleted = retention.pods > 0 && !retention.time.is_zero();
        Self { deleted: keeps_deleted.then(VecDeque::new), ..self }
    }

    pub(crate) fn take_deleted_pods(&mut self) -> Vec<DeletedPod> {
        self.deleted.as_mut().map(std::mem::take).unwrap_or_default().into()
    }

    /// Sets whether the watch asks for the missed changes after an error, instead of a sync. The default is
    /// `true`.
    #[doc(hidden)]
    pub fn resume(self, resumes: bool) -> Self {
        Self { resumes, resume_after: 0, ..self }
    }

    /// Sets whether a slow watch skips to the newest state of each pod, instead of failing. The default is
    /// `false`.
    #[doc(hidden)]
    pub fn coalesce(self, coalesces: bool) -> Self {
        Self { coalesces, ..self }
    }

    /// The last revision that a sync or an event has had. The kubelet has none.
    #[doc(hidden)]
    pub fn revision(&self) -> Option<u64> {
        self.revision
    }

    /// Waits for the next event. It is cancel safe.
    ///
    /// # Errors
    ///
    /// The server is unreachable, or has rejected or ended the watch. The next call waits for a backoff, and
    /// connects again.
    pub async fn recv(&mut self) -> Result<Event, Error> {
        loop {
            let error = match self.step().await {
                Ok(Some(event)) => return Ok(event),
                Ok(None) => continue,
                Err(error) => error,
            };
            self.call = None;
            self.last_of_kubelet = None;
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
        // A sync that has not ended can have left some.
        self.take_deleted_pods();
        let with_deleted = self.deleted.is_some();
        let mut request = self.options.request_with_selectors(WatchPodsRequest { with_deleted })?;
        if self.resumes {
            request.metadata_mut().insert("x-pods-api-resume", self.resume_after.into());
        }
        if self.coalesces {
            request.metadata_mut().insert("x-pods-api-slow", MetadataValue::from_static("coalesce"));
        }
        let (channel, socket) = self.connector.connect(configure).await?;
        let mut client = PodsClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let (header, events, _) = client.watch_pods(request).await.map_err(Error::Call)?.into_parts();
        let revision = header.get("x-pods-api-revision").and_then(|value| value.to_str().ok()?.parse().ok());
        let is_syncing = self.resume_after == 0 || revision.is_none();
        if is_syncing && let Some(hidden) = &mut self.hidden {
            *hidden =
                if revision.is_some() { read_hidden_fields(channel).await? } else { HiddenFields::default() };
        }
        let last = self.last_of_kubelet.take();
        let mut of_kubelet = None;
        if revision.is_none() {
            let created = socket.metadata().and_then(|file| file.modified()).ok();
            of_kubelet = Some(KubeletCall::new(self.options.selector()?, created, last));
        }
        self.call = Some(Call { events, is_syncing, has_api_pods: false, of_kubelet });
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
            self.last_of_kubelet = self.call.take().and_then(|call| call.of_kubelet);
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
            if let Some(kubelet) = &mut call.of_kubelet {
                if kubelet.may_have_restarted && self.has_api_pods && !call.has_api_pods {
                    return Err(Error::OnlyStaticPods);
                }
                kubelet.schedule_sync();
            }
            self.has_api_pods = call.has_api_pods;
            return Ok(Some(Event::SyncDone));
        }
        let age = Duration::from_millis(message.deleted_ms_ago);
        let pod = match decode(message) {
            Ok(Some(pod)) => pod,
            Ok(None) => return Ok(None),
            Err(status) => {
                self.resume_after = 0;
                return Err(Error::Call(status));
            }
        };
        if kind == EventType::Deleted
            && call.is_syncing
            && call.of_kubelet.is_none()
            && let Some(deleted) = &mut self.deleted
        {
            self.options.retention.collect(deleted, pod, age);
            return Ok(None);
        }
        if kind == EventType::Added && !is_static(&pod) {
            self.has_api_pods = true;
            call.has_api_pods = true;
        }
        let kind = call.of_kubelet.as_mut().map_or(Some(kind), |kubelet| kubelet.translate(kind, &pod));
        Ok(kind.map(|kind| match kind {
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
        match self.of_kubelet.as_ref().and_then(|kubelet| kubelet.end) {
            None => message.await.map(Some),
            // A timeout does not elapse while messages are ready.
            Some(end) if end <= Instant::now() => Ok(None),
            Some(end) => timeout_at(end, message).await.ok().transpose(),
        }
    }
}

async fn read_hidden_fields(channel: Channel) -> Result<HiddenFields, Error> {
    match NodeClient::new(channel).who_am_i(WhoAmIRequest {}).await {
        // A rule has admitted the watch, so an answer without one is from the next server.
        Ok(identity) if identity.get_ref().rule.is_empty() => {
            Err(Error::Call(Status::unavailable("the server does not know the caller's access rule yet")))
        }
        Ok(identity) => Ok(HiddenFields::of_rule(&identity.get_ref().rule)),
        // A server without this call has no access rules.
        Err(status) if status.code() == Code::Unimplemented => Ok(HiddenFields::default()),
        Err(status) => Err(Error::Call(status)),
    }
}

pub(crate) fn configure(endpoint: Endpoint) -> Endpoint {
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
