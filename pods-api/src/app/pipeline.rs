//! The threads between the sources and the served pods: the sources, the `kernel` thread and the store.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use pods_api_core::access::Shares;
use pods_api_core::objects::ClusterObjects;
use pods_api_core::pod::{ArcCell, ByteMeter, PodStore, Revision, StoreConfig, StoreThread};
use pods_api_core::service::OpenLists;
use pods_api_core::state::{RevisionMark, SaverWaker};
use pods_api_core::watch::Hub;
use pods_api_kubernetes::PodTimeline;
use pods_api_process::lock;
use pods_api_sources::kernel::{KernelConfig, KernelPrograms, KernelThread, KernelView, MemoryCgroup};

use super::AppError;
use super::node::LocalNode;
use super::sources::RunningSources;
use crate::config::Config;

/// How long a new static pod waits until another source shows the UID that the kubelet gave it.
const STATIC_UID_WAIT: Duration = Duration::from_secs(5);

/// The threads, and what they publish. The fields are dropped in the order in which the threads must stop:
/// the sources send updates until they stop, and the store applies them.
pub(super) struct Pipeline {
    pub(super) store: PodStore,
    pub(super) hub: Hub,
    pub(super) lists: OpenLists,
    /// `None` if the Kubernetes API is not served.
    pub(super) timeline: Option<PodTimeline>,
    pub(super) kernel: KernelThread,
    pub(super) sources: RunningSources,
    pub(super) memory: Arc<MemoryCgroup>,
    pub(super) objects: Arc<ClusterObjects>,
    store_thread: StoreThread,
    /// Locked by the control thread during the start, and then by the thread `disk`.
    revisions: Arc<Mutex<RevisionMark>>,
}

impl Pipeline {
    /// Starts all threads. Slow lists get the memory that the callers leave of `shares`.
    pub(super) fn start(
        config: &Config,
        node: LocalNode,
        programs: Option<KernelPrograms>,
        shares: &Shares,
    ) -> Result<Self, AppError> {
        let snapshots = Arc::new(ArcCell::default());
        let meter = ByteMeter::default();
        let (hub, publisher) = Hub::new(snapshots.clone(), meter.clone(), config.limits.bytes);
        let lists = OpenLists::new(meter.clone(), shares);
        let revisions = RevisionMark::new(config.state_directory.clone(), SystemTime::now());
        let store_config = store_config(config, &node, revisions.first());

        // The sources read the kernel's view, and the kernel's thread sends hints to a source. So the view
        // comes before the sources, and the thread after them.
        let processes = programs.as_ref().map(|programs| programs.processes.clone());
        let view = KernelView::new(processes).map_err(AppError::start("the kernel thread"))?;

        // The store notifies the lists, the watches, the timeline of the Kubernetes API and the saver of each
        // change, in this order.
        let serves_kubernetes_api = config.kubernetes_socket.is_some();
        let (timeline, recorder) = serves_kubernetes_api.then(|| PodTimeline::new(revisions.first())).unzip();
        let (saver, unsaved) = SaverWaker::new();
        let sinks = ((lists.clone(), publisher), (recorder, saver));
        let (store, store_thread) = PodStore::spawn(&store_config, snapshots, meter, sinks)
            .map_err(AppError::start("the store thread"))?;

        let objects = node.objects.clone();
        let memory = Arc::new(MemoryCgroup::of_this_process());
        let cached = objects.clone();
        let list_limit = super::memory::list_limit(memory.clone()).of_pods(move || cached.namespace_bytes());
        let sources = RunningSources::start(config, node, &store, unsaved, &view, &list_limit)?;
        let kernel = start_kernel_thread(config, programs, view, &store, &sources)?;

        Ok(Self {
            store,
            hub,
            lists,
            timeline,
            kernel,
            sources,
            memory,
            objects,
            store_thread,
            revisions: Arc::new(revisions.into()),
        })
    }

    /// Waits until the required sources have been read.
    pub(super) async fn until_ready(&self) {
        while !self.store.readiness().is_ready() {
            tokio::time::sleep(super::READINESS_INTERVAL).await;
        }
    }

    /// Returns a call that keeps the saved revision ahead of the newest one. Run it every few seconds. It can
    /// wait for the disk.
    pub(super) fn revision_saver(&self) -> impl Fn() + Clone + Send + use<> {
        let revisions = self.revisions.clone();
        let store = self.store.clone();
        move || {
            let newest = store.load().revision();
            lock(&revisions).keep_ahead_of(newest);
        }
    }

    /// Saves the revision for a server that replaces another one. `previous` is the newest revision of that
    /// one, if it is known. Fails if revisions would go back.
    pub(super) fn continue_revisions(&mut self, previous: Option<Revision>) -> Result<(), AppError> {
        let mut revisions = lock(&self.revisions);
        if revisions.is_overtaken() || previous.is_some_and(|newest| newest >= revisions.first()) {
            return Err(AppError::Overtaken);
        }
        revisions.keep_ahead_of(self.store.load().revision());
        Ok(())
    }

    /// Evicts idle caches, and those that exceed their budget. Returns whether the allocator has got memory
    /// back; pages go straight to the kernel.
    pub(super) fn sweep_caches(&self) -> bool {
        self.store.load_full().sweep();
        self.timeline.as_ref().is_some_and(PodTimeline::sweep)
    }

    /// Stops all threads. Returns whether the store had not panicked.
    pub(super) fn stop(self) -> bool {
        drop(self.kernel);
        drop(self.sources);
        self.store_thread.stop().is_ok()
    }
}

fn store_config(config: &Config, node: &LocalNode, first_revision: Revision) -> StoreConfig {
    StoreConfig {
        first_revision,
        required: node.required_sources(config).into_iter().collect(),
        tombstones_kept_for: config.tombstone_ttl,
        released_for: config.released_ttl,
        static_uid_wait: if node.shows_static_uids(config) { STATIC_UID_WAIT } else { Duration::ZERO },
        has_prober: config.outage_probes,
        is_manifest_path_guessed: node.manifests.is_guessed,
        pool: node.pool.clone(),
        ..StoreConfig::default()
    }
}

/// Starts the thread `kernel`, with the eBPF programs if they are loaded. Its hints go to the source for the
/// container runtime, if there is one.
fn start_kernel_thread(
    config: &Config,
    programs: Option<KernelPrograms>,
    view: Arc<KernelView>,
    store: &PodStore,
    sources: &RunningSources,
) -> Result<KernelThread, AppError> {
    let runtime_hints = sources.container_runtime.as_ref().map(|source| source.hints.clone());
    let mut kernel = KernelConfig {
        root: config.cgroup_root.clone(),
        keep: config.released_ttl,
        feed: None,
        map: None,
        exits: None,
        sweeper: None,
        view,
        hint: Box::new(move |hint| {
            if let Some(runtime) = &runtime_hints {
                runtime.send(hint);
            }
        }),
        store: store.clone(),
    };
    if let Some(programs) = programs {
        kernel.feed = Some(Box::new(programs.ring));
        kernel.map = Some(Box::new(programs.map));
        kernel.exits = Some(programs.exits);
        kernel.sweeper = Some(programs.sweeper);
    }
    KernelThread::spawn(kernel).map_err(AppError::start("the kernel thread"))
}
