//! Copies the selected fields of an encoded Pod, without decoding it.
//!
//! [`Projection`] reads the fields of a message only if a part of the message is selected. It copies a field
//! that is selected completely together with its selected neighbours, and skips other fields by their length.
//! For a pod of usual size this takes little more time than the copying.

use std::ops::Range;

use super::schema::{Cardinality, MessageSchema};
use super::selected::{KeySet, Selected, SelectedFields};
use super::varint::{DecodeError, Fields, put_nested, put_nested_unless_empty};
use super::view::read_entry;

/// What to do with a field.
#[derive(Debug)]
enum FieldAction {
    Skip,
    Copy,
    /// Copy the map entry if it has one of these keys.
    CopyKeys(KeySet),
    /// Project the message. An element of a list is kept even if it becomes empty, so that the others keep
    /// their position. So is the state `waiting` of a container, whose presence is its meaning.
    Project {
        projection: Projection,
        keeps_empty: bool,
    },
}

/// The selected fields of a message in the form that is fast to apply: an action for each field number, up to
/// the highest that is selected.
#[derive(Debug)]
pub(super) struct Projection(Box<[FieldAction]>);

impl Projection {
    /// Builds the projection to these fields of `message`.
    pub(super) fn compile(fields: &SelectedFields, message: &MessageSchema) -> Self {
        let highest = fields.last_key_value().map_or(0, |(number, _)| *number);
        let action = |number| match fields.get(&number) {
            None => FieldAction::Skip,
            Some(Selected::Whole) => FieldAction::Copy,
            Some(Selected::Keys(keys)) => FieldAction::CopyKeys(keys.clone()),
            Some(Selected::Fields(below)) => {
                let field = message.by_number(number).expect("a mask consists of fields of the schema");
                let message = field.message().expect("only messages have fields");
                // A container that is created, but not started, waits without a reason.
                let is_state = &*message.name == "ContainerStateWaiting"
                    && message
                        .by_proto_name("reason")
                        .is_some_and(|reason| below.contains_key(&reason.number));
                FieldAction::Project {
                    projection: Self::compile(below, message),
                    keeps_empty: field.cardinality == Cardinality::Repeated || is_state,
                }
            }
        };
        Self((0..=highest).map(action).collect())
    }

    /// Appends the selected fields of an encoded message to `out`. On an error `out` is unchanged.
    pub(super) fn project(&self, message: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let before = out.len();
        let result = self.append(message, out);
        if result.is_err() {
            out.truncate(before);
        }
        result
    }

    fn append(&self, message: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let mut fields = Fields::new(message);
        let mut copy = PendingCopy { message, range: 0..0 };
        loop {
            let start = fields.offset();
            let Some(field) = fields.next() else { break };
            let field = field?;
            match self.0.get(field.number as usize).unwrap_or(&FieldAction::Skip) {
                FieldAction::Skip => {}
                FieldAction::Copy => copy.extend(start..fields.offset(), out),
                FieldAction::CopyKeys(keys) => {
                    let Some(entry) = field.bytes() else { continue };
                    if keys.contains(&read_entry(entry)?.0) {
                        copy.extend(start..fields.offset(), out);
                    }
                }
                FieldAction::Project { projection, keeps_empty } => {
                    let Some(content) = field.bytes() else { continue };
                    copy.flush(out);
                    let append = |out: &mut Vec<u8>| projection.append(content, out);
                    if *keeps_empty {
                        put_nested(out, field.number, append)?;
                    } else {
                        put_nested_unless_empty(out, field.number, append)?;
                    }
                }
            }
        }
        copy.flush(out);
        Ok(())
    }
}

/// A selected range of the message that is not copied yet. It grows while the next field is selected, too.
struct PendingCopy<'a> {
    message: &'a [u8],
    range: Range<usize>,
}

impl PendingCopy<'_> {
    #[inline]
    fn extend(&mut self, range: Range<usize>, out: &mut Vec<u8>) {
        if range.start == self.range.end {
            self.range.end = range.end;
        } else {
            self.flush(out);
            self.range = range;
        }
    }

    /// Copies the range. It cannot grow across a message that is projected next: the bytes of that message
    /// are between the range and every later field.
    #[inline]
    fn flush(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.message[self.range.clone()]);
        self.range.start = self.range.end;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::testing::encode;
    use crate::varint::{put_length_field, put_varint_field};
    use crate::{Mask, pod_to_json};

    fn project(mask: &str, pod: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        Mask::parse(mask).unwrap().project(pod, &mut out).unwrap();
        out
    }

    fn projected(mask: &str, pod: &Value) -> Value {
        let mut json = pod_to_json(&project(mask, &encode(pod))).unwrap();
        let object = json.as_object_mut().unwrap();
        object.retain(|key, _| key != "apiVersion" && key != "kind");
        json
    }

    fn pod() -> Value {
        json!({
            "metadata": {"name": "web", "labels": {"app.kubernetes.io/name": "web", "b": "2"}},
            "spec": {"volumes": [{"name": "v", "hostPath": {"path": "/v"}}, {"name": "w", "emptyDir": {}}],
                "containers": [{"name": "a", "image": "i", "ports": [{"containerPort": 80}]}, {"name": "b"}],
                "securityContext": {"fsGroup": 1}},
            "status": {"phase": "Running", "podIPs": [{"ip": "10.0.0.7"}], "startTime": "2026-07-01T12:30:15Z"}
        })
    }

    #[test]
    fn only_selected_fields_are_copied() {
        let cases = [
            ("status.phase", json!({"status": {"phase": "Running"}})),
            (
                "status.podIPs.ip,metadata.name",
                json!({"metadata": {"name": "web"}, "status": {"podIPs": [{"ip": "10.0.0.7"}]}}),
            ),
            ("status.startTime", json!({"status": {"startTime": "2026-07-01T12:30:15Z"}})),
            (
                "metadata.labels.`app.kubernetes.io/name`",
                json!({"metadata": {"labels": {"app.kubernetes.io/name": "web"}}}),
            ),
            ("spec.volumes.hostPath.path", json!({"spec": {"volumes": [{"hostPath": {"path": "/v"}}, {}]}})),
            (
                "spec.volumes.volumeSource",
                json!({"spec": {"volumes": [{"hostPath": {"path": "/v"}}, {"emptyDir": {}}]}}),
            ),
        ];
        for (mask, expected) in cases {
            assert_eq!(projected(mask, &pod()), expected, "{mask}");
        }
    }

    #[test]
    fn empty_list_elements_are_kept_and_other_empty_messages_are_omitted() {
        let expected = json!({"spec": {"containers": [{"ports": [{"containerPort": 80}]}, {}]}});
        assert_eq!(projected("spec.containers.ports.containerPort", &pod()), expected);
        assert_eq!(projected("spec.containers.tty", &pod()), json!({"spec": {"containers": [{}, {}]}}));
        assert_eq!(
            projected("spec.securityContext.runAsUser,metadata.uid,metadata.labels.`c`", &pod()),
            json!({})
        );
        assert_eq!(project("metadata", b""), b"");
    }

    #[test]
    fn container_that_waits_without_a_reason_still_waits() {
        let pod = |waiting| json!({"status": {"containerStatuses": [{"state": {"waiting": waiting}}]}});
        let mask = "status.containerStatuses.state.waiting.reason";
        assert_eq!(project(mask, &encode(&pod(json!({"message": "m"})))), encode(&pod(json!({}))));
    }

    #[test]
    fn hidden_map_entries_are_omitted() {
        let mask = Mask::parse("metadata").unwrap().difference(&Mask::parse("metadata.labels.`b`").unwrap());
        let mut out = Vec::new();
        mask.project(&encode(&pod()), &mut out).unwrap();
        let expected = json!({"metadata": {"name": "web", "labels": {"app.kubernetes.io/name": "web"}}});
        assert_eq!(out, encode(&expected));
    }

    #[test]
    fn unknown_fields_are_kept_in_messages_that_are_selected_completely() {
        let mut port = b"\x18\x50".to_vec();
        put_length_field(&mut port, 100, b"in port");
        let mut container = b"\x0a\x01c".to_vec();
        put_length_field(&mut container, 6, &port);
        put_varint_field(&mut container, 101, 1);
        let mut spec = Vec::new();
        put_length_field(&mut spec, 2, &container);
        put_length_field(&mut spec, 102, b"in spec");
        let mut pod = Vec::new();
        put_length_field(&mut pod, 2, &spec);
        put_length_field(&mut pod, 103, b"in pod");
        let has = |mask: &str, text: &[u8]| project(mask, &pod).windows(text.len()).any(|part| part == text);
        assert!(has("*", b"in pod") && has("*", b"in spec") && has("*", b"in port"));
        assert!(!has("spec", b"in pod") && has("spec", b"in spec") && has("spec", b"in port"));
        assert!(!has("spec.containers", b"in spec") && has("spec.containers", b"in port"));
        assert!(has("spec.containers.ports", b"in port"));
        assert!(!has("spec.containers.ports.containerPort", b"in port"));
    }

    #[test]
    fn fields_around_a_skipped_or_projected_message_are_copied() {
        let mask = "spec.volumes,spec.containers.name,spec.restartPolicy,spec.nodeName,spec.hostNetwork";
        let spec = json!({"spec": {"volumes": [{"name": "v"}], "containers": [{"name": "a", "image": "i"}],
            "restartPolicy": "Always", "dnsPolicy": "Default", "nodeName": "n", "hostNetwork": true}});
        let expected = json!({"spec": {"volumes": [{"name": "v"}], "containers": [{"name": "a"}],
            "restartPolicy": "Always", "nodeName": "n", "hostNetwork": true}});
        assert_eq!(project(mask, &encode(&spec)), encode(&expected));
    }

    #[test]
    fn failed_projection_leaves_the_output_unchanged() {
        let mut out = b"before".to_vec();
        let mask = Mask::parse("metadata.name,spec.containers.name").unwrap();
        assert!(mask.project(b"\x0a\x03\x0a\x01a\x12\x04\x12\x02\x0a\x05", &mut out).is_err());
        assert_eq!(out, b"before");
        // A message that is selected completely is copied without a check.
        assert!(Mask::parse("spec").unwrap().project(b"\x12\x01\xff", &mut out).is_ok());
    }
}
