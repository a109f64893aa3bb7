//! How JSON represents the Go types of Kubernetes, as far as this does not follow from the descriptors.

use super::Leaf;

/// Messages that JSON does not write as an object of their fields.
pub(super) const LEAVES: &[(&str, Leaf)] = &[
    ("k8s.io.apimachinery.pkg.apis.meta.v1.Time", Leaf::Time),
    ("k8s.io.apimachinery.pkg.apis.meta.v1.FieldsV1", Leaf::FieldsV1),
    ("k8s.io.apimachinery.pkg.api.resource.Quantity", Leaf::Quantity),
    ("k8s.io.apimachinery.pkg.util.intstr.IntOrString", Leaf::IntOrString),
];

/// Fields whose message has no name in JSON: its fields are members of the parent object. `spec.volumes.hostPath` in
/// JSON is `spec.volumes.volumeSource.hostPath` in protobuf.
pub(super) const INLINED: &[&str] =
    &["volumeSource", "handler", "ephemeralContainerCommon", "localObjectReference"];

/// Scalar fields whose zero value differs from a missing one: pointers in the Go types of Kubernetes, and numbers and
/// flags that JSON always shows. Conversion to JSON and to protobuf omits the zero values of all other fields.
#[rustfmt::skip]
pub(super) const ZERO_IS_KEPT: &[(&str, &str)] = &[
    ("ObjectMeta", "deletionGracePeriodSeconds"),
    ("OwnerReference", "controller blockOwnerDeletion"),
    ("PodSpec", "terminationGracePeriodSeconds activeDeadlineSeconds automountServiceAccountToken \
        shareProcessNamespace priority runtimeClassName enableServiceLinks preemptionPolicy setHostnameAsFQDN \
        hostUsers hostnameOverride podNetwork"),
    ("Container", "restartPolicy hostCgroupNamespace"),
    ("EphemeralContainerCommon", "restartPolicy hostCgroupNamespace"),
    ("ContainerPort", "containerPort"),
    ("PodSecurityContext", "runAsUser runAsGroup runAsNonRoot supplementalGroupsPolicy fsGroup \
        fsGroupChangePolicy seLinuxChangePolicy"),
    ("SecurityContext", "privileged runAsUser runAsGroup runAsNonRoot readOnlyRootFilesystem \
        allowPrivilegeEscalation procMount"),
    ("WindowsSecurityContextOptions", "gmsaCredentialSpecName gmsaCredentialSpec runAsUserName hostProcess"),
    ("SeccompProfile", "localhostProfile"),
    ("SecurityProfileOCIBase", "localhostProfile"),
    ("CgroupOptions", "mountMode"),
    ("AppArmorProfile", "localhostProfile"),
    ("Sysctl", "value"),
    ("Toleration", "tolerationSeconds"),
    ("TopologySpreadConstraint", "maxSkew minDomains nodeAffinityPolicy nodeTaintsPolicy"),
    ("PreferredSchedulingTerm", "weight"),
    ("WeightedPodAffinityTerm", "weight"),
    ("PodResourceClaim", "resourceClaimName resourceClaimTemplateName"),
    ("PodSchedulingGroup", "podGroupName"),
    ("EvictionResponder", "priority"),
    ("PodDNSConfigOption", "value"),
    ("ContainerStatus", "started stopSignal ready restartCount image imageID"),
    ("ContainerStateTerminated", "exitCode"),
    ("LinuxContainerUser", "uid gid"),
    ("PodResourceClaimStatus", "resourceClaimName"),
    ("ExtraNodeAllocatableResource", "containerName"),
    ("ResourceHealth", "message"),
    ("VolumeMount", "recursiveReadOnly mountPropagation"),
    ("VolumeMountStatus", "recursiveReadOnly"),
    ("Probe", "terminationGracePeriodSeconds"),
    ("Lifecycle", "stopSignal"),
    ("SleepAction", "seconds"),
    ("HTTPGetAction", "protocol"),
    ("HTTPHeader", "value"),
    ("GRPCAction", "port service mode"),
    ("HostPathVolumeSource", "type"),
    ("EmptyDirVolumeSource", "mode"),
    ("SecretVolumeSource", "defaultMode optional defaultUser"),
    ("ConfigMapVolumeSource", "defaultMode optional defaultUser"),
    ("ProjectedVolumeSource", "defaultMode defaultUser"),
    ("DownwardAPIVolumeSource", "defaultMode defaultUser"),
    ("DownwardAPIVolumeFile", "mode user"),
    ("KeyToPath", "mode user"),
    ("ISCSIVolumeSource", "lun initiatorName"),
    ("FCVolumeSource", "lun"),
    ("AzureDiskVolumeSource", "cachingMode fsType readOnly kind"),
    ("CSIVolumeSource", "readOnly fsType"),
    ("ConfigMapEnvSource", "optional"),
    ("SecretEnvSource", "optional"),
    ("ConfigMapKeySelector", "optional"),
    ("SecretKeySelector", "optional"),
    ("FileKeySelector", "optional"),
    ("SecretProjection", "optional"),
    ("ConfigMapProjection", "optional"),
    ("ServiceAccountTokenProjection", "expirationSeconds user"),
    ("ClusterTrustBundleProjection", "name signerName optional user"),
    ("PodCertificateProjection", "maxExpirationSeconds user"),
    ("PersistentVolumeClaimSpec", "storageClassName volumeMode volumeAttributesClassName"),
    ("TypedLocalObjectReference", "apiGroup"),
    ("TypedObjectReference", "apiGroup namespace"),
];
