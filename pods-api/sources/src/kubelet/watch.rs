//! Calls the kubelet's `WatchPods`, `ListPods` and `GetPod`.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, TE};
use http_body_util::{BodyExt as _, Full};
use pods_api_core::pod::PodUid;
use pods_api_core::sizing::memory::{ListBudget, ListTooLarge};
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, GetPodRequest, WatchPodsEvent, WatchPodsRequest};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tower::ServiceExt as _;

use super::config::UpstreamConfig;
use super::connect::{MAX_EVENT_BYTES, within};
use super::error::UpstreamError;
use super::list_splitter::ListSplitter;
use super::pod::ListedPods;

const WATCH: &str = "WatchPods";
const LIST: &str = "ListPods";

/// A gRPC message without fields.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

/// An open watch.
pub(super) struct KubeletWatch(Streaming<WatchPodsEvent>);

/// A call that brings all pods. Each pod is read as soon as it arrives.
struct IncomingList<'a> {
    call: &'static str,
    config: &'a UpstreamConfig,
    /// The timeout is for the kubelet, so this moves by the time that reading the pods takes.
    deadline: Instant,
    pods: ListedPods,
    budget: ListBudget,
}

impl KubeletWatch {
    /// Opens a watch. Also returns the pods of its initial events, which are all pods.
    pub(super) async fn open(
        channel: Channel,
        config: &UpstreamConfig,
    ) -> Result<(ListedPods, Self), UpstreamError> {
        let mut list = IncomingList::new(WATCH, config);
        let answer = list.wait_for(client(channel).watch_pods(WatchPodsRequest::default())).await?;
        let response = answer.map_err(|status| UpstreamError::call(WATCH, status))?;
        let mut watch = Self(response.into_inner());

        loop {
            let event = list.wait_for(watch.next_event()).await??;
            if event.r#type() == EventType::InitialSyncComplete {
                return Ok((list.pods, watch));
            }
            list.add(&event.pod)?;
        }
    }

    /// Waits for the next event.
    pub(super) async fn next_event(&mut self) -> Result<WatchPodsEvent, UpstreamError> {
        match self.0.message().await {
            Ok(Some(event)) => Ok(event),
            Ok(None) => Err(UpstreamError::Closed),
            Err(status) => Err(UpstreamError::call(WATCH, status)),
        }
    }
}

impl<'a> IncomingList<'a> {
    fn new(call: &'static str, config: &'a UpstreamConfig) -> Self {
        let deadline = Instant::now() + config.call_timeout;
        Self { call, config, deadline, pods: ListedPods::default(), budget: config.list_limit.budget() }
    }

    async fn wait_for<T>(&self, step: impl Future<Output = T>) -> Result<T, UpstreamError> {
        let result = timeout_at(self.deadline, step).await;
        result.map_err(|_| UpstreamError::Timeout { call: self.call, timeout: self.config.call_timeout })
    }

    fn add(&mut self, pod: &Bytes) -> Result<(), ListTooLarge> {
        let started = Instant::now();
        let kept_bytes = self.pods.add(pod, self.config);
        self.deadline += started.elapsed();
        self.budget.spend(kept_bytes)
    }
}

/// Lists all pods.
pub(super) async fn list(channel: Channel, config: &UpstreamConfig) -> Result<ListedPods, UpstreamError> {
    let mut list = IncomingList::new(LIST, config);
    let response = list.wait_for(channel.oneshot(list_request())).await?;
    let response = response.map_err(|error| UpstreamError::call(LIST, Status::from_error(error.into())))?;
    read_list(response, &mut list).await?;
    Ok(list.pods)
}

/// Gets one pod. Returns `None` if the kubelet does not have it.
pub(super) async fn get(
    channel: Channel,
    uid: &PodUid,
    timeout: Duration,
) -> Result<Option<Bytes>, UpstreamError> {
    const GET: &str = "GetPod";
    let request = GetPodRequest { pod_uid: uid.to_string() };
    match within(GET, timeout, client(channel).get_pod(request)).await? {
        Ok(response) => Ok(Some(response.into_inner().pod)),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(UpstreamError::call(GET, status)),
    }
}

fn client(channel: Channel) -> PodsClient<Channel> {
    PodsClient::new(channel).max_decoding_message_size(MAX_EVENT_BYTES)
}

fn list_request() -> http::Request<Body> {
    http::Request::post("/v1alpha1.Pods/ListPods")
        .version(http::Version::HTTP_2)
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(Body::new(Full::new(Bytes::from_static(EMPTY_MESSAGE))))
        .expect("the request has only valid constants")
}

/// Reads the answer to `ListPods`. It counts only if its message is complete, and the status `OK` follows.
async fn read_list(response: http::Response<Body>, list: &mut IncomingList<'_>) -> Result<(), UpstreamError> {
    // An answer without a message has its status in the header section.
    let mut status = Status::from_header_map(response.headers());
    let mut body = response.into_body();
    let mut splitter = ListSplitter::default();
    while status.is_none()
        && let Some(frame) = list.wait_for(body.frame()).await?
    {
        let frame = frame.map_err(|error| UpstreamError::call(LIST, error))?;
        if let Some(trailers) = frame.trailers_ref() {
            status = Status::from_header_map(trailers);
        }
        if let Some(piece) = frame.data_ref() {
            splitter.push(piece);
        }
        while let Some(pod) = splitter.next_pod()? {
            list.add(&pod)?;
        }
        if splitter.buffered_bytes() > list.budget.remaining_bytes() {
            return Err(list.budget.exceeded().into());
        }
    }

    match status {
        Some(status) if status.code() == Code::Ok => splitter.finish(),
        Some(status) => Err(UpstreamError::call(LIST, status)),
        None => Err(UpstreamError::MalformedList("it ends without a status")),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use http::{HeaderMap, HeaderValue};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use pods_api_core::pod::testing::{PodSketch, snapshot_of};
    use pods_api_wire::Mask;

    use super::*;

    type BodyFrame = Result<Frame<Bytes>, Status>;

    /// The message with two pods, in its parts: the prefix, and each pod.
    fn message() -> Vec<BodyFrame> {
        let parts = snapshot_of(&["a", "b"].map(PodSketch::new)).list(&Mask::All, usize::MAX).into_parts();
        parts.iter().map(|part| Ok(Frame::data(part.clone()))).collect()
    }

    fn trailers(code: Code) -> Frame<Bytes> {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from(code as i32));
        Frame::trailers(trailers)
    }

    /// Returns the number of pods in an answer, or the error.
    async fn read(body: Body) -> Result<usize, String> {
        let config = UpstreamConfig::new("/".into());
        let mut list = IncomingList::new(LIST, &config);
        read_list(http::Response::new(body), &mut list).await.map_err(|error| error.to_string())?;
        Ok(list.pods.report_invalid(&config).len())
    }

    #[tokio::test]
    async fn list_counts_only_with_its_whole_message_and_a_good_status() {
        let cases: [(usize, Option<BodyFrame>, Result<usize, &str>); 6] = [
            (3, Some(Ok(trailers(Code::Ok))), Ok(2)),
            (2, Some(Ok(trailers(Code::Ok))), Err("incomplete")),
            (0, Some(Ok(trailers(Code::Ok))), Err("incomplete")),
            (3, Some(Ok(trailers(Code::Internal))), Err("Internal")),
            (3, Some(Err(Status::unavailable("connection lost"))), Err("connection lost")),
            (3, None, Err("without a status")),
        ];
        for (parts, end, expected) in cases {
            let frames = message().into_iter().take(parts).chain(end);
            let result = read(Body::new(StreamBody::new(stream::iter(frames)))).await;
            match expected {
                Ok(pods) => assert_eq!(result, Ok(pods)),
                Err(text) => assert!(result.as_ref().is_err_and(|it| it.contains(text)), "{result:?}"),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_is_for_the_whole_list() {
        let frames = message().into_iter().chain([Ok(trailers(Code::Ok))]);
        let slow = stream::iter(frames).then(async |frame| {
            tokio::time::sleep(Duration::from_secs(11)).await;
            frame
        });
        let result = read(Body::new(StreamBody::new(slow))).await;
        assert_eq!(result, Err("ListPods took longer than 30 s".to_owned()));
    }
}
