//! Starts the threads of the sources, and collects their reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::AppError;
use super::api_server::ApiServerAddress;
use super::node::LocalNode;
use crate::config::Config;
use crate::pod::{ArcCell, PodStore, SourceId, SourcePod, Update, WatchExits};
use crate::source::apiserver::{self, ApiServerConfig, ApiServerReport};
use crate::source::cri::{NodeView, RuntimeConfig, RuntimeSource, RuntimeStatus};
use crate::source::kernel::KernelView;
use crate::source::kubelet::{self, UpstreamConfig, UpstreamHints, UpstreamReport};
use crate::source::manifest::{ManifestConfig, ManifestReport, ManifestSource};
use crate::source::{SourceHandle, prober};
use crate::state::{SaveReport, SaveTrigger, SavedPods, StateSaver, UnsavedPods};
use crate::util::lifecycle::AsyncThread;
use crate::util::memory::ListLimit;
use crate::wire::PodView;

/// If the container runtime does not answer, the server starts after this time with the status from other sources.
const MAX_START_DELAY: Duration = Duration::from_secs(10);

/// The running sources. `None` for those that are not used.
pub(super) struct RunningSources {
    /// Saves the pods a last time when it is dropped, so it is dropped before the sources.
    saver: Option<StateSaver>,
    /// Whether the state directory belongs to this server yet. The control thread sets it, and the saver reads it.
    may_save: Arc<AtomicBool>,
    manifests: Option<ManifestSource>,
    manifests_problem: Option<String>,
    pub(super) container_runtime: Option<RuntimeSource>,
    api_server: Option<SourceHandle<ApiServerReport>>,
    api_server_address: ApiServerAddress,
    upstream: Option<SourceHandle<UpstreamReport>>,
    prober: Option<AsyncThread>,
}

/// The reports of the sources. `None` for those that are not used.
pub(super) struct SourceReports {
    pub(super) manifests: Option<Arc<ArcCell<ManifestReport>>>,
    pub(super) container_runtime: Option<Arc<RuntimeStatus>>,
    pub(super) api_server: Option<Arc<ArcCell<ApiServerReport>>>,
    pub(super) api_server_address: ApiServerAddress,
    pub(super) upstream: Option<Arc<ArcCell<UpstreamReport>>>,
    pub(super) manifests_problem: Option<String>,
    pub(super) has_prober: bool,
    /// The last attempt to save the pods.
    pub(super) save: Option<Arc<ArcCell<SaveReport>>>,
}

impl RunningSources {
    /// Starts one thread for each source, and the one that saves the pods.
    pub(super) fn start(
        config: &Config,
        node: LocalNode,
        store: &PodStore,
        unsaved: UnsavedPods,
        kernel: &Arc<KernelView>,
        list_limit: &ListLimit,
    ) -> Result<Self, AppError> {
        let updates = store.updates();
        // Sending fails only after the store has stopped, and the sources stop before it.
        let to_store = move |update: Update| drop(updates.send(update));
        let upstream_hints = UpstreamHints::default();
        to_store(Update::Shown(node.saved_pods.iter().flat_map(|saved| &saved.pods).cloned().collect()));

        let runtime = config.cri.as_ref().map(|sockets| {
            to_store(Update::Terminating(terminating_pods(node.saved_pods.as_ref())));
            let runtime_config = RuntimeConfig {
                follow_events: config.runtime_events,
                max_start_delay: config.require.is_none().then_some(MAX_START_DELAY),
                exit_watcher: kernel.can_watch_exits().then(|| kernel.clone() as Arc<dyn WatchExits>),
                ..RuntimeConfig::new(sockets.clone())
            };
            let former_socket = node.saved_pods.as_ref().and_then(|saved| saved.runtime_socket.clone());
            let view = NodeView { served: store.snapshots(), kernel: kernel.clone() };
            RuntimeSource::resume(runtime_config, former_socket, Some(view), to_store.clone())
        });
        let container_runtime = runtime.transpose().map_err(AppError::start("the runtime thread"))?;

        let upstream = config.upstream.as_ref().map(|socket| {
            let undecodable = store.stats().undecodable_kubelet_pods.clone();
            let api_server_activity = store.api_server_activity.clone();
            let upstream_config = UpstreamConfig {
                served: store.snapshots(),
                pool: node.pool.clone(),
                undecodable,
                api_server_activity,
                list_limit: list_limit.clone(),
                ..UpstreamConfig::new(socket.clone())
            };
            kubelet::spawn(upstream_config, upstream_hints.clone(), to_store.clone())
        });
        let upstream = upstream.transpose().map_err(AppError::start("the upstream thread"))?;

        let manifests = config.sources.contains(&SourceId::Manifest).then(|| {
            node.manifests.problem.iter().for_each(|problem| tracing::warn!("{problem}"));
            let manifest_config = ManifestConfig {
                extensions: config.manifest_extensions.clone(),
                must_exist: config.manifests.is_some(),
                is_path_guessed: node.manifests.is_guessed,
                ..ManifestConfig::new(&node.manifests.path, node.name.clone())
            };
            let to_store = to_store.clone();
            // The kubelet gives a new UID to a changed manifest, and its Pods API reports that only when the pod
            // starts.
            ManifestSource::spawn(manifest_config, move |update| {
                to_store(update);
                upstream_hints.list_soon();
            })
        });
        let manifests = manifests.transpose().map_err(AppError::start("the manifest thread"))?;

        let api_server_address =
            node.api_server.as_ref().map(|access| access.address.clone()).unwrap_or_default();
        let api_server = node.api_server.map(|access| {
            let (saved_pods, undecodable) = (node.saved_pods, store.stats().undecodable_api_pods.clone());
            let node_readiness = config.outage_probes.then(|| apiserver::NodeReadinessLink {
                reports: store.outage().clone(),
                readings: store.node_readings.clone(),
            });
            let api_config = ApiServerConfig {
                served: store.snapshots(),
                pool: node.pool.clone(),
                saved_pods,
                facts: node.facts,
                authorities: access.authorities.clone(),
                node_readiness,
                undecodable,
                list_limit: list_limit.clone(),
                ..ApiServerConfig::new(node.name.clone())
            };
            let connect = match node.name_check {
                Some(check) => check.guard(access.clone()),
                None => access.clone().client(),
            };
            let source = apiserver::spawn(api_config, connect, to_store);
            source.inspect(|source| drop(access.runtime.set(source.thread.runtime.clone())))
        });
        let api_server = api_server.transpose().map_err(AppError::start("the apiserver thread"))?;

        let prober = (config.outage_probes && api_server.is_some()).then(|| {
            let (reports, runs) = (store.outage().clone(), store.probe_runs.clone());
            AsyncThread::spawn("readiness", move || prober::run(reports, move |run| drop(runs.send(run))))
        });
        let prober = prober.transpose().map_err(AppError::start("the readiness thread"))?;

        // All other sources are on this node and can be read again after a restart, so only pods of the API server are
        // worth saving.
        let may_save = Arc::new(AtomicBool::new(false));
        let saver = config.state_directory.clone().zip(api_server.as_ref()).map(|(directory, source)| {
            let (status, served, may_save) = (source.status.clone(), store.clone(), may_save.clone());
            // The source reports its pods before the store has published them.
            let is_complete = move || {
                may_save.load(Ordering::Relaxed) && status.load().is_synced() && served.readiness().is_ready()
            };
            let (runtime, served) = (container_runtime.as_ref().map(|it| it.status.clone()), store.clone());
            let runtime_socket =
                move || runtime.as_ref().filter(|_| served.stats().is_runtime_confirmed())?.report().socket;
            StateSaver::spawn(directory, node.name, store.snapshots(), unsaved, is_complete, runtime_socket)
        });
        let saver = saver.transpose().map_err(AppError::start("the state thread"))?;
        Ok(Self {
            saver,
            may_save,
            manifests,
            manifests_problem: node.manifests.problem,
            container_runtime,
            api_server,
            api_server_address,
            upstream,
            prober,
        })
    }

    /// Saves the pods from now on.
    pub(super) fn start_saving(&self) {
        self.may_save.store(true, Ordering::Relaxed);
    }

    pub(super) fn save_trigger(&self) -> Option<SaveTrigger> {
        self.saver.as_ref().map(|saver| saver.trigger.clone())
    }

    pub(super) fn reports(&self) -> SourceReports {
        SourceReports {
            manifests: self.manifests.as_ref().map(|source| source.status.clone()),
            container_runtime: self.container_runtime.as_ref().map(|source| source.status.clone()),
            api_server: self.api_server.as_ref().map(|source| source.status.clone()),
            api_server_address: self.api_server_address.clone(),
            upstream: self.upstream.as_ref().map(|source| source.status.clone()),
            manifests_problem: self.manifests_problem.clone(),
            has_prober: self.prober.is_some(),
            save: self.saver.as_ref().map(StateSaver::report),
        }
    }
}

/// The pods that were terminating when the last process stopped.
fn terminating_pods(saved: Option<&SavedPods>) -> Vec<SourcePod> {
    let pods = saved.into_iter().flat_map(|saved| &saved.pods);
    pods.filter(|pod| PodView::parse(&pod.pod).is_ok_and(|pod| pod.deletion_timestamp.is_some()))
        .cloned()
        .collect()
}
