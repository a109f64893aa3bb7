//! The container runtime's events: containerd's native event stream, or CRI's GetContainerEvents.
//!
//! containerd sends its native events to every subscriber. containerd 1.7 sends each event of its CRI stream
//! to only one subscriber, so this server would take events away from the kubelet. The server uses the CRI
//! stream with other runtimes. It also uses it with containerd 2.0 and later, which send each event to all,
//! if the native service refuses.
//!
//! An event causes a read of the pod. Only the exit of a container's first process is also shown before that
//! read. Runs on the `runtime` thread.

use std::time::{Duration, Instant};

use pods_api_core::pod::ContainerId;
use pods_api_core::pod::status::{Exit, UnixNanos};
use pods_api_proto::containerd::events::{TaskDelete, TaskExit};
use pods_api_proto::containerd::services::events::v1::events_client::EventsClient;
use pods_api_proto::containerd::services::events::v1::{Envelope, SubscribeRequest};
use pods_api_proto::runtime::v1 as cri;
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::client::{CriClient, RuntimeVersion, subscribe};

const CONTAINERD: &str = "containerd";
/// The containerd namespace of everything that was created through CRI.
const KUBERNETES_NAMESPACE: &str = "k8s.io";
const FILTERS: [&str; 2] = [
    "namespace==k8s.io,topic~=\"^/tasks/(start|exit|oom|delete)$\"",
    "namespace==k8s.io,topic~=\"^/containers/(create|update|delete)$\"",
];
/// How long a runtime has to refuse a stream. Many runtimes answer a subscription only with the first event,
/// so a stream counts as open if it has not been refused within this time. CRI-O, in its default
/// configuration, refuses by ending the stream at once.
const REFUSAL_WINDOW: Duration = Duration::from_secs(1);

/// Where events come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EventSource {
    /// There are no events. Only lists show changes.
    #[default]
    None,
    /// containerd's native service.
    Containerd,
    /// CRI's GetContainerEvents.
    Cri,
}

impl EventSource {
    /// The name in logs, /readyz and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Containerd => "containerd",
            Self::Cri => "cri",
        }
    }
}

/// A change of a container or sandbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RuntimeEvent {
    Created(ContainerId),
    Started(ContainerId),
    /// The container's first process exited.
    Exited(ContainerId, Exit),
    /// The container or sandbox ended. The event has no exit code.
    Stopped(ContainerId),
    OutOfMemory(ContainerId),
    Removed(ContainerId),
    /// The container's configuration changed, for example its limits.
    Updated(ContainerId),
}

/// What an event stream sends to the reconciler.
#[derive(Debug)]
pub(super) enum StreamMessage {
    /// The stream is open. From now on the runtime reports every change.
    Subscribed(EventSource),
    Event(RuntimeEvent),
}

/// The event sources to try with a runtime, in order of preference.
pub(super) fn sources(version: &RuntimeVersion) -> &'static [EventSource] {
    let major_text = version.version.trim_start_matches('v').split('.').next();
    let major: u32 = major_text.and_then(|text| text.parse().ok()).unwrap_or_default();
    match &*version.name {
        CONTAINERD if major >= 2 => &[EventSource::Containerd, EventSource::Cri],
        CONTAINERD => &[EventSource::Containerd],
        _ => &[EventSource::Cri],
    }
}

/// Whether the runtime refused a stream for good: it does not have the service, or denies access to it.
pub(super) fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::Unimplemented | Code::PermissionDenied | Code::Unauthenticated)
}

/// Subscribes to one event source and forwards its events until the stream ends. Returns the reason.
///
/// `messages` is bounded. When it is full, this waits, and events queue up in the runtime.
pub(super) async fn follow(
    client: CriClient,
    source: EventSource,
    messages: mpsc::Sender<StreamMessage>,
) -> Status {
    let result = match source {
        EventSource::Containerd => {
            let mut service = EventsClient::new(client.channel);
            let request = SubscribeRequest { filters: FILTERS.map(str::to_owned).to_vec() };
            forward(source, service.subscribe(request), containerd_event, &messages).await
        }
        EventSource::Cri => {
            let subscription = subscribe(&client.channel, "GetContainerEvents", cri::GetEventsRequest {});
            forward(source, subscription, cri_event, &messages).await
        }
        EventSource::None => Ok(()),
    };
    match result {
        Ok(()) => Status::unavailable("the runtime ended the stream"),
        Err(status) => status,
    }
}

/// Sends [`StreamMessage::Subscribed`] once a subscription counts as open, and then forwards its events.
///
/// Returns `Ok` if the runtime or the reconciler ends the stream, and an error if the stream fails or is
/// refused.
async fn forward<T>(
    source: EventSource,
    subscription: impl Future<Output = Result<tonic::Response<tonic::Streaming<T>>, Status>>,
    convert: impl Fn(T) -> Option<RuntimeEvent>,
    messages: &mpsc::Sender<StreamMessage>,
) -> Result<(), Status> {
    let requested_at = Instant::now();
    let mut subscription = std::pin::pin!(subscription);
    // Wait a short time for a refusal. If none comes, the stream counts as open, even without a response.
    let early_response = match tokio::time::timeout(REFUSAL_WINDOW, &mut subscription).await {
        Ok(response) => Some(response?),
        // The runtime has not refused, and may answer only with its first event.
        Err(_) => None,
    };
    if messages.send(StreamMessage::Subscribed(source)).await.is_err() {
        return Ok(());
    }
    let response = match early_response {
        Some(response) => response,
        None => subscription.await?,
    };

    let mut stream = response.into_inner();
    let mut is_empty = true;
    while let Some(message) = stream.message().await? {
        is_empty = false;
        let Some(event) = convert(message) else { continue };
        if messages.send(StreamMessage::Event(event)).await.is_err() {
            return Ok(());
        }
    }

    // CRI-O refuses a subscription by ending the stream at once, without an event.
    let is_refused = is_empty && requested_at.elapsed() < REFUSAL_WINDOW;
    if is_refused {
        return Err(Status::unimplemented("the runtime ended the stream at once"));
    }
    Ok(())
}

/// Converts an event of containerd. Returns `None` if it is not about the state of a container.
fn containerd_event(envelope: Envelope) -> Option<RuntimeEvent> {
    if envelope.namespace != KUBERNETES_NAMESPACE {
        return None;
    }
    let payload = envelope.event?;
    // The prefix of the type name differs between versions.
    let name = payload.type_url.rsplit(['.', '/']).next()?;
    let bytes = &*payload.value;
    match name {
        "ContainerCreate" => container_id(bytes).map(RuntimeEvent::Created),
        "TaskStart" => container_id(bytes).map(RuntimeEvent::Started),
        "TaskExit" => task_exit(TaskExit::decode(bytes).ok()?),
        "TaskDelete" => task_delete(TaskDelete::decode(bytes).ok()?),
        "TaskOOM" => container_id(bytes).map(RuntimeEvent::OutOfMemory),
        "ContainerUpdate" => container_id(bytes).map(RuntimeEvent::Updated),
        "ContainerDelete" => container_id(bytes).map(RuntimeEvent::Removed),
        _ => None,
    }
}

/// Converts the exit of a container's first process. Ignores processes that were executed in the container
/// later: their ID differs from the container's.
fn task_exit(task: TaskExit) -> Option<RuntimeEvent> {
    if task.id != task.container_id {
        return None;
    }
    let at =
        task.exited_at.map(|at| at.seconds.saturating_mul(1_000_000_000).saturating_add(at.nanos.into()));
    let exit = Exit { code: Some(task.exit_status.cast_signed()), at: at.and_then(UnixNanos::new) };
    Some(RuntimeEvent::Exited(task.container_id.into(), exit))
}

/// Converts the deletion of a task. containerd deletes it after the exit, and CRI's status calls then show
/// the exit.
fn task_delete(task: TaskDelete) -> Option<RuntimeEvent> {
    let is_first_process = task.id.is_empty() || task.id == task.container_id;
    if !is_first_process {
        return None;
    }
    Some(RuntimeEvent::Stopped(task.container_id.into()))
}

/// Returns the container's ID, which is field 1 of every event.
fn container_id(bytes: &[u8]) -> Option<ContainerId> {
    let fields = pods_api_wire::varint::Fields::new(bytes).filter_map(Result::ok);
    let id = fields.filter(|field| field.number == 1).last()?.bytes()?;
    std::str::from_utf8(id).ok().filter(|id| !id.is_empty()).map(ContainerId::from)
}

/// Converts an event of CRI. Ignores the statuses in it: they may be older than the last read.
fn cri_event(event: cri::ContainerEventResponse) -> Option<RuntimeEvent> {
    use cri::ContainerEventType as Type;
    let id = ContainerId::from(event.container_id);
    if id.as_str().is_empty() {
        return None;
    }
    Some(match Type::try_from(event.container_event_type).ok()? {
        Type::ContainerCreatedEvent => RuntimeEvent::Created(id),
        Type::ContainerStartedEvent => RuntimeEvent::Started(id),
        Type::ContainerStoppedEvent => RuntimeEvent::Stopped(id),
        Type::ContainerDeletedEvent => RuntimeEvent::Removed(id),
    })
}

#[cfg(test)]
mod tests {
    use pods_api_proto::containerd::events::TaskStart;

    use super::*;

    fn envelope(namespace: &str, name: &str, payload: Vec<u8>) -> Envelope {
        let event = prost_types::Any { type_url: name.to_owned(), value: payload };
        Envelope { namespace: namespace.to_owned(), event: Some(event), ..Default::default() }
    }

    fn exit(id: &str, container_id: &str) -> Vec<u8> {
        let exited_at = Some(prost_types::Timestamp { seconds: 5, nanos: 7 });
        let (id, container_id) = (id.to_owned(), container_id.to_owned());
        TaskExit { id, container_id, exit_status: 7, exited_at, pid: 1 }.encode_to_vec()
    }

    #[test]
    fn exit_of_an_executed_process_is_ignored() {
        let own = containerd_event(envelope("k8s.io", "containerd.events.TaskExit", exit("c", "c")));
        let expected = Exit { code: Some(7), at: UnixNanos::new(5_000_000_007) };
        assert_eq!(own, Some(RuntimeEvent::Exited("c".into(), expected)));
        assert_eq!(
            containerd_event(envelope("k8s.io", "containerd.events.TaskExit", exit("exec", "c"))),
            None
        );
        assert_eq!(containerd_event(envelope("moby", "containerd.events.TaskExit", exit("c", "c"))), None);
    }

    #[test]
    fn type_name_may_have_any_prefix() {
        let start = TaskStart { container_id: "c".to_owned(), pid: 1 }.encode_to_vec();
        for name in
            ["containerd.events.TaskStart", "type.googleapis.com/containerd.events.TaskStart", "TaskStart"]
        {
            let event = containerd_event(envelope("k8s.io", name, start.clone()));
            assert_eq!(event, Some(RuntimeEvent::Started("c".into())), "{name}");
        }
        let mut removed = Vec::new();
        pods_api_wire::varint::put_length_field(&mut removed, 1, b"c");
        let event =
            containerd_event(envelope("k8s.io", "containerd.events.ContainerDelete", removed.clone()));
        assert_eq!(event, Some(RuntimeEvent::Removed("c".into())));
        let event = containerd_event(envelope("k8s.io", "containerd.events.ContainerUpdate", removed));
        assert_eq!(event, Some(RuntimeEvent::Updated("c".into())));
        assert_eq!(containerd_event(envelope("k8s.io", "containerd.events.SnapshotPrepare", start)), None);
        assert_eq!(containerd_event(envelope("k8s.io", "containerd.events.TaskExit", vec![0xff])), None);
    }

    #[test]
    fn cri_stream_is_not_used_if_it_would_take_events_from_the_kubelet() {
        let version =
            |name: &str, version: &str| RuntimeVersion { name: name.into(), version: version.into() };
        assert_eq!(sources(&version("containerd", "1.6.20~ds1")), [EventSource::Containerd]);
        assert_eq!(sources(&version("containerd", "v1.7.24")), [EventSource::Containerd]);
        assert_eq!(sources(&version("containerd", "v2.1.3")), [EventSource::Containerd, EventSource::Cri]);
        assert_eq!(sources(&version("containerd", "no version")), [EventSource::Containerd]);
        assert_eq!(sources(&version("cri-o", "1.30.0")), [EventSource::Cri]);
    }

    #[test]
    fn cri_events_are_converted() {
        let event = |id: &str, kind: i32| {
            cri_event(cri::ContainerEventResponse {
                container_id: id.to_owned(),
                container_event_type: kind,
                ..Default::default()
            })
        };
        assert_eq!(event("c", 2), Some(RuntimeEvent::Stopped("c".into())));
        // An event without an ID is skipped, and the next one is not.
        assert_eq!(event("", 1), None);
        assert_eq!(event("c", 1), Some(RuntimeEvent::Started("c".into())));
        assert_eq!(event("c", 99), None);
    }
}
