//! A client that keeps a map of the node's pods, as `docs/reference/grpc.md` describes, also during restarts
//! of the server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, WatchPodsRequest};
use tonic::{Code, Request};

use super::events::NamedPod;
use crate::support::runtime::node::{connect, executor};

/// The time between two attempts to connect.
const POLL: Duration = Duration::from_millis(100);

/// A client in its own thread, which ends with the server after the client was dropped.
pub(super) struct Follower(Arc<Mutex<Followed>>);

#[derive(Default)]
struct Followed {
    pods: BTreeMap<String, NamedPod>,
    /// The revision of the last event. 0 if the next watch begins with all pods.
    revision: u64,
    /// How many watches have sent all pods.
    syncs: usize,
}

impl Follower {
    pub(super) fn start(socket: &Path) -> Self {
        let follower = Self(Arc::default());
        let (followed, socket) = (Arc::downgrade(&follower.0), socket.to_owned());
        std::thread::spawn(move || {
            while let Some(followed) = followed.upgrade() {
                // This fails when the server restarts.
                let _ = executor().block_on(watch(&socket, &followed));
                std::thread::sleep(POLL);
            }
        });
        follower
    }

    /// The pods that the client knows, sorted by UID.
    pub(super) fn pods(&self) -> Vec<NamedPod> {
        self.0.lock().unwrap().pods.values().cloned().collect()
    }

    /// How many watches have sent all pods.
    pub(super) fn syncs(&self) -> usize {
        self.0.lock().unwrap().syncs
    }
}

async fn watch(socket: &Path, followed: &Mutex<Followed>) -> Result<(), Box<dyn std::error::Error>> {
    let mut client = PodsClient::new(connect(socket).await?);
    let mut request = Request::new(WatchPodsRequest::default());
    let revision = followed.lock().unwrap().revision;
    request.metadata_mut().insert("x-pods-api-resume", revision.into());
    let response = client.watch_pods(request).await;
    if response.as_ref().is_err_and(|status| status.code() == Code::OutOfRange) {
        followed.lock().unwrap().revision = 0;
    }
    let mut events = response?.into_inner();
    let mut sent = BTreeSet::new();
    while let Some(event) = events.message().await? {
        let mut followed = followed.lock().unwrap();
        match event.r#type() {
            EventType::InitialSyncComplete => {
                followed.pods.retain(|uid, _| sent.contains(uid));
                followed.syncs += 1;
            }
            EventType::Deleted => {
                followed.pods.remove(&NamedPod::decode(&event.pod).uid);
            }
            EventType::Added | EventType::Modified => {
                let pod = NamedPod::decode(&event.pod);
                sent.insert(pod.uid.clone());
                followed.pods.insert(pod.uid.clone(), pod);
            }
            EventType::Unspecified => {}
        }
        if event.revision > 0 {
            followed.revision = event.revision;
        }
    }
    Ok(())
}
