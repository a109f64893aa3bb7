//! The JSON text of a pod, as the API server and the kubelet write it.
//!
//! It is cached for each change and access rule. Lists, single pods, watches and metadata are parts of one
//! buffer:
//!
//! ```text
//! {"kind":"Pod","apiVersion":"v1",  "metadata":{…}  ,"spec":{…},"status":{…}}
//!                                   ^^^^^^^^^^^^^^^ metadata
//!                                   ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^ list item, after `{`
//! ```

use bytes::Bytes;
use pods_api_core::pod::{CachedAnswer, NodeUid, Record, Revision};
use pods_api_wire::{
    Mask, OmittedFields, number, put_pod_member, put_pod_members_after, without_invalid_times,
};

use super::metadata::served_metadata;

/// Where the text after the type begins.
const TYPE: &str = r#"{"kind":"Pod","apiVersion":"v1","#;

/// Whose form a pod has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// The API server's: the kubelet's annotations are only on static pods.
    ApiServer,
    /// The kubelet's.
    Kubelet,
}

/// The JSON text of one state of a pod. Clones share it.
#[derive(Debug, Clone)]
pub struct PodJson {
    text: Bytes,
    metadata_end: usize,
}

impl PodJson {
    /// Converts the fields of a pod that are in `visible`. `revision` becomes its resource version, which
    /// every client needs. With an `owner`, the pod looks like a mirror.
    ///
    /// Leaves out the values that have no form in JSON, and adds their fields to `omitted`.
    pub(crate) fn new(
        record: &Record,
        revision: Revision,
        visible: &Mask,
        dialect: Dialect,
        owner: Option<&NodeUid>,
        omitted: &mut OmittedFields,
    ) -> Self {
        let mut write_fields = |fields: &Mask| {
            let metadata = served_metadata(record, revision, fields, dialect, owner);
            let pod = record.projection(fields);
            Self::write(&metadata, &pod)
                .or_else(|| Self::write_without_invalid_times(&metadata, &pod, omitted))
        };
        if let Some(whole) = write_fields(visible) {
            return whole;
        }
        // The pod is malformed, so only its identity is shown.
        let identity = write_fields(&visible.intersection(&Mask::identity()));
        omitted.insert("all except the UID, the namespace and the name");
        identity.unwrap_or_else(|| Self::write(&[], &[]).expect("an empty pod has a form in JSON"))
    }

    #[cold]
    fn write_without_invalid_times(metadata: &[u8], pod: &[u8], omitted: &mut OmittedFields) -> Option<Self> {
        let metadata = without_invalid_times(metadata, omitted).ok()?;
        let pod = without_invalid_times(pod, omitted).ok()?;
        Self::write(&metadata, &pod)
    }

    /// Writes the metadata of one encoded Pod, and the other fields of another. `None` if a value has no form
    /// in JSON.
    fn write(metadata: &[u8], pod: &[u8]) -> Option<Self> {
        let mut text = Vec::with_capacity(2 * pod.len());
        text.extend_from_slice(TYPE.as_bytes());
        put_pod_member(&mut text, metadata, number::POD_METADATA)?;
        let metadata_end = text.len();
        for number in [number::POD_SPEC, number::POD_STATUS] {
            text.push(b',');
            put_pod_member(&mut text, pod, number)?;
        }
        // A later schema can have more.
        put_pod_members_after(&mut text, pod, number::POD_STATUS)?;
        text.push(b'}');
        Some(Self { text: text.into_boxed_slice().into(), metadata_end })
    }

    /// The whole object.
    pub fn object(&self) -> &Bytes {
        &self.text
    }

    /// The object without its type, as items of lists are: everything after the opening brace.
    pub(crate) fn list_item(&self) -> &[u8] {
        &self.text[TYPE.len()..]
    }

    /// The member `"metadata":{…}`.
    pub(crate) fn metadata(&self) -> &[u8] {
        &self.text[TYPE.len()..self.metadata_end]
    }
}

impl CachedAnswer for PodJson {
    fn copy_mut(&mut self) -> &mut Bytes {
        &mut self.text
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pods_api_core::pod::SourcePod;
    use pods_api_core::pod::testing::{PodSketch, record_of};
    use pods_api_wire::annotations::{CONFIG_SEEN, CONFIG_SOURCE};
    use pods_api_wire::{encode_pod, parse_json};
    use serde_json::{Value, json};

    use super::*;

    fn record(pod: &Value) -> Arc<Record> {
        let pod = encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap();
        let source = SourcePod { pod, ..PodSketch::new("u").source_pod() };
        record_of(&source, 3)
    }

    fn json_of(pod: &Value, visible: &Mask, dialect: Dialect) -> Value {
        let json =
            PodJson::new(&record(pod), Revision(7), visible, dialect, None, &mut OmittedFields::default());
        let object: Value = serde_json::from_slice(json.object()).unwrap();
        let item: Value = serde_json::from_slice(&[b"{", json.list_item()].concat()).unwrap();
        let metadata: Value = serde_json::from_slice(&[b"{", json.metadata(), b"}"].concat()).unwrap();
        assert_eq!((&object["kind"], &object["apiVersion"]), (&json!("Pod"), &json!("v1")));
        assert_eq!(item.as_object().unwrap().keys().collect::<Vec<_>>(), ["metadata", "spec", "status"]);
        assert_eq!(
            ["metadata", "spec", "status"].map(|it| &item[it]),
            ["metadata", "spec", "status"].map(|it| &object[it])
        );
        assert_eq!(metadata["metadata"], object["metadata"]);
        object
    }

    #[test]
    fn pod_of_the_api_server_is_as_there() {
        let mut pod = json!({
            "metadata": {"name": "web", "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:00Z",
                "annotations": {"a": "1", CONFIG_SOURCE: "api", CONFIG_SEEN: "2026-01-02T03:04:05Z"}},
            "spec": {"nodeName": "n1"},
        });
        let kubelets = json_of(&pod, &Mask::All, Dialect::Kubelet);
        assert_eq!(kubelets["metadata"]["annotations"], pod["metadata"]["annotations"]);
        let json = json_of(&pod, &Mask::All, Dialect::ApiServer);
        pod["metadata"]["annotations"] = json!({"a": "1"});
        pod["metadata"]["resourceVersion"] = json!("7");
        assert_eq!((&json["metadata"], &json["status"]), (&pod["metadata"], &json!({})));
    }

    #[test]
    fn static_pod_was_created_when_the_kubelet_first_saw_it() {
        let annotations = json!({CONFIG_SOURCE: "file", CONFIG_SEEN: "2026-01-02T05:04:05.123456789+02:00"});
        let mut pod = json!({"metadata": {"name": "etcd", "annotations": annotations}});
        let metadata = &json_of(&pod, &Mask::All, Dialect::ApiServer)["metadata"];
        assert_eq!(metadata["creationTimestamp"], "2026-01-02T03:04:05Z");
        assert_eq!(metadata["annotations"], annotations);
        // The kubelet has restarted since then, and has read the manifest again.
        let running = json!({"running": {"startedAt": "2026-01-01T00:00:02Z"}});
        pod["status"] =
            json!({"startTime": "2026-01-01T00:00:00Z", "containerStatuses": [{"state": running}]});
        let metadata = &json_of(&pod, &Mask::All, Dialect::ApiServer)["metadata"];
        assert_eq!(metadata["creationTimestamp"], "2026-01-01T00:00:00Z");
    }

    #[test]
    fn line_separators_are_escaped() {
        let pod = json!({"metadata": {"name": "web", "annotations": {"a": "é\u{2028}\u{2029}"}}});
        let json = PodJson::new(
            &record(&pod),
            Revision(7),
            &Mask::All,
            Dialect::ApiServer,
            None,
            &mut OmittedFields::default(),
        );
        assert!(str::from_utf8(json.object()).unwrap().contains(r#""é\u2028\u2029""#));
    }

    #[test]
    fn pod_with_a_time_after_the_year_9999_lacks_only_that_time() {
        let pod = |time: Option<&str>| {
            json!({
                "metadata": {"name": "web", "labels": {"app": "web"}, "deletionTimestamp": time},
                "spec": {"nodeName": "n1"},
                "status": {"podIP": "10.0.0.7", "conditions": [{"type": "Ready", "lastTransitionTime": time}]},
            })
        };
        let odd = pod(Some("9999-12-31T23:59:59-01:00"));
        for dialect in [Dialect::ApiServer, Dialect::Kubelet] {
            for visible in [Mask::All, Mask::parse("metadata.name,status.conditions").unwrap()] {
                assert_eq!(json_of(&odd, &visible, dialect), json_of(&pod(None), &visible, dialect));
            }
        }

        let mut omitted = OmittedFields::default();
        PodJson::new(&record(&odd), Revision(7), &Mask::All, Dialect::ApiServer, None, &mut omitted);
        assert_eq!(omitted.to_string(), "metadata.deletionTimestamp, status.conditions.lastTransitionTime");
    }

    #[test]
    fn hidden_fields_are_left_out() {
        let seen = "2026-01-02T03:04:05Z";
        let pod = json!({"metadata": {"name": "web", "annotations": {CONFIG_SEEN: seen}}, "spec": {"nodeName": "n1"}});
        let json = json_of(&pod, &Mask::parse("metadata.name,status").unwrap(), Dialect::ApiServer);
        assert_eq!(json["metadata"], json!({"name": "web", "resourceVersion": "7"}));
        assert_eq!(json["spec"], json!({"containers": []}));
    }
}
