//! Calls the kubelet's `WatchPods`, `ListPods` and `GetPod`.

use std::time::Duration;

use bytes::Bytes;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, GetPodRequest, ListPodsRequest, WatchPodsEvent, WatchPodsRequest};
use tonic::transport::Channel;
use tonic::{Code, Streaming};

use super::connect::{MAX_LIST_BYTES, within};
use super::error::UpstreamError;
use crate::pod::PodUid;

const WATCH: &str = "WatchPods";

/// An open watch.
pub(super) struct KubeletWatch(Streaming<WatchPodsEvent>);

impl KubeletWatch {
    /// Opens a watch. Also returns the pods of its initial events, which are all pods.
    pub(super) async fn open(
        client: &mut PodsClient<Channel>,
        timeout: Duration,
    ) -> Result<(Vec<Bytes>, Self), UpstreamError> {
        let begin = async {
            let stream = client.watch_pods(WatchPodsRequest {}).await;
            let mut watch = Self(stream.map_err(|status| UpstreamError::call(WATCH, status))?.into_inner());
            Ok((watch.initial_pods().await?, watch))
        };
        within(WATCH, timeout, begin).await?
    }

    /// Waits for the next event.
    pub(super) async fn next_event(&mut self) -> Result<WatchPodsEvent, UpstreamError> {
        match self.0.message().await {
            Ok(Some(event)) => Ok(event),
            Ok(None) => Err(UpstreamError::Closed),
            Err(status) => Err(UpstreamError::call(WATCH, status)),
        }
    }

    async fn initial_pods(&mut self) -> Result<Vec<Bytes>, UpstreamError> {
        let (mut pods, mut bytes) = (Vec::new(), 0);
        loop {
            let event = self.next_event().await?;
            if event.r#type() == EventType::InitialSyncComplete {
                return Ok(pods);
            }
            bytes += event.pod.len();
            if bytes > MAX_LIST_BYTES {
                return Err(UpstreamError::TooManyPods(MAX_LIST_BYTES));
            }
            // A slice would keep the whole buffer of the stream, which is several times as large.
            pods.push(Bytes::copy_from_slice(&event.pod));
        }
    }
}

/// Lists all pods.
pub(super) async fn list(
    mut client: PodsClient<Channel>,
    timeout: Duration,
) -> Result<Vec<Bytes>, UpstreamError> {
    const LIST: &str = "ListPods";
    let response = within(LIST, timeout, client.list_pods(ListPodsRequest {})).await?;
    Ok(response.map_err(|status| UpstreamError::call(LIST, status))?.into_inner().pods)
}

/// Gets one pod. The result is empty if the kubelet does not have it.
pub(super) async fn get(
    mut client: PodsClient<Channel>,
    uid: PodUid,
    timeout: Duration,
) -> Result<Vec<Bytes>, UpstreamError> {
    const GET: &str = "GetPod";
    match within(GET, timeout, client.get_pod(GetPodRequest { pod_uid: uid.to_string() })).await? {
        Ok(response) => Ok(vec![response.into_inner().pod]),
        Err(status) if status.code() == Code::NotFound => Ok(Vec::new()),
        Err(status) => Err(UpstreamError::call(GET, status)),
    }
}
