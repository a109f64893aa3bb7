//! The members of the JSON of a pod that the API server always writes.
//!
//! A pod can lack them because they are empty, or because an access rule hides them. But clients that are generated
//! from the OpenAPI schema, as those for Python and Java, reject a pod without a required member. And programs read
//! `resources.limits` or `lastState.terminated` without a check for `resources` or `lastState`. The added values are
//! those that a client in Go has for a missing field.

use super::FieldSchema;

/// The fields that the schema requires or that Go never omits, sorted by their messages. A field with `?` is null if it
/// is not set, and so is a time.
#[rustfmt::skip]
pub(crate) const ALWAYS_WRITTEN: &[(&str, &str)] = &[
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

/// A field that JSON has even if the encoded message lacks it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequiredField {
    pub(crate) number: u32,
    /// Whether its value is null then, and not the empty value of its type.
    pub(crate) is_nullable: bool,
}

/// Returns the required ones among the fields of a message. Includes inlined messages, whose fields can be required.
pub(super) fn required_fields(message: &str, fields: &[FieldSchema]) -> Box<[RequiredField]> {
    let row = ALWAYS_WRITTEN.binary_search_by_key(&message, |(name, _)| name);
    let names = row.map_or("", |row| ALWAYS_WRITTEN[row].1);
    let required = fields.iter().filter_map(|field| {
        let name = names.split_ascii_whitespace().find(|name| name.trim_end_matches('?') == &*field.name);
        let is_nullable = name.is_some_and(|name| name.ends_with('?'));
        (name.is_some() || field.is_inlined).then_some(RequiredField { number: field.number, is_nullable })
    });
    required.collect()
}
