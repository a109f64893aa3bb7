//! Follows the pods with the watch of the client library.

use std::convert::Infallible;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use pods_api_client::{Event, Options, Pod, PodExt as _, Watch};
use pods_api_wire::pod_to_json;
use prost::Message as _;

use super::Client;
use crate::soak::pods::{PodState, PodStates};

pub(super) struct GrpcWatch(Box<Watch>);

impl GrpcWatch {
    pub(super) fn new(socket: PathBuf, configure: fn(Watch) -> Watch) -> Self {
        Self(Box::new(configure(Watch::new(Options::default().socket(socket)))))
    }

    /// Follows the watch to its next error.
    pub(super) async fn follow(&mut self, client: &Client) -> anyhow::Result<Infallible> {
        let read = |pod: &Pod| anyhow::Ok(PodState::read(&pod_to_json(&pod.encode_to_vec())?));
        let mut initial = PodStates::new();
        loop {
            match self.0.recv().await? {
                Event::SyncStarted => initial.clear(),
                Event::SyncPod(pod) => {
                    let pod = read(&pod)?;
                    initial.insert(pod.uid.clone(), pod);
                }
                Event::SyncDone => client.set_pods(std::mem::take(&mut initial)),
                Event::Resumed => client.resume(),
                Event::Deleted(pod) => client.remove(pod.uid()),
                Event::Updated(pod) => {
                    let pod = read(&pod)?;
                    let name = format!("{} ({})", pod.name, pod.uid);
                    if client.put(pod) {
                        client.report(&format!("got the pod {name} again after its end"));
                    }
                }
                event => bail!("unknown event {event:?}"),
            }
            client.see_revision(self.0.revision().context("the watch has no revision")?);
            client.work().await;
        }
    }
}
