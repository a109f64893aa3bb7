//! Follows the pods with `WatchPods`.

use std::convert::Infallible;
use std::path::PathBuf;

use anyhow::Context as _;
use hyper_util::rt::TokioIo;
use pods_api::wire::pod_to_json;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, WatchPodsRequest};
use tokio::net::UnixStream;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

use super::Client;
use crate::soak::pods::{PodState, PodStates};

pub(super) const RESUME: &str = "x-pods-api-resume";
/// The default of HTTP/2. With a larger window, a slow client would not hold the server back.
const WINDOW_BYTES: u32 = 65_535;

pub(super) struct GrpcWatch {
    socket: PathBuf,
    metadata: Option<(&'static str, &'static str)>,
    /// The revision after which the next watch continues. Events have one only if `metadata` asks for it.
    resume_after: Option<u64>,
}

impl GrpcWatch {
    pub(super) fn new(socket: PathBuf, metadata: Option<(&'static str, &'static str)>) -> Self {
        Self { socket, metadata, resume_after: None }
    }

    /// Follows one watch to its end.
    pub(super) async fn follow(&mut self, client: &Client) -> anyhow::Result<Infallible> {
        let socket = self.socket.clone();
        let connector = tower::service_fn(move |_| {
            let socket = socket.clone();
            async move { UnixStream::connect(socket).await.map(TokioIo::new) }
        });
        let endpoint = Endpoint::from_static("http://localhost").initial_stream_window_size(WINDOW_BYTES);
        let mut pods = PodsClient::new(endpoint.connect_with_connector(connector).await?);
        let mut request = Request::new(WatchPodsRequest {});
        if let Some((name, value)) = self.metadata {
            request.metadata_mut().insert(name, value.parse()?);
        }
        if let Some(revision) = self.resume_after {
            request.metadata_mut().insert(RESUME, revision.into());
        }
        let response = pods.watch_pods(request).await.inspect_err(|status| {
            if status.code() == Code::OutOfRange {
                self.resume_after = None;
            }
        })?;

        let mut initial = self.resume_after.is_none().then(PodStates::new);
        if initial.is_some() {
            let revision =
                response.metadata().get("x-pods-api-revision").context("the watch has no revision")?;
            client.see_revision(revision.to_str()?.parse()?);
        } else {
            client.resume();
        }
        let mut events = response.into_inner();
        loop {
            let event = events.message().await?.context("the watch has ended")?;
            let pod = PodState::read(&pod_to_json(&event.pod)?);
            match (event.r#type(), &mut initial) {
                (EventType::Unspecified, _) => {}
                (EventType::InitialSyncComplete, _) => {
                    client.set_pods(initial.take().context("a second sync")?);
                }
                (EventType::Deleted, _) => client.remove(&pod.uid),
                (_, Some(initial)) => drop(initial.insert(pod.uid.clone(), pod)),
                (_, None) => {
                    let name = format!("{} ({})", pod.name, pod.uid);
                    if client.put(pod) {
                        client.report(&format!("got the pod {name} again after its end"));
                    }
                }
            }
            if event.revision != 0 {
                client.see_revision(event.revision);
                self.resume_after = Some(event.revision);
            }
            client.work().await;
        }
    }
}
