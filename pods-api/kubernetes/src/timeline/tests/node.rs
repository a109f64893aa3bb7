//! A model of a node and its cluster, and what each source reports of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use pods_api_core::pod::status::testing::view;
use pods_api_core::pod::{IdentityRank, KubeletIdentity, PodUid, RuntimeState, SourceId, SourcePod};
use pods_api_proto::k8s::io::api::core::v1;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use pods_api_wire::annotations::{CONFIG_HASH, CONFIG_SEEN, CONFIG_SOURCE};
use prost::Message as _;

/// One life of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ModelPod {
    pub(super) name: String,
    pub(super) uid: String,
    /// The version of the manifest. `None` for a pod of the API server.
    pub(super) version: Option<u8>,
    /// When the pod was created, or its manifest was read.
    pub(super) since: i64,
}

impl ModelPod {
    pub(super) fn of_api_server(name: &str, since: i64) -> Self {
        Self { name: name.to_owned(), uid: format!("{name}-{since}"), version: None, since }
    }

    /// The kubelet's pod for a manifest. Its UID depends only on the manifest.
    pub(super) fn of_manifest(name: &str, version: u8, since: i64) -> Self {
        Self { name: name.to_owned(), uid: format!("{name}-v{version}"), version: Some(version), since }
    }

    fn metadata(&self, uid: &str) -> ObjectMeta {
        let mut metadata = ObjectMeta {
            name: Some(self.name.clone()),
            namespace: Some("default".to_owned()),
            uid: Some(uid.to_owned()),
            ..Default::default()
        };
        let Some(version) = self.version else {
            metadata.creation_timestamp = Some(Time { seconds: Some(self.since), nanos: None });
            return metadata;
        };
        // Versions 0 and 1 differ only in their specs, which a sandbox does not show.
        metadata.labels.insert("release".to_owned(), (version / 2).to_string());
        let seen = jiff::Timestamp::from_second(self.since).unwrap().to_string();
        for (key, value) in [(CONFIG_SOURCE, "file"), (CONFIG_HASH, uid), (CONFIG_SEEN, &seen)] {
            metadata.annotations.insert(key.to_owned(), value.to_owned());
        }
        metadata
    }

    /// The pod as a source sends it to the store.
    pub(super) fn in_source(&self, source: SourceId) -> SourcePod {
        let is_uid_provisional = source == SourceId::Manifest;
        let uid = if is_uid_provisional { format!("provisional-{}", self.uid) } else { self.uid.clone() };
        let pod = v1::Pod {
            metadata: Some(self.metadata(&uid)),
            spec: Some(v1::PodSpec { priority: self.version.map(i32::from), ..Default::default() }),
            status: Some(v1::PodStatus { phase: Some("Pending".to_owned()), ..Default::default() }),
        };
        SourcePod {
            uid: uid.into(),
            namespace: "default".into(),
            name: self.name.as_str().into(),
            is_uid_provisional,
            pod: pod.encode_to_vec().into(),
        }
    }

    /// The pod as the container runtime has it.
    pub(super) fn in_runtime(&self, is_ready: bool) -> (PodUid, Arc<RuntimeState>) {
        let ObjectMeta { labels, annotations, .. } = self.metadata(&self.uid);
        let identity = self.version.map(|_| KubeletIdentity {
            uid: self.uid.as_str().into(),
            namespace: "default".into(),
            name: self.name.as_str().into(),
            labels,
            annotations,
            rank: IdentityRank { has_ready_sandbox: is_ready, created_at: self.since },
        });
        let id = format!("{}-{}", self.uid, self.since);
        (self.uid.as_str().into(), view().identified(&id, is_ready, identity).live())
    }
}

/// The node at one moment. Pods are stored by name, sandboxes by UID.
#[derive(Debug, Clone, Default)]
pub(super) struct ModelNode {
    pub(super) api_pods: BTreeMap<String, ModelPod>,
    pub(super) manifests: BTreeMap<String, ModelPod>,
    /// The pods that the kubelet lists.
    listed: BTreeMap<String, ModelPod>,
    mirrors: BTreeMap<String, ModelPod>,
    /// Each with whether it is ready.
    pub(super) sandboxes: BTreeMap<String, (ModelPod, bool)>,
}

impl ModelNode {
    /// The pods that should run.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &ModelPod> {
        self.api_pods.values().chain(self.manifests.values())
    }

    /// The kubelet reads its sources. A pod that it has already keeps its time.
    pub(super) fn read_sources(&mut self, now: i64) {
        let listed = |pod: &ModelPod| match self.listed.get(&pod.name) {
            Some(known) if known.uid == pod.uid => known.clone(),
            _ if pod.version.is_some() => ModelPod { since: now, ..pod.clone() },
            _ => pod.clone(),
        };
        self.listed = self.wanted().map(|pod| (pod.name.clone(), listed(pod))).collect();
    }

    /// The kubelet stops the pods that it no longer lists, and deletes their mirrors.
    pub(super) fn stop_pods(&mut self) {
        let is_listed = |pod: &ModelPod| self.listed.get(&pod.name).is_some_and(|it| it.uid == pod.uid);
        self.sandboxes.values_mut().for_each(|(pod, is_ready)| *is_ready &= is_listed(pod));
        self.mirrors.retain(|_, pod| is_listed(pod));
    }

    /// The kubelet starts its pods. A static pod waits until no other one of its name runs.
    pub(super) fn start_pods(&mut self) {
        for pod in self.listed.values() {
            let is_in_the_way = |other: &ModelPod| other.name == pod.name && pod.version.is_some();
            if !self.sandboxes.values().any(|(other, is_ready)| *is_ready && is_in_the_way(other)) {
                self.sandboxes.insert(pod.uid.clone(), (pod.clone(), true));
                self.mirrors.extend(pod.version.map(|_| (pod.name.clone(), pod.clone())));
            }
        }
    }

    /// The kubelet removes the sandboxes that have stopped.
    pub(super) fn collect_garbage(&mut self) {
        self.sandboxes.retain(|_, (_, is_ready)| *is_ready);
    }

    /// The pods that a source has.
    pub(super) fn pods_in(&self, source: SourceId) -> Vec<SourcePod> {
        let pods: Vec<_> = match source {
            SourceId::ApiServer => self.api_pods.values().chain(self.mirrors.values()).collect(),
            SourceId::Upstream => self.listed.values().collect(),
            SourceId::Manifest => self.manifests.values().collect(),
            SourceId::Cri => Vec::new(),
        };
        pods.into_iter().map(|pod| pod.in_source(source)).collect()
    }
}
