//! Requests pods from a server and decodes them.
//!
//! Each request names the namespace and the needed fields in its metadata, and pods-api sends only those. The
//! kubelet ignores the metadata and sends whole pods of every namespace, so the client applies both again.
//!
//! Only the client applies the selectors. The Pods API cannot select by fields, and its watches do not send
//! the new state of a pod whose labels no longer match.

use std::collections::BTreeSet;

use bytes::Bytes;
use pods_api_core::access::{Grant, Rule};
use pods_api_core::columns::{COLUMNS, PodRow, Shown, creation_time};
use pods_api_core::pod::{FieldSelector, Now};
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pods_api_proto::podsapi::v1::WhoAmIRequest;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{GetPodRequest, ListPodsRequest, WatchPodsEvent, WatchPodsRequest};
use pods_api_wire::{self as wire, Mask, format_rfc3339};
use serde_json::Value;
use tonic::transport::Channel;
use tonic::{Code, Streaming};

use super::connect::{MESSAGE_LIMIT, paced_call, quick_call};
use super::error::ClientError;
use super::output::{Printable, print_note};
use super::selection::{NamedPod, PodSelection};

/// The fields that the columns are computed from: 300 bytes of a 6 kB pod.
const COLUMN_FIELDS: &str = "metadata.creationTimestamp,metadata.deletionTimestamp,\
    metadata.annotations.`kubernetes.io/config.seen`,spec.nodeName,spec.readinessGates,spec.containers.name,\
    spec.initContainers.name,spec.initContainers.restartPolicy,status.phase,status.reason,status.startTime,status.podIP,\
    status.podIPs,status.nominatedNodeName,status.conditions.type,status.conditions.status,status.conditions.reason,\
    status.containerStatuses.name,status.containerStatuses.ready,status.containerStatuses.restartCount,\
    status.containerStatuses.state,status.containerStatuses.lastState,status.initContainerStatuses.name,\
    status.initContainerStatuses.ready,status.initContainerStatuses.started,status.initContainerStatuses.restartCount,\
    status.initContainerStatuses.state,status.initContainerStatuses.lastState";

/// The fields that [`PodSelection`] compares, except those of a field selector.
const SELECTION_FIELDS: &str =
    "metadata.name,metadata.namespace,metadata.uid,metadata.labels,metadata.deletionTimestamp";

const CREATION: &str = "metadata.creationTimestamp";

/// The fields that have the creation time of a static pod.
const CREATION_FIELDS: &str = "metadata.annotations.`kubernetes.io/config.seen`,status.startTime,\
    status.initContainerStatuses.state,status.initContainerStatuses.lastState,\
    status.containerStatuses.state,status.containerStatuses.lastState";

/// The fields that the table of pods needs.
pub(super) fn column_fields() -> Mask {
    Mask::parse(&format!("{SELECTION_FIELDS},{COLUMN_FIELDS}")).expect("these are fields of a Pod")
}

/// Requests the selected pods from one server.
pub(super) struct PodClient {
    client: PodsClient<Channel>,
    pub(super) selection: PodSelection,
    /// The fields to request.
    fields: Mask,
    /// The fields that the caller's access rule shows. Columns that need others show `-`.
    visible: Mask,
}

impl PodClient {
    pub(super) fn new(channel: Channel, selection: PodSelection, fields: Mask, visible: Mask) -> Self {
        let client = PodsClient::new(channel).max_decoding_message_size(MESSAGE_LIMIT);
        Self { client, selection, fields, visible }
    }

    /// Lists the selected pods in the order of the selected names, then by namespace and name.
    pub(super) async fn list(&self) -> Result<Vec<ShownPod>, ClientError> {
        let mut client = self.client.clone();
        let mut received = Vec::new();
        if let Some(uids) = self.selection.uids() {
            for uid in uids {
                let request = || self.request(GetPodRequest { pod_uid: uid.clone() });
                match paced_call(async || client.get_pod(request()).await).await {
                    Ok(response) => received.push(response.pod),
                    Err(status) if status.code() == Code::NotFound => {}
                    Err(status) => return Err(status.into()),
                }
            }
        } else {
            let request = || self.request(ListPodsRequest {});
            received = paced_call(async || client.list_pods(request()).await).await?.pods;
        }
        let mut pods = Vec::new();
        for bytes in received {
            if self.selects(&bytes)? {
                pods.push(self.decode(bytes)?);
            }
        }
        let replaced = self.selection.replaced(pods.iter().filter_map(|shown| shown.metadata.as_ref()));
        pods.retain(|shown| !shown.metadata.as_ref().is_some_and(|meta| replaced.contains(meta.uid())));
        pods.sort_by_cached_key(|shown| {
            let meta = shown.metadata.clone().unwrap_or_default();
            (self.selection.position(&meta), meta.namespace, meta.name)
        });
        Ok(pods)
    }

    /// Returns the selected names and UIDs that none of `pods` has.
    pub(super) fn missing<'a>(&self, pods: impl IntoIterator<Item = &'a ShownPod>) -> Vec<NamedPod> {
        let pods: Vec<_> = pods.into_iter().filter_map(|shown| shown.metadata.as_ref()).collect();
        let is_found = |name: &NamedPod| pods.iter().any(|meta| self.selection.is_name_of(name, meta));
        self.selection.names.iter().filter(|name| !is_found(name)).cloned().collect()
    }

    pub(super) async fn watch(&mut self) -> Result<Streaming<WatchPodsEvent>, ClientError> {
        let request = self.request(WatchPodsRequest::default());
        Ok(self.client.watch_pods(request).await?.into_inner())
    }

    /// Whether a pod is selected.
    pub(super) fn selects(&self, pod: &Bytes) -> Result<bool, ClientError> {
        Ok(self.selection.matches(&wire::decode_pod(pod)?, pod))
    }

    /// Decodes a pod and removes fields that were not requested.
    pub(super) fn decode(&self, bytes: Bytes) -> Result<ShownPod, ClientError> {
        let pod = wire::decode_pod(&bytes)?;
        let mut shown = ShownPod::new(bytes, pod, &self.visible);
        if !self.fields.is_all() {
            let mut cut = Vec::new();
            self.fields.project(&shown.bytes, &mut cut)?;
            shown.bytes = cut.into();
            shown.created.take_if(|_| !self.fields.contains(CREATION));
        }
        Ok(shown)
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let mut set = |name: &'static str, value: &str| {
            // Only the namespace can be invalid, and an invalid namespace has no pods. Without this entry,
            // the server sends the pods of all namespaces, and `selects` rejects them.
            if let Ok(value) = value.parse() {
                request.metadata_mut().insert(name, value);
            }
        };
        if !self.fields.is_all() {
            let selector = self.selection.field_selector.iter();
            let paths = selector.flat_map(FieldSelector::compared_paths).chain([SELECTION_FIELDS]);
            let paths = paths.chain(self.fields.contains(CREATION).then_some(CREATION_FIELDS));
            // A selector can compare a field many times, but the number of paths in a mask is limited.
            let paths: Vec<_> = paths.collect::<BTreeSet<_>>().into_iter().collect();
            let needed = Mask::parse(&paths.join(",")).expect("these are fields of a Pod");
            set("x-kubernetes-fieldmask", &self.fields.union(&needed).to_string());
        }
        if let Some(namespace) = self.selection.namespace().filter(|_| self.selection.uids().is_none()) {
            set("x-pods-api-namespace", namespace);
        }
        request
    }
}

/// Asks the server what its access rules show to this caller. The kubelet has no such rules.
pub(super) async fn own_grant(channel: Channel) -> Result<Grant, ClientError> {
    let mut client = NodeClient::new(channel);
    let rule = match quick_call(async || client.who_am_i(WhoAmIRequest {}).await).await {
        Ok(answer) => answer.rule,
        Err(ClientError::Call(status)) if status.code() == Code::Unimplemented => String::new(),
        Err(error) => return Err(error),
    };
    // The rule of a newer server may not parse. Then assume that it shows everything.
    Ok(rule.parse::<Rule>().map_or_else(|_| Grant::of_everything(""), |rule| Grant::clone(&rule.grant)))
}

/// Prints a note if the caller's access rule can be the reason why a pod was not found.
pub(super) fn note_hidden_namespaces(grant: &Grant) -> Result<(), ClientError> {
    if grant.namespaces.is_some() {
        print_note("an access rule hides some namespaces; pods-api whoami shows the rule")?;
    }
    Ok(())
}

/// Finds the pods that have one of these names, in any namespace. Returns none if the server does not answer.
pub(super) async fn pods_named(channel: Channel, names: impl IntoIterator<Item = &str>) -> Vec<ObjectMeta> {
    let name = |name: &str| NamedPod::Name { namespace: None, name: name.to_owned() };
    let names: Vec<_> = names.into_iter().map(name).collect();
    if names.is_empty() {
        return Vec::new();
    }
    let selection = PodSelection { all_namespaces: true, names, ..Default::default() };
    let fields = Mask::parse("metadata.uid").expect("this is a field of a Pod");
    let pods = PodClient::new(channel, selection, fields, Mask::All).list().await.unwrap_or_default();
    pods.into_iter().filter_map(|shown| shown.metadata).collect()
}

/// Returns `NAMESPACE/NAME`.
pub(super) fn full_name(meta: &ObjectMeta) -> String {
    format!("{}/{}", meta.namespace(), meta.name())
}

/// A pod as received, and as a table row. It stays encoded, because a list has all pods in memory to sort
/// them, and a decoded pod is several times as large.
pub(super) struct ShownPod {
    bytes: Bytes,
    /// Without annotations and managed fields, which can be large.
    pub(super) metadata: Option<ObjectMeta>,
    pub(super) row: PodRow,
    /// When the pod was created, unless this is hidden or was not requested.
    created: Option<i64>,
    /// Whether the caller's access rule shows the states of containers.
    pub(super) shows_states: bool,
    /// Whether the pod has left this node. This is then its last state.
    pub(super) is_deleted: bool,
}

impl ShownPod {
    pub(super) fn new(bytes: Bytes, pod: Pod, visible: &Mask) -> Self {
        let row = PodRow::new(&pod, Now::read().unix_seconds, visible);
        let created = creation_time(&pod).filter(|_| visible.contains(CREATION));
        let shows_states = hidden_state_field(visible).is_none();
        let metadata = pod.metadata.map(|meta| ObjectMeta {
            annotations: Default::default(),
            managed_fields: Vec::new(),
            ..meta
        });
        Self { bytes, metadata, row, created, shows_states, is_deleted: false }
    }

    /// Decodes the requested fields of the spec and the status, and adds [`Self::metadata`].
    pub(super) fn decode(&self) -> Result<Pod, ClientError> {
        Ok(Pod { metadata: self.metadata.clone(), ..wire::decode_pod(&self.bytes)? })
    }

    /// Marks the pod as deleted, also in its row.
    pub(super) fn deleted(self) -> Self {
        Self { row: self.row.deleted(), is_deleted: true, ..self }
    }
}

impl Printable for ShownPod {
    fn columns() -> Vec<(&'static str, Shown)> {
        COLUMNS.map(|(name, shown, _)| (name, shown)).to_vec()
    }

    fn cells(&self) -> Vec<String> {
        self.row.cells().to_vec()
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.labels.get(key).map(String::as_str)
    }

    fn json(&self) -> Result<Value, ClientError> {
        let mut omitted = wire::OmittedFields::default();
        let mut pod = wire::pod_to_json(&wire::without_invalid_times(&self.bytes, &mut omitted)?)?;
        if !omitted.is_empty() {
            let name = self.name().unwrap_or_default();
            print_note(&format!(
                "{name} is shown without times that are outside of the years 0 to 9999: {omitted}"
            ))?;
        }
        // Static pods have no creation time, but clients sort by it.
        if let Some(created) = self.created.and_then(format_rfc3339) {
            let shown = &mut pod["metadata"]["creationTimestamp"];
            if shown.is_null() {
                *shown = created.into();
            }
        }
        // kubectl prints fields in alphabetical order.
        pod.sort_all_objects();
        Ok(pod)
    }

    fn name(&self) -> Option<String> {
        Some(format!("pod/{}", self.metadata.as_ref()?.name()))
    }
}

/// Returns a field that the state of a container follows from, if it is not among the `visible` ones. The
/// profiles hide other parts of a state.
pub(super) fn hidden_state_field(visible: &Mask) -> Option<&'static str> {
    let fields = [
        "status.containerStatuses.state.running",
        "status.containerStatuses.state.terminated.exitCode",
        "status.containerStatuses.state.waiting.reason",
        "status.initContainerStatuses.state.running",
        "status.initContainerStatuses.state.terminated.exitCode",
        "status.initContainerStatuses.state.waiting.reason",
    ];
    fields.into_iter().find(|field| !visible.contains(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_the_columns_exist_in_the_schema() {
        assert!(!column_fields().is_all());
    }

    #[tokio::test]
    async fn field_that_a_selector_compares_often_is_requested_once() {
        let selector = vec!["status.phase!=Failed"; 64].join(",");
        let field_selector = Some(FieldSelector::parse(&selector).unwrap());
        let selection = PodSelection { field_selector, ..Default::default() };
        let channel = pods_api_net::dial::endpoint().connect_lazy();
        let request = PodClient::new(channel, selection, column_fields(), Mask::All).request(());
        let fields = request.metadata().get("x-kubernetes-fieldmask").unwrap().to_str().unwrap();
        assert!(Mask::parse(fields).unwrap().contains("status.phase"), "{fields}");
    }
}
