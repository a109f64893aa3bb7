//! Adds the members to the JSON of a pod that the API server always writes.
//!
//! A pod can lack them because they are empty, or because an access rule hides them. But clients that are generated
//! from the OpenAPI schema, as those for Python and Java, reject a pod without a required member. And programs read
//! `resources.limits` or `lastState.terminated` without a check for `resources` or `lastState`. The added values are
//! those that a client in Go has for a missing field.

use serde_json::{Map, Value};

use super::schema::{self, Cardinality, FieldSchema, FieldType, Leaf, MessageSchema};

/// The fields that the schema requires or that Go never omits, sorted by their messages. A field with `?` is null if it
/// is not set, and so is a time.
#[rustfmt::skip]
const ALWAYS_WRITTEN: &[(&str, &str)] = &[
    ("AWSElasticBlockStoreVolumeSource", "volumeID"),
    ("AppArmorProfile", "type"),
    ("AzureDiskVolumeSource", "diskName diskURI"),
    ("AzureFileVolumeSource", "secretName shareName"),
    ("CSIVolumeSource", "driver"),
    ("CephFSVolumeSource", "monitors"),
    ("CinderVolumeSource", "volumeID"),
    ("ClusterTrustBundleProjection", "path"),
    ("ConfigMapKeySelector", "key"),
    ("Container", "name resources"),
    ("ContainerExtendedResourceRequest", "containerName resourceName requestName"),
    ("ContainerPort", "containerPort"),
    ("ContainerResizePolicy", "resourceName restartPolicy"),
    ("ContainerRestartRule", "action"),
    ("ContainerRestartRuleOnExitCodes", "operator"),
    ("ContainerStateRunning", "startedAt"),
    ("ContainerStateTerminated", "exitCode startedAt finishedAt"),
    ("ContainerStatus", "name state lastState ready restartCount image imageID"),
    ("DownwardAPIVolumeFile", "path"),
    ("EnvVar", "name"),
    ("EphemeralContainerCommon", "name resources"),
    ("EvictionResponder", "name priority"),
    ("FileKeySelector", "volumeName path key"),
    ("FlexVolumeSource", "driver"),
    ("GCEPersistentDiskVolumeSource", "pdName"),
    ("GRPCAction", "port service?"),
    ("GitRepoVolumeSource", "repository"),
    ("GlusterfsVolumeSource", "endpoints path"),
    ("HTTPGetAction", "port"),
    ("HTTPHeader", "name value"),
    ("HostAlias", "ip"),
    ("HostIP", "ip"),
    ("HostPathVolumeSource", "path"),
    ("ISCSIVolumeSource", "targetPortal iqn lun"),
    ("ImageVolumeStatus", "imageRef"),
    ("KeyToPath", "key path"),
    ("LabelSelectorRequirement", "key operator"),
    ("LinuxContainerUser", "uid gid"),
    ("NFSVolumeSource", "server path"),
    ("NodeAllocatableMappedResources", "name quantity"),
    ("NodeAllocatableOverheadResources", "name"),
    ("NodeAllocatableResourceClaimStatus", "resourceClaimName"),
    ("NodeSelector", "nodeSelectorTerms"),
    ("NodeSelectorRequirement", "key operator"),
    ("ObjectFieldSelector", "fieldPath"),
    ("OwnerReference", "apiVersion kind name uid"),
    ("PersistentVolumeClaimSpec", "resources"),
    ("PersistentVolumeClaimTemplate", "metadata spec"),
    ("PersistentVolumeClaimVolumeSource", "claimName"),
    ("PhotonPersistentDiskVolumeSource", "pdID"),
    ("Pod", "metadata spec status"),
    ("PodAffinityTerm", "topologyKey"),
    ("PodCertificateProjection", "keyType signerName"),
    ("PodCondition", "type status lastProbeTime lastTransitionTime"),
    ("PodExtendedResourceClaimStatus", "requestMappings resourceClaimName"),
    ("PodIP", "ip"),
    ("PodOS", "name"),
    ("PodReadinessGate", "conditionType"),
    ("PodResourceClaim", "name"),
    ("PodResourceClaimStatus", "name"),
    ("PodSchedulingGate", "name"),
    ("PodSpec", "containers"),
    ("PodVolumeHealth", "name"),
    ("PortworxVolumeSource", "volumeID"),
    ("PreferredSchedulingTerm", "weight preference"),
    ("ProjectedVolumeSource", "sources?"),
    ("QuobyteVolumeSource", "registry volume"),
    ("RBDVolumeSource", "monitors image"),
    ("ResourceClaim", "name"),
    ("ResourceFieldSelector", "resource divisor"),
    ("ResourceHealth", "resourceID"),
    ("ResourceStatus", "name"),
    ("ScaleIOVolumeSource", "gateway system secretRef"),
    ("SeccompProfile", "type"),
    ("SecretKeySelector", "key"),
    ("ServiceAccountTokenProjection", "path"),
    ("SleepAction", "seconds"),
    ("Sysctl", "name value"),
    ("TCPSocketAction", "port"),
    ("TopologySpreadConstraint", "maxSkew topologyKey whenUnsatisfiable"),
    ("TypedLocalObjectReference", "apiGroup? kind name"),
    ("TypedObjectReference", "apiGroup? kind name"),
    ("Volume", "name"),
    ("VolumeDevice", "name devicePath"),
    ("VolumeHealthCondition", "status reason"),
    ("VolumeMount", "name mountPath"),
    ("VolumeMountStatus", "name mountPath"),
    ("VsphereVirtualDiskVolumeSource", "volumePath"),
    ("WeightedPodAffinityTerm", "weight podAffinityTerm"),
];

/// Adds the missing members to a pod, at every depth.
pub(crate) fn complete_pod_json(pod: &mut Map<String, Value>) {
    complete(pod, schema::pod());
}

fn complete(object: &mut Map<String, Value>, message: &MessageSchema) {
    let row = ALWAYS_WRITTEN.binary_search_by_key(&&*message.name, |(name, _)| name);
    for name in row.map_or("", |row| ALWAYS_WRITTEN[row].1).split_ascii_whitespace() {
        let (name, is_nullable) = name.strip_suffix('?').map_or((name, false), |name| (name, true));
        if !object.contains_key(name)
            && let Some(field) = message.by_proto_name(name)
        {
            object.insert(name.to_owned(), if is_nullable { Value::Null } else { empty_value(field) });
        }
    }
    for field in &message.fields {
        // No map of a pod has values with members.
        let has_members =
            |inner: &&MessageSchema| inner.leaf.is_none() && field.cardinality != Cardinality::Map;
        let Some(inner) = field.message().filter(has_members) else { continue };
        if field.is_inlined {
            complete(object, inner);
            continue;
        }
        match object.get_mut(&*field.name) {
            Some(Value::Object(member)) => complete(member, inner),
            Some(Value::Array(items)) => {
                items.iter_mut().filter_map(Value::as_object_mut).for_each(|item| complete(item, inner));
            }
            _ => {}
        }
    }
}

fn empty_value(field: &FieldSchema) -> Value {
    match (field.cardinality, field.field_type) {
        (Cardinality::Repeated, _) => Value::Array(Vec::new()),
        (Cardinality::Map, _) => Value::Object(Map::new()),
        (_, FieldType::Bool) => false.into(),
        (_, FieldType::Int32 | FieldType::Int64) => 0.into(),
        (_, FieldType::String | FieldType::Bytes) => "".into(),
        (_, FieldType::Message(id)) => match id.get().leaf {
            None | Some(Leaf::FieldsV1) => Value::Object(Map::new()),
            Some(Leaf::Time) => Value::Null,
            Some(Leaf::Quantity) => "0".into(),
            Some(Leaf::IntOrString) => 0.into(),
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn completed(mut pod: Value) -> Value {
        complete_pod_json(pod.as_object_mut().unwrap());
        pod
    }

    #[test]
    fn table_is_sorted_and_names_fields_of_a_pod() {
        assert!(ALWAYS_WRITTEN.is_sorted_by(|one, next| one.0 < next.0));
        let (mut messages, mut next) = (vec![schema::pod()], 0);
        while let Some(message) = messages.get(next).copied() {
            for inner in message.fields.iter().filter_map(FieldSchema::message) {
                if !messages.iter().any(|known| known.name == inner.name) {
                    messages.push(inner);
                }
            }
            next += 1;
        }
        for (name, fields) in ALWAYS_WRITTEN {
            let message = messages.iter().find(|message| &*message.name == *name).expect(name);
            for field in fields.split_ascii_whitespace() {
                assert!(message.by_proto_name(field.trim_end_matches('?')).is_some(), "{name}.{field}");
            }
        }
    }

    #[test]
    fn missing_members_are_empty_and_others_stay() {
        assert_eq!(completed(json!({})), json!({"metadata": {}, "spec": {"containers": []}, "status": {}}));
        let pod = completed(json!({
            "spec": {
                "containers": [{"image": "i", "livenessProbe": {"tcpSocket": {}}}],
                "ephemeralContainers": [{"name": "debug"}],
                "volumes": [{"projected": {}}],
            },
            "status": {"conditions": [{"type": "Ready"}], "containerStatuses": [{"name": "c", "ready": true}]},
        }));
        let spec = json!({
            "containers": [{"name": "", "image": "i", "resources": {}, "livenessProbe": {"tcpSocket": {"port": 0}}}],
            "ephemeralContainers": [{"name": "debug", "resources": {}}],
            "volumes": [{"name": "", "projected": {"sources": null}}],
        });
        let status = json!({
            "conditions": [{"type": "Ready", "status": "", "lastProbeTime": null, "lastTransitionTime": null}],
            "containerStatuses": [{
                "name": "c", "ready": true, "state": {}, "lastState": {}, "restartCount": 0, "image": "", "imageID": "",
            }],
        });
        assert_eq!((&pod["spec"], &pod["status"]), (&spec, &status));
    }
}
