//! Ten agents that start at once, as after a restart of their node, and want different copies of all pods.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_bench::client::EncodedCall;
use pods_bench::load::{LoadOutcome, Target, initial_sync};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// Four masks that select most of a pod and four that select little.
const MASKS: [&str; 8] = [
    "metadata,status,spec",
    "metadata,status,spec.serviceAccountName,spec.hostNetwork,spec.containers,spec.initContainers",
    "metadata,status,spec.nodeName,spec.containers,spec.initContainers,spec.resources,spec.overhead",
    "metadata,spec",
    "metadata.name,status.podIPs",
    "metadata.name,metadata.namespace,metadata.labels",
    "metadata.name,status.conditions",
    "metadata.name,status.containerStatuses",
];
const JSON_AGENTS: usize = 2;
const READ_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Deserialize)]
struct PodList {
    metadata: ListMetadata,
    items: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    resource_version: String,
}

/// Starts the agents, and waits until each has this number of pods. Eight watch with gRPC. Two list the pods
/// in JSON at `kubernetes_socket`, and then watch them.
pub(crate) fn start_ten_agents(target: &Target, kubernetes_socket: &Path, pods: usize) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let mut agents = Vec::new();
        for mask in MASKS {
            agents.push(scope.spawn(move || watch(target, mask).with_context(|| format!("watching {mask}"))));
        }
        for _ in 0..JSON_AGENTS {
            agents.push(scope.spawn(|| list_and_watch(kubernetes_socket).context("reading JSON")));
        }
        for agent in agents {
            let received = agent.join().expect("no agent panics")?;
            ensure!(received == pods, "an agent has {received} of {pods} pods");
        }
        Ok(())
    })
}

/// Returns the number of pods in the initial sync.
fn watch(target: &Target, mask: &str) -> anyhow::Result<usize> {
    let call = EncodedCall { fields: Some(mask.to_owned()), ..EncodedCall::watch() };
    let mut outcome = LoadOutcome::start(target)?;
    let pods = initial_sync(target, &call, 1, &mut outcome, &mut |_| true)?;
    ensure!(outcome.answered == 1, "the watch has ended{}", outcome.first_failure);
    Ok(pods as usize)
}

/// Returns the number of pods in the list, once the server has accepted the watch.
fn list_and_watch(socket: &Path) -> anyhow::Result<usize> {
    let list: PodList = serde_json::from_reader(get(socket, "/api/v1/pods")?)?;
    get(socket, &format!("/api/v1/pods?watch=true&resourceVersion={}", list.metadata.resource_version))?;
    Ok(list.items.len())
}

/// Sends a request, and returns the body of its response. With HTTP/1.0, the body is not chunked.
fn get(socket: &Path, path: &str) -> anyhow::Result<BufReader<UnixStream>> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\nAccept: application/json\r\n\r\n")?;

    let mut response = BufReader::new(stream);
    let mut head = String::new();
    // An empty line, of two bytes, ends the head.
    while response.read_line(&mut head)? > 2 {}
    ensure!(head.split(' ').nth(1) == Some("200"), "the server answers {head:?} to {path}");
    Ok(response)
}
