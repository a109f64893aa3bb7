//! Field numbers of a core/v1 Pod and the messages in it.

pub const POD_METADATA: u32 = 1;
pub const POD_SPEC: u32 = 2;
pub const POD_STATUS: u32 = 3;
pub const META_NAME: u32 = 1;
pub const META_NAMESPACE: u32 = 3;
pub const META_UID: u32 = 5;
pub const META_RESOURCE_VERSION: u32 = 6;
pub(crate) const META_GENERATION: u32 = 7;
pub const META_CREATION_TIMESTAMP: u32 = 8;
pub(crate) const META_DELETION_TIMESTAMP: u32 = 9;
pub(crate) const META_DELETION_GRACE: u32 = 10;
pub const META_LABELS: u32 = 11;
pub const META_ANNOTATIONS: u32 = 12;
pub(crate) const META_OWNER_REFERENCES: u32 = 13;
pub(crate) const META_MANAGED_FIELDS: u32 = 17;
pub(crate) const OWNER_KIND: u32 = 1;
pub const SPEC_RESTART_POLICY: u32 = 3;
pub const SPEC_TERMINATION_GRACE_PERIOD: u32 = 4;
pub const SPEC_SERVICE_ACCOUNT: u32 = 8;
pub const SPEC_NODE_NAME: u32 = 10;
pub(crate) const SPEC_HOST_NETWORK: u32 = 11;
pub const SPEC_HOST_PID: u32 = 12;
pub const SPEC_SCHEDULER: u32 = 19;
pub const STATUS_PHASE: u32 = 1;
pub const STATUS_CONDITIONS: u32 = 2;
pub(crate) const STATUS_POD_IP: u32 = 6;
pub const STATUS_START_TIME: u32 = 7;
pub const STATUS_NOMINATED_NODE: u32 = 11;
pub(crate) const STATUS_POD_IPS: u32 = 12;
/// `resourceClaimStatuses`, `extendedResourceClaimStatus` and `nodeAllocatableResourceClaimStatuses`. The
/// control plane writes them.
pub const STATUS_CLAIMS: [u32; 3] = [15, 18, 21];
/// `containerStatuses`, `initContainerStatuses` and `ephemeralContainerStatuses`.
pub(crate) const STATUS_CONTAINERS: [u32; 3] = [8, 10, 13];
pub const CONDITION_TYPE: u32 = 1;
pub const CONDITION_STATUS: u32 = 2;
pub const CONDITION_REASON: u32 = 5;
pub const CONDITION_MESSAGE: u32 = 6;
pub(crate) const CONTAINER_NAME: u32 = 1;
pub const CONTAINER_STATE: u32 = 2;
pub(crate) const CONTAINER_LAST_STATE: u32 = 3;
pub const CONTAINER_ID: u32 = 8;
pub const STATE_RUNNING: u32 = 2;
pub(crate) const STATE_TERMINATED: u32 = 3;
pub(crate) const TERMINATED_FINISHED_AT: u32 = 6;
pub(crate) const TERMINATED_CONTAINER_ID: u32 = 7;
