//! Reads a namespace from protobuf. No I/O.
//!
//! Each node lists all namespaces, and the API server needs twice the time to write them in JSON.

use std::collections::BTreeMap;

use pods_api_wire::number::META_RESOURCE_VERSION;
use pods_api_wire::varint::text_of;
use pods_api_wire::{PodView, namespace};

use super::object::ClusterObject;

/// Returns the object that the API server's JSON gives. `None` if it is invalid.
pub(super) fn read_namespace(encoded: &[u8]) -> Option<ClusterObject> {
    let view = PodView::parse_metadata(namespace::metadata(encoded)).ok()?;
    let version = text_of(view.metadata, META_RESOURCE_VERSION).parse().ok()?;
    let labels: BTreeMap<&str, &str> = view.labels.iter().map(|(key, value)| (&**key, &**value)).collect();
    let json = namespace::to_json(encoded)?;
    ClusterObject::new(&view.name, version, &labels, &json.metadata, &json.rest)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    // An API server of 1.37 has sent each namespace in both encodings.
    const PLAIN: (&[u8], &str) = (include_bytes!("protobuf/plain.pb"), include_str!("protobuf/plain.json"));
    const TERMINATING: (&[u8], &str) =
        (include_bytes!("protobuf/terminating.pb"), include_str!("protobuf/terminating.json"));

    /// All that the cache keeps of an object, apart from the order of members.
    fn content(object: &ClusterObject) -> Value {
        let mut content = serde_json::to_value(object).unwrap();
        content["metadata"] = serde_json::from_str(&object.metadata).unwrap();
        content
    }

    #[test]
    fn both_encodings_give_the_same_object() {
        for (protobuf, json) in [PLAIN, TERMINATING] {
            let expected = ClusterObject::read(serde_json::from_str(json).unwrap()).unwrap();
            let object = read_namespace(protobuf).unwrap();
            assert_eq!(content(&object), content(&expected));
            assert_eq!(object.memory_bytes(), expected.memory_bytes());
        }
    }

    #[test]
    fn damaged_bytes_give_valid_json_or_no_object() {
        let (protobuf, _) = TERMINATING;
        assert!(read_namespace(&[]).is_none());
        for (place, bits) in (0..protobuf.len()).flat_map(|place| [(place, 0x01), (place, 0x88)]) {
            let mut damaged = protobuf.to_vec();
            damaged[place] ^= bits;
            let Some(object) = read_namespace(&damaged) else { continue };
            let text = format!(r#"{{"metadata":{}{}"#, object.metadata, object.rest);
            assert!(serde_json::from_str::<Value>(&text).is_ok(), "{text}");
        }
    }
}
