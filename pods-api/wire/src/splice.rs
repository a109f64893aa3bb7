//! Changes fields of an encoded Pod without decoding it. The bytes of all other fields stay the same, and
//! fields that are not in the schema are kept.
//!
//! The input must be canonical, and the output is canonical.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::annotations::DELETED;
use super::number;
use super::varint::{
    DecodeError, Field, Fields, put_int_field, put_length_field, put_nested, text_of, values_of,
};
use super::view::{PodView, read_entry};

/// Encodes a Pod that has only `metadata.name`, `namespace` and `uid`.
#[must_use]
pub fn encode_identity(uid: &str, namespace: &str, name: &str) -> Bytes {
    let mut metadata = Vec::with_capacity(uid.len() + namespace.len() + name.len() + 30);
    put_length_field(&mut metadata, number::META_NAME, name.as_bytes());
    put_length_field(&mut metadata, number::META_NAMESPACE, namespace.as_bytes());
    put_length_field(&mut metadata, number::META_UID, uid.as_bytes());
    let mut pod = Vec::with_capacity(metadata.len() + 4);
    put_length_field(&mut pod, number::POD_METADATA, &metadata);
    pod.into()
}

/// Marks a Pod as deleted: adds the annotation [`DELETED`], and sets `metadata.deletionTimestamp` to
/// `seconds` since 1970 if the Pod has none.
///
/// # Errors
/// The bytes are not an encoded Pod.
pub fn mark_deleted(pod: &[u8], seconds: i64) -> Result<Bytes, DecodeError> {
    let mut edit = PodEdit::new(pod);
    if PodView::parse(pod)?.deletion_timestamp.is_none() {
        edit.deletion_timestamp(seconds);
    }
    edit.annotation(DELETED, "true").finish()
}

/// Changes to an encoded Pod. [`PodEdit::finish`] applies all of them in one pass.
#[derive(Debug, Clone)]
pub struct PodEdit<'a> {
    pod: &'a [u8],
    /// The new encoding of each field of the metadata that changes, with its tag. Empty to remove the field.
    metadata: BTreeMap<FieldId<'static>, Vec<u8>>,
    /// The new status.
    status: Option<&'a [u8]>,
}

/// Identifies a field of the metadata, in canonical order: its number, and the key if it is a map entry.
type FieldId<'a> = (u32, Cow<'a, str>);

impl<'a> PodEdit<'a> {
    /// An edit without changes.
    #[must_use]
    pub fn new(pod: &'a [u8]) -> Self {
        Self { pod, metadata: BTreeMap::new(), status: None }
    }

    /// Sets `metadata.uid`.
    pub fn uid(&mut self, uid: &str) -> &mut Self {
        self.set(number::META_UID, "", uid.as_bytes())
    }

    /// Sets `metadata.deletionTimestamp` to seconds since 1970.
    pub fn deletion_timestamp(&mut self, seconds: i64) -> &mut Self {
        let mut time = Vec::new();
        put_int_field(&mut time, 1, seconds);
        self.set(number::META_DELETION_TIMESTAMP, "", &time)
    }

    /// Sets `metadata.creationTimestamp` to seconds since 1970.
    pub fn creation_timestamp(&mut self, seconds: i64) -> &mut Self {
        let mut time = Vec::new();
        put_int_field(&mut time, 1, seconds);
        self.set(number::META_CREATION_TIMESTAMP, "", &time)
    }

    /// Sets `metadata.resourceVersion`.
    pub fn resource_version(&mut self, version: &str) -> &mut Self {
        self.set(number::META_RESOURCE_VERSION, "", version.as_bytes())
    }

    /// Replaces `metadata.ownerReferences` with one encoded OwnerReference.
    pub fn owner(&mut self, owner: &[u8]) -> &mut Self {
        self.set(number::META_OWNER_REFERENCES, "", owner)
    }

    /// Sets one annotation.
    pub fn annotation(&mut self, key: &str, value: &str) -> &mut Self {
        let mut entry = Vec::with_capacity(key.len() + value.len() + 8);
        put_length_field(&mut entry, 1, key.as_bytes());
        put_length_field(&mut entry, 2, value.as_bytes());
        self.set(number::META_ANNOTATIONS, key, &entry)
    }

    /// Removes one annotation.
    pub fn without_annotation(&mut self, key: &str) -> &mut Self {
        self.replace(number::META_ANNOTATIONS, key, Vec::new())
    }

    /// Removes `metadata.resourceVersion` and `metadata.managedFields`. They change with every write to the
    /// API server, even if nothing else changes.
    pub fn without_bookkeeping(&mut self) -> &mut Self {
        self.replace(number::META_RESOURCE_VERSION, "", Vec::new());
        self.replace(number::META_MANAGED_FIELDS, "", Vec::new())
    }

    /// Removes `metadata.generation`.
    pub fn without_generation(&mut self) -> &mut Self {
        self.replace(number::META_GENERATION, "", Vec::new())
    }

    /// Removes `metadata.deletionTimestamp` and `metadata.deletionGracePeriodSeconds`.
    pub fn without_deletion(&mut self) -> &mut Self {
        self.replace(number::META_DELETION_TIMESTAMP, "", Vec::new());
        self.replace(number::META_DELETION_GRACE, "", Vec::new())
    }

    /// Removes the `metadata.ownerReferences` of this kind.
    pub fn without_owners(&mut self, kind: &str) -> &mut Self {
        // If the bytes are malformed, `finish` reports it.
        let owners = values_of(self.pod, number::POD_METADATA)
            .flat_map(|metadata| values_of(metadata, number::META_OWNER_REFERENCES))
            .filter(|owner| text_of(owner, number::OWNER_KIND) != kind);
        let mut kept = Vec::new();
        for owner in owners {
            put_length_field(&mut kept, number::META_OWNER_REFERENCES, owner);
        }
        self.replace(number::META_OWNER_REFERENCES, "", kept)
    }

    /// Replaces the status. `status` is an encoded PodStatus.
    pub fn status(&mut self, status: &'a [u8]) -> &mut Self {
        self.status = Some(status);
        self
    }

    /// Returns the changed Pod.
    ///
    /// # Errors
    /// The bytes are not an encoded Pod.
    pub fn finish(&self) -> Result<Bytes, DecodeError> {
        let added: usize = self.metadata.values().map(Vec::len).sum();
        let mut out = Vec::with_capacity(self.pod.len() + added + self.status.map_or(0, <[u8]>::len) + 16);
        let mut fields = Fields::new(self.pod).peekable();
        if !self.metadata.is_empty() {
            // If the Pod has metadata, they are its first field.
            let is_metadata = |field: &Field<'_>| field.number == number::POD_METADATA;
            let old = fields.next_if(|field| field.as_ref().is_ok_and(is_metadata)).transpose()?;
            self.put_metadata(&mut out, old.and_then(|field| field.bytes()).unwrap_or_default())?;
        }
        let mut new_status = self.status;
        for field in fields {
            let field = field?;
            if field.number >= number::POD_STATUS
                && let Some(status) = new_status.take()
            {
                put_length_field(&mut out, number::POD_STATUS, status);
            }
            if self.status.is_none() || field.number != number::POD_STATUS {
                out.extend_from_slice(field.raw);
            }
        }
        if let Some(status) = new_status {
            put_length_field(&mut out, number::POD_STATUS, status);
        }
        // The pod can stay in memory for long, and a removed field can be larger than all others. Shrinking
        // the buffer in place would leave holes in the heap that are too small for the next pod of a list.
        let has_much_spare = out.capacity() - out.len() > out.len() / 4;
        Ok(if has_much_spare { Bytes::copy_from_slice(&out) } else { out.into() })
    }

    fn set(&mut self, number: u32, key: &str, value: &[u8]) -> &mut Self {
        let mut encoded = Vec::new();
        put_length_field(&mut encoded, number, value);
        self.replace(number, key, encoded)
    }

    fn replace(&mut self, number: u32, key: &str, encoded: Vec<u8>) -> &mut Self {
        self.metadata.insert((number, key.to_owned().into()), encoded);
        self
    }

    /// Writes the metadata: merges the old fields and the replacements, which are both sorted.
    fn put_metadata(&self, out: &mut Vec<u8>, old: &[u8]) -> Result<(), DecodeError> {
        put_nested(out, number::POD_METADATA, |out| {
            let mut replacements = self.metadata.iter().peekable();
            for field in Fields::new(old) {
                let field = field?;
                let key = match field.bytes().filter(|_| field.number == number::META_ANNOTATIONS) {
                    Some(entry) => read_entry(entry)?.0,
                    None => Cow::default(),
                };
                let id = (field.number, key);
                while let Some((_, encoded)) = replacements.next_if(|(replaced, _)| **replaced < id) {
                    out.extend_from_slice(encoded);
                }
                // Skip an old field that has a replacement. A repeated field occurs several times, so the
                // replacement is written before the next field with a higher ID.
                if replacements.peek().is_none_or(|(replaced, _)| **replaced != id) {
                    out.extend_from_slice(field.raw);
                }
            }
            for (_, encoded) in replacements {
                out.extend_from_slice(encoded);
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{canonical_pod, encode_pod, parse_json, pod_to_json};

    fn pod(json: &str) -> Bytes {
        encode_pod(&parse_json(json.as_bytes()).unwrap()).unwrap()
    }

    const WEB: &str = r#"{"metadata": {"name": "web", "namespace": "shop", "uid": "u-1", "annotations": {"a": "1", "m": "2"},
        "finalizers": ["f"]}, "spec": {"hostNetwork": true}, "status": {"phase": "Running"}}"#;

    #[test]
    fn identity_has_only_name_namespace_and_uid() {
        let expected = pod(r#"{"metadata": {"name": "web", "namespace": "shop", "uid": "u-1"}}"#);
        assert_eq!(encode_identity("u-1", "shop", "web"), expected);
    }

    #[test]
    fn deletion_sets_timestamp_and_annotation_once() {
        let once = mark_deleted(&pod(WEB), 77).unwrap();
        let json = pod_to_json(&once).unwrap();
        assert_eq!(json["metadata"]["deletionTimestamp"], "1970-01-01T00:01:17Z");
        assert_eq!(json["metadata"]["annotations"], json!({"a": "1", "m": "2", "pods-api/deleted": "true"}));
        // The second time, the timestamp stays and the annotation is replaced.
        assert_eq!(mark_deleted(&once, 99).unwrap(), once);
        let empty = mark_deleted(b"", 5).unwrap();
        assert_eq!(PodView::parse(&empty).unwrap().deletion_timestamp, Some(5));
    }

    #[test]
    fn removed_field_keeps_no_memory() {
        let large = json!({"metadata": {"name": "web", "managedFields": [{"manager": "x".repeat(10_000)}]}});
        let edited = PodEdit::new(&pod(&large.to_string())).without_bookkeeping().finish().unwrap();
        assert!(Vec::from(edited).capacity() < 100);
    }

    #[test]
    fn empty_deletion_timestamp_is_replaced() {
        // The API server can send an empty time.
        let out = mark_deleted(b"\x0a\x02\x4a\x00", 77).unwrap();
        assert_eq!(PodView::parse(&out).unwrap().deletion_timestamp, Some(77));
        assert_eq!(canonical_pod(&out).unwrap(), out);
    }

    #[test]
    fn edited_pod_is_canonical() {
        let edited = PodEdit::new(&pod(WEB))
            .annotation("c", "3")
            .annotation("a", "x")
            .annotation("z", "y")
            .without_annotation("m")
            .uid("u-2")
            .deletion_timestamp(1)
            .status(b"\x0a\x06Failed")
            .finish()
            .unwrap();
        let expected = pod(r#"{"metadata": {"name": "web", "namespace": "shop", "uid": "u-2",
            "deletionTimestamp": "1970-01-01T00:00:01Z", "annotations": {"a": "x", "c": "3", "z": "y"},
            "finalizers": ["f"]}, "spec": {"hostNetwork": true}, "status": {"phase": "Failed"}}"#);
        assert_eq!(edited, expected);
    }

    #[test]
    fn fields_that_only_the_api_server_needs_are_removed() {
        let full = pod(
            r#"{"metadata": {"name": "web", "uid": "u-1", "resourceVersion": "7", "generation": 2,
            "ownerReferences": [{"kind": "Node", "name": "n"}, {"kind": "Job", "name": "j"}, {"kind": "Node"}],
            "finalizers": ["f"], "managedFields": [{"manager": "a"}, {"manager": "b"}]}}"#,
        );
        let edited =
            PodEdit::new(&full).without_bookkeeping().without_generation().without_owners("Node").finish();
        let expected = pod(r#"{"metadata": {"name": "web", "uid": "u-1",
            "ownerReferences": [{"kind": "Job", "name": "j"}], "finalizers": ["f"]}}"#);
        assert_eq!(edited.unwrap(), expected);
    }

    #[test]
    fn missing_metadata_and_status_are_added() {
        let spec = pod(r#"{"spec": {"hostNetwork": true}}"#);
        let edited = PodEdit::new(&spec).uid("u").status(b"\x0a\x06Failed").finish().unwrap();
        let expected = pod(
            r#"{"metadata": {"uid": "u"}, "spec": {"hostNetwork": true}, "status": {"phase": "Failed"}}"#,
        );
        assert_eq!(edited, expected);
        assert_eq!(PodEdit::new(b"").uid("u").finish().unwrap(), pod(r#"{"metadata": {"uid": "u"}}"#));
        assert_eq!(PodEdit::new(&spec).finish().unwrap(), spec);
    }

    #[test]
    fn unknown_fields_are_kept() {
        let view = PodView::parse(b"").unwrap();
        assert_eq!(view, PodView::default());
        let bytes = pod(WEB);
        let view = PodView::parse(&bytes).unwrap();
        let mut metadata = view.metadata.to_vec();
        put_length_field(&mut metadata, 200, b"newer");
        let mut with_unknown = Vec::new();
        put_length_field(&mut with_unknown, 1, &metadata);
        put_length_field(&mut with_unknown, 3, view.status);
        put_length_field(&mut with_unknown, 200, b"newest");
        let out = PodEdit::new(&with_unknown).annotation("k", "v").status(b"").finish().unwrap();
        assert!(out.windows(5).any(|part| part == b"newer") && out.ends_with(b"newest"));
        assert_eq!(canonical_pod(&out).unwrap(), out);
    }

    #[test]
    fn malformed_pod_is_an_error() {
        assert!(PodEdit::new(b"\x0a\x05abc").uid("u").finish().is_err());
        assert!(PodEdit::new(b"\x0a\x03abc").uid("u").finish().is_err());
        assert!(mark_deleted(b"\x0a\x05abc", 1).is_err());
    }
}
