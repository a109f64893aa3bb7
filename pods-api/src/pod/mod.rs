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
pub(crate) mod idle;
mod index;
pub(crate) mod injection;
mod kubelet_identity;
mod list;
mod listed;
mod live;
mod locate;
mod mask_cache;
mod merge;
mod newer_fields;
mod origins;
pub(crate) mod outage;
mod pool;
mod readiness;
mod record;
mod reported;
pub(crate) mod rollout;
mod runtime_state;
mod selector;
mod snapshot;
mod static_pods;
mod stats;
pub(crate) mod status;
mod store;
mod table;
#[doc(hidden)]
pub mod testing;
mod tombstone;
mod undecodable;
mod update;
mod writer;

pub use arc_cell::{ArcCell, ArcCellGuard};
pub use byte_meter::{ByteMeter, Charge};
pub use change::{ChangeKind, PodChange};
pub use cluster_identity::ClusterEpoch;
pub use container::ContainerRef;
pub(crate) use field_selector::FieldTerm;
pub use field_selector::{FieldSelector, FieldSelectorError};
pub use hint::{RuntimeHint, WatchExits};
pub use id::{
    CgroupId, ContainerId, Namespace, NamespaceUid, NodeName, NodeUid, Pid, PodName, PodUid, Revision,
    SandboxId,
};
pub use kubelet_identity::{IdentityRank, KubeletIdentity};
pub use list::{DeferredList, ListAnswer};
pub(crate) use locate::UNKNOWN_CGROUP;
pub use locate::{Locate, Located, PodLocation};
pub use pool::PodPool;
pub use readiness::Readiness;
pub use record::Record;
pub use reported::{BaseOrigin, KUBELET_CONDITIONS, ReportedStatus};
pub use runtime_state::RuntimeState;
pub use selector::{Selector, SelectorError};
pub use snapshot::Snapshot;
pub use stats::{PUBLISH_SECONDS, PublishHistogram, StoreStats};
pub use store::{PodStore, StoreConfig, StoreThread};
pub use tombstone::{MAX_TOMBSTONES, Tombstone, Tombstones};
pub use update::{SourceId, SourcePod, Update};
pub use writer::{EventSink, Now, StoreWriter};

pub(crate) use activity::ApiServerActivity;
pub(crate) use chunk_pages::PageLayout;
pub(crate) use cluster::{ClusterFacts, PodFeed};
pub(crate) use cluster_identity::{ClusterIdentity, ClusterMatch, ClusterSign};
pub(crate) use list::ListPiece;
pub(crate) use listed::ListedRecord;
pub(crate) use mask_cache::{CachedAnswer, MaskCache};
pub(crate) use record::put_message_prefix;
pub(crate) use reported::{has_kubelet_status, shows_running_container, status_of};
pub(crate) use runtime_state::{DecisionSink, RuntimeLink};
pub(crate) use snapshot::SnapshotCursor;
pub(crate) use undecodable::Undecodable;
