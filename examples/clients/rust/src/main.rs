//! Prints each change of the node's pods, for as long as it runs.

use std::collections::{HashMap, HashSet};
use std::iter::successors;
use std::time::Duration;

use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, WatchPodsRequest};
use prost::Message as _;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let socket = std::env::var("PODS_API_SOCKET").unwrap_or("/run/pods-api/pods-api.sock".to_owned());
    let (mut pods, mut revision) = (HashMap::new(), 0);
    loop {
        // A watch ends when the server restarts or this client is too slow.
        if let Err(error) = watch(&socket, &mut pods, &mut revision).await {
            // Only the last source of a transport error says what has happened.
            let cause = successors(Some(&*error), |error| error.source()).last().unwrap_or(&*error);
            eprintln!("the watch of {socket} ended: {cause}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Keeps `pods`, a map by UID, current until the watch ends. Resumes after `revision`, the last one received. If that
/// is 0, the watch begins with all pods.
async fn watch(
    socket: &str,
    pods: &mut HashMap<String, Pod>,
    revision: &mut u64,
) -> Result<(), Box<dyn std::error::Error>> {
    let mut client = PodsClient::new(Endpoint::try_from(format!("unix://{socket}"))?.connect().await?);
    let mut request = Request::new(WatchPodsRequest {});
    request.metadata_mut().insert("x-pods-api-resume", revision.to_string().parse()?);
    let response = client.watch_pods(request).await;
    if response.as_ref().is_err_and(|status| status.code() == Code::OutOfRange) {
        // The server does not have all changes since then.
        *revision = 0;
    }
    let mut events = response?.into_inner();
    let mut sent = HashSet::new();
    while let Some(event) = events.message().await? {
        let pod = Pod::decode(event.pod.clone())?;
        let uid = pod.metadata.clone().unwrap_or_default().uid().to_owned();
        match event.r#type() {
            EventType::InitialSyncComplete => {
                // Pods that were not sent have left the node since the last watch.
                for (_, pod) in pods.extract_if(|uid, _| !sent.contains(uid)) {
                    report("deleted", &pod);
                }
            }
            EventType::Deleted => {
                if let Some(pod) = pods.remove(&uid) {
                    report("deleted", &pod);
                }
            }
            EventType::Added | EventType::Modified => {
                sent.insert(uid.clone());
                update(pods, uid, pod);
            }
            // The event has only a revision.
            EventType::Unspecified => {}
        }
        // Some events have no revision, and a kubelet sends none.
        if event.revision > 0 {
            *revision = event.revision;
        }
    }
    Ok(())
}

/// A watch that begins with all pods sends known ones as ADDED again, so the map decides what is new.
fn update(pods: &mut HashMap<String, Pod>, uid: String, pod: Pod) {
    match pods.get(&uid) {
        None => report("added", &pod),
        Some(known) if *known != pod => report("modified", &pod),
        Some(_) => {}
    }
    pods.insert(uid, pod);
}

fn report(change: &str, pod: &Pod) {
    let metadata = pod.metadata.clone().unwrap_or_default();
    println!("{change} {}/{}", metadata.namespace(), metadata.name());
}
