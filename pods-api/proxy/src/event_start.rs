//! Reads the type and the resource version of a watch event from its first bytes. No I/O.
//!
//! A forwarded event can have a megabyte, and its client can read it slowly. So the proxy does not keep the
//! whole event.

use pods_api_core::apiserver::{MediaType, ResourceVersion};
use pods_api_wire::number::{META_RESOURCE_VERSION, POD_METADATA};
use prost::encoding::{WireType, decode_key, decode_varint};

/// The resource version of a pod ends within this many bytes. Only its kind, names, namespace and UID precede
/// it.
pub(super) const START_BYTES: usize = 1024;

/// How the events without an object begin, in JSON and in protobuf.
const WITHOUT_OBJECT: [&[u8]; 4] =
    [br#"{"type":"BOOKMARK""#, br#"{"type":"ERROR""#, b"\n\x08BOOKMARK", b"\n\x05ERROR"];

/// No string contains this, because JSON escapes its quotes.
const VERSION_KEY: &[u8] = br#""resourceVersion":""#;

/// The first bytes of an event. In protobuf, those after its length.
#[derive(Debug, Clone, Copy)]
pub(super) struct EventStart<'a> {
    pub(super) media_type: MediaType,
    pub(super) bytes: &'a [u8],
}

impl EventStart<'_> {
    /// Whether the event is neither a bookmark nor an error.
    pub(super) fn has_object(self) -> bool {
        !WITHOUT_OBJECT.iter().any(|kind| self.bytes.starts_with(kind))
    }

    /// Returns the resource version of the event's object. The bytes are only the start of the event, so this
    /// returns `None` if they end before the last digit, or have no valid version.
    pub(super) fn version(self) -> Option<ResourceVersion> {
        let digits = match self.media_type {
            MediaType::Json => {
                let key_start = memchr::memmem::find(self.bytes, VERSION_KEY)?;
                let rest = &self.bytes[key_start + VERSION_KEY.len()..];
                &rest[..memchr::memchr(b'"', rest)?]
            }
            MediaType::Protobuf => {
                // The numbers are those of nested fields. WatchEvent.object (2) has RawExtension.raw (1),
                // which is the magic number and then an Unknown, whose field raw (2) is the pod.
                let (raw, _) = find_field(self.bytes, &[2, 1])?;
                let unknown = raw.strip_prefix(b"k8s\0")?;
                let (digits, length) = find_field(unknown, &[2, POD_METADATA, META_RESOURCE_VERSION])?;
                // `length` is that of the whole field, so this fails if the digits are cut off.
                digits.get(..length)?
            }
        };
        ResourceVersion::parse(str::from_utf8(digits).ok()?).ok()
    }
}

/// Finds a nested field in a message that may be cut off. Returns what is left of its value, and the length
/// of the whole value.
///
/// Only length-delimited fields may precede it.
fn find_field<'a>(mut message: &'a [u8], path: &[u32]) -> Option<(&'a [u8], usize)> {
    let (wanted, below) = path.split_first()?;
    while let Ok((number, WireType::LengthDelimited)) = decode_key(&mut message) {
        let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
        let (value, rest) = message.split_at(length.min(message.len()));
        if number == *wanted {
            return if below.is_empty() { Some((value, length)) } else { find_field(value, below) };
        }
        message = rest;
    }
    None
}

#[cfg(test)]
mod tests {
    use pods_api_wire::varint::put_length_field;
    use pods_api_wire::{encode_pod, parse_json};

    use super::*;
    use pods_api_kubernetes::form::Form;
    use pods_api_kubernetes::format::PodFormat;

    #[test]
    fn version_of_a_pod_with_the_longest_names_is_read_whole_or_not_at_all() {
        let ([name, namespace, uid], version) = ([253, 63, 36].map(|length| "n".repeat(length)), u64::MAX);
        let pod = format!(
            r#"{{"kind":"Pod","apiVersion":"v1","metadata":{{"name":"{name}","generateName":"{name}",
            "namespace":"{namespace}","uid":"{uid}","resourceVersion":"{version}",
            "annotations":{{"resourceVersion":"1","long":"{name}{name}"}}}}}}"#
        );
        let mut object = b"k8s\0\n\x09\n\x02v1\x12\x03Pod".to_vec();
        put_length_field(&mut object, 2, &encode_pod(&parse_json(pod.as_bytes()).unwrap()).unwrap());
        for (media_type, event) in [
            (MediaType::Json, PodFormat::new(Form::Pod).event("MODIFIED", pod.as_bytes())),
            (MediaType::Protobuf, PodFormat::new(Form::Protobuf).event("MODIFIED", &object).slice(4..)),
        ] {
            let read = |length| EventStart { media_type, bytes: &event[..length] }.version();
            let mut versions: Vec<_> = (0..=START_BYTES).map(read).collect();
            versions.dedup();
            assert_eq!(versions, [None, Some(ResourceVersion(version))], "{media_type:?}");
        }
    }
}
