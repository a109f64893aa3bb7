//! Follows the pods through the Kubernetes API, as an informer does.

use std::convert::Infallible;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use http_body_util::BodyExt as _;
use serde_json::Value;

use super::Client;
use crate::load::{ApiConnection, ClientKind, TlsEndpoint};
use crate::soak::pods::PodState;

const PODS: &str = "/api/v1/pods";

/// Revisions of pods-api begin at the time in microseconds.
const MIN_REVISION: u64 = 1_000_000_000_000_000;

#[derive(Clone)]
pub(super) enum Informer {
    OnSocket(PathBuf),
    /// A pod with the label, and its token.
    Agent(Box<TlsEndpoint>, String),
}

impl Informer {
    /// Lists the pods, and watches from the last version until a watch fails.
    pub(super) async fn follow(&self, client: &Client) -> anyhow::Result<Infallible> {
        let list: Value = serde_json::from_slice(&self.connect().await?.get(PODS).await?)?;
        let mut version = version_of(&list)?;
        self.see_version(client, version);
        client.set_pods(PodState::read_list(&list));
        loop {
            let mut connection = self.connect().await?;
            let mut body = connection.stream(&format!("{PODS}?watch=true&resourceVersion={version}")).await?;
            let mut unread = Vec::new();
            while let Some(frame) = body.frame().await {
                unread.extend_from_slice(&frame?.into_data().unwrap_or_default());
                while let Some(end) = memchr::memchr(b'\n', &unread) {
                    let event: Value = serde_json::from_slice(&unread[..end])?;
                    unread.drain(..=end);
                    let pod = PodState::read(&event["object"]);
                    match event["type"].as_str() {
                        // This API shows one pod of a name, so an older one can return when a newer one has
                        // left.
                        Some("ADDED" | "MODIFIED") => {
                            client.put(pod);
                        }
                        Some("DELETED") => client.remove(&pod.uid),
                        _ => bail!("the watch has ended with {event}"),
                    }
                    version = version_of(&event["object"])?;
                    self.see_version(client, version);
                    client.work().await;
                }
            }
        }
    }

    /// From the standby, an agent gets the resource versions of the API server.
    fn see_version(&self, client: &Client, version: u64) {
        let is_from_standby = matches!(self, Self::Agent(..)) && version < MIN_REVISION;
        super::lock(&client.view).is_from_standby = is_from_standby;
        if !is_from_standby {
            client.see_revision(version);
        }
    }

    async fn connect(&self) -> anyhow::Result<ApiConnection> {
        match self {
            Self::OnSocket(socket) => ApiConnection::at_socket(socket).await,
            Self::Agent(endpoint, token) => endpoint.connect(ClientKind::Json, token).await,
        }
    }
}

/// Whether a list has a revision of pods-api, and not a resource version of the API server.
pub(in crate::soak) fn is_from_cache(list: &Value) -> bool {
    version_of(list).is_ok_and(|version| version >= MIN_REVISION)
}

fn version_of(object: &Value) -> anyhow::Result<u64> {
    Ok(object["metadata"]["resourceVersion"].as_str().context("an object has no version")?.parse()?)
}
