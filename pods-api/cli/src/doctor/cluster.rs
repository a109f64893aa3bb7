//! Asks the API server about the other nodes, because a node without a server cannot report that itself.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use kube_client::Client;
use kube_client::core::Request;
use kube_client::core::params::ListParams;
use pods_api_core::apiserver::clock::cluster_time;
use pods_api_core::apiserver::credentials::{Credentials, Discovery};
use pods_api_core::pod::injection::DIRECTORY_VOLUME;
use pods_api_core::pod::injection::VIEW_LABEL;
use pods_api_core::pod::rollout::{SERVER_LABEL, stall};
use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_process::causes::with_causes;
use serde_json::Value;

use super::release::RemovedRelease;
use crate::error::ClientError;

/// `doctor` must also work while the API server does not respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// This process counts in the memory limit of the server's container.
const PAGE_PODS: u32 = 200;

/// The most pods that one message names.
const MAX_NAMED: usize = 20;

/// What the check says if it runs with the token of a narrow service account.
const WITHOUT_PERMISSION: &str = "not checked, because this token may not list the pods of other nodes: \
    whether each node with moved pods has a server, and whether the servers of other nodes start; \
    docs/proxy/troubleshooting.md has the commands, under \"Check the whole cluster\"";

/// Why the pods of the cluster are not known.
#[derive(Debug, thiserror::Error)]
enum ListError {
    /// The API server has answered 403.
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    Other(String),
}

impl From<kube_client::Error> for ListError {
    fn from(error: kube_client::Error) -> Self {
        match &error {
            kube_client::Error::Api(status) if status.code == 403 => Self::Forbidden(with_causes(&error)),
            _ => Self::Other(with_causes(&error)),
        }
    }
}

/// Whether this runs in a pod of pods-api that can serve agents.
pub(super) fn is_in_pod_with_listener() -> bool {
    ["KUBERNETES_SERVICE_HOST", "PODS_API_KUBERNETES_LISTEN"]
        .iter()
        .all(|name| std::env::var_os(name).is_some())
}

/// The check `cluster`. If the API server fails, the check of that source says so.
pub(super) async fn check() -> ReadinessCheck {
    let (state, detail) = match tokio::time::timeout(TIMEOUT, problems()).await {
        Ok(Ok(problems)) if problems.is_empty() => {
            (CheckState::Ok, "each node with moved pods has a server".to_owned())
        }
        Ok(Ok(problems)) => (CheckState::Degraded, shortened(problems).join("\n    ")),
        Ok(Err(ListError::Forbidden(_))) => (CheckState::Ok, WITHOUT_PERMISSION.to_owned()),
        Ok(Err(error)) => (CheckState::Ok, format!("not checked: {error}")),
        Err(_) => {
            (CheckState::Ok, format!("not checked: listing the pods takes more than {} s", TIMEOUT.as_secs()))
        }
    };
    ReadinessCheck { name: "cluster".to_owned(), state, detail }
}

pub(super) async fn refuse_moved_pods(
    advice: &str,
    removed_release: Option<&str>,
) -> Result<(), ClientError> {
    let problem = match async { moved_pods(&client()?, removed_release).await }.await {
        Ok(pods) if pods.is_empty() => return Ok(()),
        Ok(pods) => {
            let names = shortened(pods.into_iter().map(|(name, _)| name).collect()).join(", ");
            format!("these moved agents would lose their Kubernetes API: {names}")
        }
        Err(error) => format!("cannot check for moved agents: {error}"),
    };
    Err(ClientError::MovedPods(format!("{problem}\n{advice}")))
}

async fn problems() -> Result<Vec<String>, ListError> {
    let client = client()?;
    let mut problems = Vec::new();
    let mut served = BTreeSet::new();
    visit_pods(&client, &format!("{}={}", SERVER_LABEL.0, SERVER_LABEL.1), |pod| {
        // The clock of the pod's node is unknown. Either of these two can be fast.
        let now = cluster_time().min(SystemTime::now());
        problems.extend(stall(pod, false, [now; 2]));
        served.insert(text(&pod["spec"]["nodeName"]));
    })
    .await?;
    for (pod, node) in moved_pods(&client, None).await? {
        if !node.is_empty() && !served.contains(&node) {
            problems.push(format!(
                "the node {node} has the moved pod {pod} and no server; check the chart's nodeSelector, affinity and tolerations"
            ));
        }
    }
    Ok(problems)
}

/// Returns the name and the node of each injected pod that has not finished, and is not part of the release.
async fn moved_pods(
    client: &Client,
    removed_release: Option<&str>,
) -> Result<Vec<(String, String)>, ListError> {
    let mut pods = Vec::new();
    visit_pods(client, VIEW_LABEL, |pod| {
        let metadata = &pod["metadata"];
        let spec = &pod["spec"];
        let is_injected =
            spec["volumes"].as_array().into_iter().flatten().any(|volume| volume["name"] == DIRECTORY_VOLUME);
        if is_injected && metadata["deletionTimestamp"].is_null() {
            let name = format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"]));
            pods.push((
                name,
                text(&spec["nodeName"]),
                removed_release.map(|_| RemovedRelease::origin_of(metadata)),
            ));
        }
    })
    .await?;
    let mut release = RemovedRelease::new(removed_release.unwrap_or_default());
    let mut staying = Vec::new();
    for (name, node, origin) in pods {
        match origin {
            Some(origin) if release.has(client, &origin).await => {}
            _ => staying.push((name, node)),
        }
    }
    Ok(staying)
}

async fn visit_pods(client: &Client, labels: &str, mut visit: impl FnMut(&Value)) -> Result<(), ListError> {
    let mut options = ListParams::default()
        .labels(labels)
        .fields("status.phase!=Succeeded,status.phase!=Failed")
        .limit(PAGE_PODS);
    loop {
        let request =
            Request::new("/api/v1/pods").list(&options).map_err(kube_client::Error::BuildRequest)?;
        let page: Value = client.request(request).await?;
        for pod in page["items"].as_array().into_iter().flatten() {
            visit(pod);
        }
        match page["metadata"]["continue"].as_str() {
            None | Some("") => return Ok(()),
            Some(next) => options = options.continue_token(next),
        }
    }
}

fn client() -> Result<Client, ListError> {
    let discovery = Discovery::new(std::env::var_os("PODS_API_KUBECONFIG").map(Into::into));
    Credentials::find(&discovery)
        .and_then(|mut credentials| credentials.client())
        .map_err(|error| ListError::Other(with_causes(&error)))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().escape_debug().to_string()
}

fn shortened(mut items: Vec<String>) -> Vec<String> {
    if items.len() > MAX_NAMED {
        let more = items.split_off(MAX_NAMED).len();
        items.push(format!("and {more} more"));
    }
    items
}
