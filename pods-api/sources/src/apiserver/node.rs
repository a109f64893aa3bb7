//! Gets the Node object of this node.
//!
//! Only the fields that the source needs are decoded. The others can have values that the API server stores
//! and strict decoders reject, such as a time after the year 9999.

use std::net::IpAddr;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use pods_api_core::apiserver::{ApiServerError, ApiUser, MalformedResponse, Requests, encode};
use pods_api_core::pod::outage::NodeReadiness;
use pods_api_core::pod::{NodeName, NodeUid};
use serde::Deserialize;
use tokio::time::sleep;

/// A Node lists the images on its machine and its managed fields, some 100 kB on a busy node.
const MAX_NODE_BYTES: usize = 16 << 20;
/// The number of nodes that are searched for a similar name.
const MAX_CANDIDATES: usize = 500;
/// The number of names in an error message.
const MAX_SUGGESTIONS: usize = 5;
/// The pause before a Node that the source lacks is requested again. It doubles with each request.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(30);
/// Requests only the metadata of the objects in a list.
const ACCEPT_METADATA: &str =
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json;q=0.9";

/// What the source needs of the Node.
pub(super) struct NodeFacts {
    pub(super) uid: Option<NodeUid>,
    /// The kubelet writes the same addresses to `status.hostIPs` of each pod.
    pub(super) addresses: Vec<IpAddr>,
    pub(super) readiness: NodeReadiness,
    /// The minor version of the kubelet, such as 36 for `v1.36.2`.
    pub(super) minor_version: Option<u32>,
}

/// The result of one request for the Node.
pub(super) type NodeAnswer = Result<NodeFacts, ApiServerError>;

#[derive(Deserialize)]
struct Node {
    metadata: NodeMetadata,
    status: Option<NodeStatus>,
}

#[derive(Deserialize)]
struct NodeMetadata {
    name: Option<String>,
    uid: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeStatus {
    conditions: Option<Vec<NodeCondition>>,
    addresses: Option<Vec<NodeAddress>>,
    node_info: Option<NodeInfo>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeInfo {
    kubelet_version: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeCondition {
    r#type: String,
    status: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeAddress {
    r#type: String,
    address: String,
}

#[derive(Deserialize)]
struct NodeList {
    items: Vec<Node>,
}

/// Gets the Node. If the cluster lacks it and the name can be wrong, the error suggests other names.
pub(super) async fn get(api: &Requests, identity: &ApiUser, name: &NodeName) -> NodeAnswer {
    match read(api, identity, name).await {
        Err(ApiServerError::Refused { status, .. }) if status.code == 404 && identity.is_node() => {
            Err(ApiServerError::UnregisteredNode(name.clone()))
        }
        Err(ApiServerError::Refused { status, .. }) if status.code == 404 => {
            Err(ApiServerError::UnknownNode { name: name.clone(), similar: similar_names(api, name).await })
        }
        result => result,
    }
}

/// Returns the answers to further requests for the Node, each after a longer pause. The stream never ends,
/// and sends requests only while it is polled.
///
/// A refusal can end without any sign in the watch of pods. For example, an API server that starts denies
/// requests until it has read its roles.
pub(super) fn retries(api: Requests, identity: ApiUser, name: NodeName) -> BoxStream<'static, NodeAnswer> {
    let backoff = ExponentialBuilder::new().with_min_delay(FIRST_RETRY).with_max_delay(MAX_RETRY);
    let pauses = backoff.with_jitter().without_max_times().build();
    let answers = stream::unfold((pauses, Duration::ZERO), move |(mut pauses, retry_after)| {
        let (api, identity, name) = (api.clone(), identity.clone(), name.clone());
        async move {
            sleep(pauses.next().unwrap_or(MAX_RETRY).max(retry_after)).await;
            let answer = match read(&api, &identity, &name).await {
                Err(error) if error.code() == Some(404) => Err(ApiServerError::UnregisteredNode(name)),
                answer => answer,
            };
            let retry_after = answer.as_ref().err().and_then(ApiServerError::retry_after);
            Some((answer, (pauses, retry_after.unwrap_or_default())))
        }
    });
    answers.boxed()
}

/// Gets the Node with one request, which the API server answers from its cache.
pub(super) async fn read(api: &Requests, identity: &ApiUser, name: &NodeName) -> NodeAnswer {
    let target = format!("/api/v1/nodes/{}?resourceVersion=0", encode(name.as_str()));
    let text = api.read(identity, &target, "get nodes", MAX_NODE_BYTES).await?;
    let node: Node = serde_json::from_slice(&text).map_err(MalformedResponse::from)?;
    Ok(NodeFacts {
        uid: node.metadata.uid.as_deref().map(NodeUid::from),
        readiness: readiness(&node),
        minor_version: minor_version(&node),
        addresses: host_ips(node),
    })
}

fn readiness(node: &Node) -> NodeReadiness {
    let mut conditions = node.status.iter().flat_map(|status| &status.conditions).flatten();
    let ready = conditions.find(|condition| condition.r#type == "Ready");
    match ready.map(|ready| &*ready.status) {
        Some("True" | "False") => NodeReadiness::Reported,
        Some("Unknown") => NodeReadiness::Unknown,
        _ => NodeReadiness::Unread,
    }
}

fn minor_version(node: &Node) -> Option<u32> {
    let version = node.status.as_ref()?.node_info.as_ref()?.kubelet_version.as_ref()?;
    version.split('.').nth(1)?.parse().ok()
}

/// Returns at most one address of each IP version, internal ones before external ones.
fn host_ips(node: Node) -> Vec<IpAddr> {
    let known = node.status.and_then(|status| status.addresses).unwrap_or_default();
    let of_kind = |kind: &'static str| {
        let addresses = known.iter().filter(move |address| address.r#type == kind);
        addresses.filter_map(|address| address.address.parse::<IpAddr>().ok())
    };
    let mut all = of_kind("InternalIP").chain(of_kind("ExternalIP"));
    let Some(first) = all.next() else { return Vec::new() };
    match all.find(|address| address.is_ipv4() != first.is_ipv4()) {
        Some(of_other_version) => vec![first, of_other_version],
        None => vec![first],
    }
}

/// Returns the names of nodes that the user may have meant. Empty if the credentials do not allow listing
/// nodes, for example those of a kubelet.
async fn similar_names(api: &Requests, name: &NodeName) -> Vec<String> {
    let target = format!("/api/v1/nodes?resourceVersion=0&limit={MAX_CANDIDATES}");
    let Ok(response) = api.get(&ApiUser::Own, &target, ACCEPT_METADATA, "list nodes").await else {
        return Vec::new();
    };
    let Ok(body) = response.read_to_end(MAX_NODE_BYTES).await else { return Vec::new() };
    let Ok(list) = serde_json::from_slice::<NodeList>(&body) else { return Vec::new() };
    choose_similar(name.as_str(), list.items.into_iter().filter_map(|node| node.metadata.name).collect())
}

/// Chooses names with the same first label, such as `worker-1.example.com` for `worker-1`. If there are none,
/// any names.
fn choose_similar(name: &str, mut names: Vec<String>) -> Vec<String> {
    let first_label = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    names.sort_unstable();
    if names.iter().any(|known| first_label(known) == first_label(name)) {
        names.retain(|known| first_label(known) == first_label(name));
    }
    names.truncate(MAX_SUGGESTIONS);
    names
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ips(addresses: &serde_json::Value) -> Vec<String> {
        let node = json!({"metadata": {}, "status": {"addresses": addresses}}).to_string();
        host_ips(serde_json::from_str(&node).unwrap()).iter().map(IpAddr::to_string).collect()
    }

    #[test]
    fn host_ips_have_one_address_of_each_ip_version() {
        let address = |kind: &str, address: &str| json!({"type": kind, "address": address});
        assert_eq!(
            ips(&json!([
                address("Hostname", "n"),
                address("ExternalIP", "192.0.2.1"),
                address("InternalIP", "fd00::1"),
                address("InternalIP", "fd00::2"),
                address("InternalIP", "10.0.0.1")
            ])),
            ["fd00::1", "10.0.0.1"]
        );
        assert_eq!(
            ips(&json!([address("ExternalIP", "192.0.2.1"), address("ExternalIP", "192.0.2.2")])),
            ["192.0.2.1"]
        );
        assert!(ips(&json!([address("InternalIP", "bogus")])).is_empty());
    }

    #[test]
    fn node_with_the_same_first_label_is_suggested() {
        let names = || ["b", "worker-1.example.com", "a"].map(str::to_owned).to_vec();
        assert_eq!(choose_similar("Worker-1", names()), ["worker-1.example.com"]);
        assert_eq!(choose_similar("other", names()), ["a", "b", "worker-1.example.com"]);
    }
}
