//! Pods for tests and benchmarks of this crate.

mod history;

use bytes::Bytes;
pub use history::StatusHistory;

use pods_api_wire::varint::{put_length_field, put_varint_field};

use super::id::PodUid;
use super::update::SourcePod;
use {
    super::byte_meter::ByteMeter, super::container::ContainerRef, super::id::Revision, super::record::Record,
    super::snapshot::Snapshot, super::table::PodTable, super::tombstone::Tombstones, std::sync::Arc,
};

/// Describes a small Pod and encodes it.
#[derive(Debug, Clone)]
pub struct PodSketch {
    uid: String,
    namespace: String,
    name: String,
    labels: Vec<(String, String)>,
    is_static: bool,
    ips: Vec<String>,
    container_ids: Vec<String>,
    service_account: String,
    is_on_host_network: bool,
    pub(crate) has_sandbox: bool,
    /// When the pod has succeeded, in seconds since 1970.
    finished_at: Option<i64>,
    padding: usize,
    generation: u64,
}

impl PodSketch {
    /// Creates a pod with this UID in the namespace `default`.
    pub fn new(uid: &str) -> Self {
        Self {
            uid: uid.into(),
            namespace: "default".into(),
            name: format!("pod-{uid}"),
            labels: Vec::new(),
            is_static: false,
            ips: Vec::new(),
            container_ids: Vec::new(),
            service_account: String::new(),
            is_on_host_network: false,
            has_sandbox: true,
            finished_at: None,
            padding: 0,
            generation: 0,
        }
    }

    /// Sets `metadata.name`.
    pub fn name(mut self, name: &str) -> Self {
        self.name = name.into();
        self
    }

    /// Sets `metadata.namespace`.
    pub fn namespace(mut self, namespace: &str) -> Self {
        self.namespace = namespace.into();
        self
    }

    /// Adds a label.
    pub fn label(mut self, key: &str, value: &str) -> Self {
        self.labels.push((key.into(), value.into()));
        self.labels.sort();
        self
    }

    /// Adds a pod IP.
    pub fn ip(mut self, ip: &str) -> Self {
        self.ips.push(ip.into());
        self
    }

    /// Adds the status of a container with this `containerID`. The containers are named `c0`, `c1` and so on.
    pub fn container_id(mut self, id: &str) -> Self {
        self.container_ids.push(id.into());
        self
    }

    /// Sets `spec.serviceAccountName`.
    pub fn service_account(mut self, name: &str) -> Self {
        self.service_account = name.into();
        self
    }

    /// Sets `spec.hostNetwork`.
    #[cfg(test)]
    pub(crate) fn on_host_network(mut self) -> Self {
        self.is_on_host_network = true;
        self
    }

    /// Sets the phase `Succeeded`, and adds a container that exited at this time, in seconds since 1970.
    pub fn finished_at(mut self, seconds: i64) -> Self {
        self.finished_at = Some(seconds);
        self
    }

    /// Sets `metadata.generation`, so that two states of a pod differ.
    pub fn generation(mut self, generation: u64) -> Self {
        self.generation = generation;
        self
    }

    /// Sets the length of the container's image name.
    pub fn padding(mut self, bytes: usize) -> Self {
        self.padding = bytes;
        self
    }

    /// The encoded core/v1 Pod.
    pub fn encode(&self) -> Bytes {
        let mut pod = Vec::new();
        put_length_field(&mut pod, 1, &self.encode_metadata());
        put_length_field(&mut pod, 2, &self.encode_spec());
        put_length_field(&mut pod, 3, &self.encode_status());
        pod.into()
    }

    /// Gives the pod the annotation of a static pod.
    #[must_use]
    pub fn of_file(mut self) -> Self {
        self.is_static = true;
        self
    }

    fn encode_metadata(&self) -> Vec<u8> {
        let mut metadata = Vec::new();
        put_length_field(&mut metadata, 1, self.name.as_bytes());
        put_length_field(&mut metadata, 3, self.namespace.as_bytes());
        put_length_field(&mut metadata, 5, self.uid.as_bytes());
        put_varint_field(&mut metadata, 7, self.generation);
        for (key, value) in &self.labels {
            let mut entry = Vec::new();
            put_length_field(&mut entry, 1, key.as_bytes());
            put_length_field(&mut entry, 2, value.as_bytes());
            put_length_field(&mut metadata, 11, &entry);
        }
        if self.is_static {
            let mut entry = Vec::new();
            put_length_field(&mut entry, 1, pods_api_wire::annotations::CONFIG_SOURCE.as_bytes());
            put_length_field(&mut entry, 2, b"file");
            put_length_field(&mut metadata, 12, &entry);
        }
        metadata
    }

    fn encode_spec(&self) -> Vec<u8> {
        let mut container = Vec::new();
        put_length_field(&mut container, 1, b"main");
        put_length_field(&mut container, 2, &vec![b'i'; self.padding]);
        let mut spec = Vec::new();
        put_length_field(&mut spec, 2, &container);
        if !self.service_account.is_empty() {
            put_length_field(&mut spec, 8, self.service_account.as_bytes());
        }
        put_varint_field(&mut spec, 11, u64::from(self.is_on_host_network));
        spec
    }

    /// Encodes the phase, the sandbox's condition, the pod IPs and the containers.
    fn encode_status(&self) -> Vec<u8> {
        let mut status = Vec::new();
        put_length_field(&mut status, 1, if self.finished_at.is_some() { b"Succeeded" } else { b"Running" });
        if !self.has_sandbox {
            let mut condition = Vec::new();
            put_length_field(&mut condition, 1, b"PodReadyToStartContainers");
            put_length_field(&mut condition, 2, b"False");
            put_length_field(&mut status, 2, &condition);
        }
        for ip in &self.ips {
            let mut entry = Vec::new();
            put_length_field(&mut entry, 1, ip.as_bytes());
            put_length_field(&mut status, 12, &entry);
        }
        for (number, id) in self.container_ids.iter().enumerate() {
            let mut container = Vec::new();
            put_length_field(&mut container, 1, format!("c{number}").as_bytes());
            put_length_field(&mut container, 8, id.as_bytes());
            put_length_field(&mut status, 8, &container);
        }
        if let Some(seconds) = self.finished_at {
            let mut field = Vec::new();
            put_varint_field(&mut field, 1, seconds.cast_unsigned());
            // From the inside: finishedAt, terminated, state, containerStatuses.
            for number in [6, 3, 2, 8] {
                let mut outer = Vec::new();
                put_length_field(&mut outer, number, &field);
                field = outer;
            }
            status.extend(field);
        }
        status
    }

    /// The pod as a source sends it to the store.
    pub fn source_pod(&self) -> SourcePod {
        SourcePod {
            uid: PodUid::from(&*self.uid),
            namespace: (&*self.namespace).into(),
            name: (&*self.name).into(),
            is_uid_provisional: false,
            pod: self.encode(),
        }
    }
}

/// The record of a pod without containers in the runtime.
pub fn record_of(pod: &SourcePod, revision: u64) -> Arc<Record> {
    Arc::new(new_record(pod, &[], Revision(revision), &ByteMeter::default()))
}

/// The first record of a pod. `live` are its containers and sandboxes in the runtime.
#[allow(clippy::unwrap_used, reason = "only tests call it")]
pub fn new_record(pod: &SourcePod, live: &[ContainerRef], revision: Revision, meter: &ByteMeter) -> Record {
    let buffer = super::record::encode_buffer(&pod.pod).into();
    Record::with_buffer(buffer, pod, live, None, revision, meter).unwrap()
}

/// A snapshot of one pod, whose sandbox is in the runtime.
#[cfg(test)]
pub(crate) fn snapshot_with_sandbox(pod: &PodSketch, id: &str) -> Snapshot {
    let sandbox = ContainerRef { id: id.into(), name: None, image: None };
    let record = new_record(&pod.source_pod(), &[sandbox], Revision(1), &ByteMeter::default());
    let mut table = PodTable::default();
    table.insert(&Arc::new(record));
    Snapshot::new(Revision(1), table, Tombstones::default())
}

/// A snapshot of these pods.
pub fn snapshot_of(pods: &[PodSketch]) -> Snapshot {
    let mut table = PodTable::default();
    for pod in pods {
        table.insert(&record_of(&pod.source_pod(), 1));
    }
    Snapshot::new(Revision(1), table, Tombstones::default())
}

/// Creates a snapshot that has only the tombstone of a pod.
#[cfg(test)]
pub(crate) fn snapshot_with_deleted(record: &Arc<Record>) -> Snapshot {
    let mut tombstones = Tombstones::default();
    let left = std::time::Instant::now();
    tombstones.insert(super::Tombstone { record: record.clone(), deleted: Revision(2), left });
    Snapshot::new(Revision(2), PodTable::default(), tombstones)
}

/// Decodes a complete gRPC message.
#[cfg(test)]
pub(crate) fn decode_message<M: prost::Message + Default>(message: &[u8]) -> M {
    let (prefix, body) = message.split_at(super::record::MESSAGE_PREFIX_BYTES);
    assert_eq!(prefix[0], 0, "not compressed");
    assert_eq!(u32::from_be_bytes(prefix[1..].try_into().unwrap()) as usize, body.len());
    M::decode(body).unwrap()
}
