//! Reads single fields of an encoded Pod without decoding it.
//!
//! If a field occurs several times, the last value counts, as in a decoder. In canonical bytes this does not
//! happen.

use std::borrow::Cow;
use std::net::IpAddr;

use smallvec::SmallVec;

use super::annotations::CONFIG_SOURCE;
use super::number;
use super::varint::{DecodeError, Fields, text_of, values_of};

/// Fields of an encoded Pod, borrowed from its bytes. In strings, invalid UTF-8 becomes U+FFFD.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PodView<'a> {
    /// `metadata.uid`.
    pub uid: Cow<'a, str>,
    /// `metadata.namespace`.
    pub namespace: Cow<'a, str>,
    /// `metadata.name`.
    pub name: Cow<'a, str>,
    /// `metadata.labels`, in encoded order.
    pub labels: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    /// `metadata.deletionTimestamp` in seconds since 1970. `None` if it is not set or empty.
    pub deletion_timestamp: Option<i64>,
    /// `spec.hostNetwork`.
    pub host_network: bool,
    /// `status.phase`.
    pub phase: Cow<'a, str>,
    /// `status.podIPs`, or `status.podIP` if that list is empty. Texts that are not IP addresses are omitted.
    pub pod_ips: SmallVec<[IpAddr; 2]>,
    /// The encoded `metadata`, or empty.
    pub metadata: &'a [u8],
    /// The encoded `spec`, or empty.
    pub spec: &'a [u8],
    /// The encoded `status`, or empty.
    pub status: &'a [u8],
}

impl<'a> PodView<'a> {
    /// Reads an encoded Pod.
    ///
    /// # Errors
    /// The bytes are not valid protobuf. Only the messages that contain a field of the view are checked.
    pub fn parse(pod: &'a [u8]) -> Result<Self, DecodeError> {
        let mut view = Self::default();
        for field in Fields::new(pod) {
            let field = field?;
            let Some(bytes) = field.bytes() else { continue };
            match field.number {
                number::POD_METADATA => view.read_metadata(bytes)?,
                number::POD_SPEC => view.read_spec(bytes)?,
                number::POD_STATUS => view.read_status(bytes)?,
                _ => {}
            }
        }
        Ok(view)
    }

    /// Reads the encoded ObjectMeta of any object.
    pub fn parse_metadata(metadata: &'a [u8]) -> Result<Self, DecodeError> {
        let mut view = Self::default();
        view.read_metadata(metadata)?;
        Ok(view)
    }

    /// Finds only the encoded metadata, which is enough for annotations and the creation time. Checks
    /// nothing.
    pub fn of_metadata(pod: &'a [u8]) -> Self {
        Self { metadata: values_of(pod, number::POD_METADATA).last().unwrap_or_default(), ..Self::default() }
    }

    /// Returns the value of one annotation.
    #[must_use]
    pub fn annotation(&self, key: &str) -> Option<Cow<'a, str>> {
        // Looks only at the keys of other annotations, whose values can be long.
        values_of(self.metadata, number::META_ANNOTATIONS)
            .filter(|entry| values_of(entry, 1).last().unwrap_or_default() == key.as_bytes())
            .find_map(|entry| Some(read_entry(entry).ok()?.1))
    }

    /// Whether this is a static pod, or the mirror of one: the kubelet has it from elsewhere than the API
    /// server.
    #[must_use]
    pub fn is_static(&self) -> bool {
        self.annotation(CONFIG_SOURCE).is_some_and(|source| source != "api")
    }

    /// Iterates over `metadata.annotations`. They are not part of the view because they are long and few
    /// callers need them.
    pub fn annotations(&self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> + use<'a> {
        // Malformed entries are skipped.
        values_of(self.metadata, number::META_ANNOTATIONS).filter_map(|entry| read_entry(entry).ok())
    }

    /// Whether the phase is final: `Succeeded` or `Failed`.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        matches!(&*self.phase, "Succeeded" | "Failed")
    }

    /// `metadata.creationTimestamp` in seconds since 1970.
    #[must_use]
    pub fn creation_timestamp(&self) -> Option<i64> {
        read_time(values_of(self.metadata, number::META_CREATION_TIMESTAMP).last()?).ok().flatten()
    }

    /// When the last container exited, in seconds since 1970. Ignores containers that run again.
    #[must_use]
    pub fn last_exit_time(&self) -> Option<i64> {
        container_statuses(self.status)
            .flat_map(|container| values_of(container, number::CONTAINER_STATE))
            .flat_map(|state| values_of(state, number::STATE_TERMINATED))
            .flat_map(|terminated| values_of(terminated, number::TERMINATED_FINISHED_AT))
            .filter_map(|time| read_time(time).ok().flatten())
            .max()
    }

    /// Iterates over the names and IDs of all containers in the status, without the scheme of the runtime.
    /// Includes containers that have ended. An ID can occur several times. Malformed fields are skipped.
    pub fn containers(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        container_statuses(self.status).flat_map(|container| {
            let ids = ended_ids(container).chain([text_of(container, number::CONTAINER_ID)]);
            let name = text_of(container, number::CONTAINER_NAME);
            ids.map(without_scheme).filter(|id| !id.is_empty()).map(move |id| (name, id))
        })
    }

    /// Whether the status has the exit of a container. `id` is without the scheme of the runtime.
    pub fn shows_exit(&self, id: &str) -> bool {
        container_statuses(self.status).flat_map(ended_ids).any(|ended| without_scheme(ended) == id)
    }

    /// Whether the status shows the container with this ID as running.
    pub fn shows_running(&self, id: &str) -> bool {
        container_statuses(self.status)
            .filter(|container| without_scheme(text_of(container, number::CONTAINER_ID)) == id)
            .flat_map(|container| values_of(container, number::CONTAINER_STATE))
            .any(|state| values_of(state, number::STATE_RUNNING).next().is_some())
    }

    /// Whether the pod has no ready sandbox. An IP in its status is then that of a sandbox which has ended.
    pub fn has_lost_sandbox(&self) -> bool {
        let is_lost = |condition| {
            text_of(condition, number::CONDITION_TYPE) == "PodReadyToStartContainers"
                && text_of(condition, number::CONDITION_STATUS) == "False"
        };
        values_of(self.status, number::STATUS_CONDITIONS).any(is_lost)
    }

    fn read_metadata(&mut self, metadata: &'a [u8]) -> Result<(), DecodeError> {
        self.metadata = metadata;
        for field in Fields::new(metadata) {
            let field = field?;
            let Some(bytes) = field.bytes() else { continue };
            match field.number {
                number::META_NAME => self.name = lossy_text(bytes),
                number::META_NAMESPACE => self.namespace = lossy_text(bytes),
                number::META_UID => self.uid = lossy_text(bytes),
                number::META_DELETION_TIMESTAMP => self.deletion_timestamp = read_time(bytes)?,
                number::META_LABELS => self.labels.push(read_entry(bytes)?),
                _ => {}
            }
        }
        Ok(())
    }

    fn read_spec(&mut self, spec: &'a [u8]) -> Result<(), DecodeError> {
        self.spec = spec;
        for field in Fields::new(spec) {
            let field = field?;
            if field.number == number::SPEC_HOST_NETWORK
                && let Some(value) = field.varint()
            {
                self.host_network = value != 0;
            }
        }
        Ok(())
    }

    fn read_status(&mut self, status: &'a [u8]) -> Result<(), DecodeError> {
        self.status = status;
        let mut pod_ip = None;
        for field in Fields::new(status) {
            let field = field?;
            let Some(bytes) = field.bytes() else { continue };
            match field.number {
                number::STATUS_PHASE => self.phase = lossy_text(bytes),
                number::STATUS_POD_IP => pod_ip = parse_ip(bytes),
                number::STATUS_POD_IPS => {
                    for ip in Fields::new(bytes) {
                        let ip = ip?;
                        if let Some(address) = ip.bytes().filter(|_| ip.number == 1).and_then(parse_ip) {
                            self.pod_ips.push(address);
                        }
                    }
                }
                _ => {}
            }
        }
        if self.pod_ips.is_empty()
            && let Some(address) = pod_ip
        {
            self.pod_ips.push(address);
        }
        Ok(())
    }
}

/// Iterates over the encoded ContainerStatus of every container in an encoded PodStatus.
pub fn container_statuses(status: &[u8]) -> impl Iterator<Item = &[u8]> {
    number::STATUS_CONTAINERS.into_iter().flat_map(|field| values_of(status, field))
}

/// Removes the scheme that a pod's status adds to a container ID, such as `containerd://`.
#[must_use]
pub fn without_scheme(id: &str) -> &str {
    id.split_once("://").map_or(id, |(_, id)| id)
}

/// Reads the key and the value of a `map<string, string>` entry. A missing one is empty.
pub(crate) fn read_entry(entry: &[u8]) -> Result<(Cow<'_, str>, Cow<'_, str>), DecodeError> {
    let mut key = Cow::default();
    let mut value = Cow::default();
    for field in Fields::new(entry) {
        let field = field?;
        match (field.number, field.bytes()) {
            (1, Some(text)) => key = lossy_text(text),
            (2, Some(text)) => value = lossy_text(text),
            _ => {}
        }
    }
    Ok((key, value))
}

/// Reads the seconds of a Time. An empty message is a time that is not set.
pub(crate) fn read_time(time: &[u8]) -> Result<Option<i64>, DecodeError> {
    let mut seconds = (!time.is_empty()).then_some(0);
    for field in Fields::new(time) {
        let field = field?;
        if field.number == 1
            && let Some(value) = field.varint()
        {
            seconds = Some(value.cast_signed());
        }
    }
    Ok(seconds)
}

/// Like [`String::from_utf8_lossy`], but faster for valid text.
fn lossy_text(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

fn parse_ip(text: &[u8]) -> Option<IpAddr> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The IDs of the containers whose exits an encoded ContainerStatus has.
fn ended_ids(container: &[u8]) -> impl Iterator<Item = &str> {
    [number::CONTAINER_STATE, number::CONTAINER_LAST_STATE]
        .into_iter()
        .flat_map(|state| values_of(container, state))
        .flat_map(|state| values_of(state, number::STATE_TERMINATED))
        .map(|terminated| text_of(terminated, number::TERMINATED_CONTAINER_ID))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{encode_pod, parse_json};

    #[test]
    fn view_has_the_fields_of_the_pod() {
        let json =
            br#"{"metadata": {"name": "web", "namespace": "shop", "uid": "u-1", "labels": {"app": "web"},
                "annotations": {"a": "1", "b": "2"}, "creationTimestamp": "1970-01-01T00:00:05Z",
                "deletionTimestamp": "1970-01-01T00:01:17Z"},
            "spec": {"hostNetwork": true, "nodeName": "n"},
            "status": {"phase": "Running", "podIP": "10.0.0.7",
                "podIPs": [{"ip": "10.0.0.7"}, {"ip": "fd00::7"}, {"ip": "bogus"}]}}"#;
        let bytes = encode_pod(&parse_json(json).unwrap()).unwrap();
        let view = PodView::parse(&bytes).unwrap();
        assert_eq!((&*view.uid, &*view.namespace, &*view.name), ("u-1", "shop", "web"));
        assert_eq!((view.labels.as_slice(), &*view.phase), (&[("app".into(), "web".into())][..], "Running"));
        assert!(view.host_network);
        assert_eq!((view.creation_timestamp(), view.deletion_timestamp), (Some(5), Some(77)));
        assert_eq!(view.pod_ips.as_slice(), [[10, 0, 0, 7].into(), "fd00::7".parse::<IpAddr>().unwrap()]);
        assert_eq!(view.annotation("b").as_deref(), Some("2"));
        assert_eq!(view.annotation("c"), None);
        assert_eq!(view.annotations().count(), 2);
        assert_eq!(view.spec, b"\x52\x01n\x58\x01");
    }

    #[test]
    fn containers_include_ended_init_and_ephemeral_ones() {
        let json = br#"{"status": {
            "containerStatuses": [{"name": "a", "containerID": "containerd://a1",
                "state": {"running": {}}, "lastState": {"terminated": {"containerID": "containerd://a0"}}}],
            "initContainerStatuses": [{"name": "i", "containerID": "cri-o://i0",
                "state": {"terminated": {"containerID": "cri-o://i0"}}}],
            "ephemeralContainerStatuses": [{"name": "e", "containerID": "e0"}, {"name": "waits"}]}}"#;
        let bytes = encode_pod(&parse_json(json).unwrap()).unwrap();
        let mut containers: Vec<_> = PodView::parse(&bytes).unwrap().containers().collect();
        containers.sort_unstable();
        assert_eq!(containers, [("a", "a0"), ("a", "a1"), ("e", "e0"), ("i", "i0"), ("i", "i0")]);
    }

    #[test]
    fn pod_ip_is_used_if_there_are_no_pod_ips() {
        let bytes = encode_pod(&parse_json(br#"{"status": {"podIP": "10.0.0.7"}}"#).unwrap()).unwrap();
        assert_eq!(PodView::parse(&bytes).unwrap().pod_ips.as_slice(), [IpAddr::from([10, 0, 0, 7])]);
    }

    #[test]
    fn malformed_pod_is_an_error() {
        assert!(PodView::parse(b"\x0a\x05abc").is_err());
        assert!(PodView::parse(b"\x0a\x03abc").is_err());
    }
}
