//! Tells the access policy what is known about the pods that the store lacks: which of them can still arrive,
//! and the accounts of those that were deleted but still run. Runs on the store's thread.

use std::collections::HashSet;
use std::mem;
use std::sync::{Arc, Mutex, OnceLock};

use pods_api_base::net::transport::Reactor;
use pods_api_base::util::lock;
use pods_api_core::access::Policy;
use pods_api_core::pod::{ChangeKind, EventSink, PodChange, Snapshot, Tombstones};
use pods_api_core::state::BackgroundFile;
use pods_api_sources::source::kernel::KernelView;

use super::node::LocalNode;
use crate::config::Config;

/// A JSON list with the UID and the account of each deleted pod that may still run.
const FILE: &str = "deleted-pods";

/// What the control thread shares with the [`MissingPodSink`].
pub(super) struct MissingPods {
    policy: Policy,
    /// `None` without a state directory.
    file: Option<BackgroundFile>,
    /// Whether the state directory belongs to this server yet. It is locked during a save, so that the newest
    /// content is saved last.
    may_save: Mutex<bool>,
    /// Makes the workers check their callers again. It is set before they have any.
    recheck_connections: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

/// Receives the publications of the store.
pub(super) struct MissingPodSink {
    shared: Arc<MissingPods>,
    kernel: Arc<KernelView>,
    /// The tombstones as of the last deletion. They have the accounts of the pods that the store forgets
    /// next.
    tombstones: Tombstones,
}

impl MissingPods {
    /// Reads the file, and blocks meanwhile. Returns `None` without `--accounts-dir`.
    pub(super) fn load(config: &Config, node: &LocalNode) -> Option<Arc<Self>> {
        let policy = &config.policy;
        policy.entry_directory()?;

        if !node.has_source_of_cluster() {
            // Only the source for the API server sends the saved pods.
            let saved = node.saved_pods.as_ref().filter(|_| node.api_server.is_some());
            let uids =
                saved.map(|saved| saved.pods.iter().map(|pod| pod.uid.clone()).collect::<HashSet<_>>());
            policy.awaited_pods().limit_to(uids.unwrap_or_default());
        }

        let file = config.state_directory.as_ref().map(|directory| BackgroundFile::new(directory, FILE));
        let deleted = file.as_ref().and_then(BackgroundFile::load).unwrap_or_default();
        policy.deleted_pods().store(Arc::new(deleted));
        Some(Arc::new(Self {
            policy: policy.clone(),
            file,
            may_save: Mutex::new(false),
            recheck_connections: OnceLock::new(),
        }))
    }

    /// Returns the sink. It must come before those that send pods to clients.
    pub(super) fn sink(self: Arc<Self>, kernel: Arc<KernelView>) -> MissingPodSink {
        MissingPodSink { shared: self, kernel, tombstones: Tombstones::default() }
    }

    pub(super) fn set_reactor(&self, reactor: &Reactor) {
        self.recheck_connections.get_or_init(|| Box::new(reactor.connection_rechecker()));
    }

    /// Saves the deleted pods from now on.
    pub(super) fn start_saving(&self) {
        *lock(&self.may_save) = true;
        self.save();
    }

    fn save(&self) {
        let may_save = lock(&self.may_save);
        if *may_save && let Some(file) = &self.file {
            file.save(&**self.policy.deleted_pods().load());
        }
    }
}

impl MissingPodSink {
    /// Looks at each pod when it is deleted, because a restart loses its tombstone. Looks again when that
    /// expires, because the kubelet may have been starting the pod.
    fn record_deleted(&mut self, pods: &Snapshot, changes: &[Arc<PodChange>]) {
        let is_deletion = |change: &&Arc<PodChange>| change.kind() == ChangeKind::Deleted;
        let mut deleted = changes.iter().filter(is_deletion).map(|change| &**change.record()).peekable();
        if deleted.peek().is_none() && pods.forgotten.is_empty() {
            return;
        }

        let earlier = mem::replace(&mut self.tombstones, pods.tombstones().clone());
        let forgotten = pods.forgotten.iter().filter_map(|uid| Some(&*earlier.get(uid.as_str())?.record));
        let current = self.shared.policy.deleted_pods();
        let last = current.load_full();
        let next = last.next(forgotten.chain(deleted), |uid| self.kernel.may_have_cgroup(uid));
        if next != *last {
            current.store(Arc::new(next));
            self.shared.save();
        }
    }
}

impl EventSink for MissingPodSink {
    fn publish(&mut self, pods: &Snapshot, changes: &[Arc<PodChange>]) {
        let MissingPods { policy, recheck_connections, .. } = &*self.shared;
        if policy.awaited_pods().end_limit_if_delivered(pods, changes) {
            // Root was admitted in pods that may have an entry.
            policy.entries().notify_connections();
            if let Some(recheck_connections) = recheck_connections.get() {
                recheck_connections();
            }
        }
        self.record_deleted(pods, changes);
    }
}
