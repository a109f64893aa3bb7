//! Pods as the server holds them: identifiers, records, the immutable snapshot and its one writer. No I/O.

mod activity;
mod arc_cell;
mod byte_meter;
mod change;
mod chunk;
mod chunk_pages;
mod cluster;
mod cluster_identity;
mod container;
mod exit_delay;
mod field_selector;
mod hint;
mod id;
pub mod idle;
mod index;
pub mod injection;
mod kubelet_identity;
mod list;
mod listed;
mod live;
mod locate;
mod mask_cache;
mod merge;
mod newer_fields;
mod origins;
pub mod outage;
mod pool;
mod readiness;
mod record;
mod reported;
pub mod rollout;
mod runtime_state;
mod selector;
mod snapshot;
mod static_pods;
mod stats;
pub mod status;
mod store;
mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod tombstone;
mod undecodable;
mod update;
mod writer;

pub use arc_cell::{ArcCell, ArcCellGuard};
pub use byte_meter::{ByteMeter, Charge};
pub use change::{ChangeKind, PodChange};
pub use cluster_identity::{ClusterEpoch, ClusterIdentity, ClusterMatch, ClusterSign};
pub use container::ContainerRef;
pub use field_selector::{FieldSelector, FieldSelectorError, FieldTerm};
pub use hint::{RuntimeHint, WatchExits};
pub use id::{
    CgroupId, ContainerId, Namespace, NamespaceUid, NodeName, NodeUid, Pid, PodName, PodUid, Revision,
    SandboxId,
};
pub use kubelet_identity::{IdentityRank, KubeletIdentity};
pub use list::{DeferredList, ListAnswer};
pub use locate::{Locate, Located, PodLocation, UNKNOWN_CGROUP};
pub use pool::PodPool;
pub use readiness::Readiness;
pub use record::{Record, put_message_prefix};
pub use reported::{
    BaseOrigin, KUBELET_CONDITIONS, ReportedStatus, has_kubelet_status, shows_running_container, status_of,
};
pub use runtime_state::{DecisionSink, RuntimeLink, RuntimeState};
pub use selector::{Selector, SelectorError};
pub use snapshot::Snapshot;
pub use stats::{PUBLISH_SECONDS, PublishHistogram, StoreStats};
pub use store::{PodStore, StoreConfig, StoreThread};
pub use tombstone::{Tombstone, Tombstones};
pub use update::{SourceId, SourcePod, Update};
pub use writer::{EventSink, Now, StoreWriter};

pub use activity::ApiServerActivity;
pub(crate) use chunk_pages::PageLayout;
pub use cluster::{ClusterFacts, PodFeed};
pub(crate) use list::ListPiece;
pub use listed::ListedRecord;
pub(crate) use listed::ListedState;
pub use mask_cache::{CachedAnswer, MaskCache};
pub(crate) use snapshot::SnapshotCursor;
pub use undecodable::Undecodable;
