//! Starts the threads of the sources, and collects their reports.
//!
//! The server is ready, and answers calls, once it has read the sources in `--require`. By default, these are
//! all sources, with these rules:
//!
//! - If the API server does not list the pods within a second, the server starts with its saved pods.
//! - The kubelet's Pods API (`upstream`) is required only as a substitute for `apiserver`. It is enough while
//!   the API server is unreachable, unless the kubelet lists only static pods.
//! - Without `--require`, the server waits 10 s for the container runtime. After that, it stops waiting at
//!   the next failed call to the runtime, provided that another source has the status of the pods.
//!
//! With `--impersonate-node`, the check `source/apiserver` is `failed` while the API server answers 403 for
//! the pods, unless a list has succeeded since the start. Calls are answered as above, but `/readyz` and
//! `pods-api probe ready` fail, so that a rollout stops.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use pods_api_core::apiserver::ApiUser;
use pods_api_core::pod::{ArcCell, PodStore, SourceId, SourcePod, Update, WatchExits};
use pods_api_core::sizing::memory::ListLimit;
use pods_api_core::state::{SaveReport, SaveTrigger, SavedPods, StateSaver, UnsavedPods};
use pods_api_process::lifecycle::AsyncThread;
use pods_api_sources::apiserver::{self, ApiServerConfig, ApiServerReport};
use pods_api_sources::cri::{NodeView, RuntimeConfig, RuntimeSource, RuntimeStatus};
use pods_api_sources::kernel::KernelView;
use pods_api_sources::kubelet::{self, UpstreamConfig, UpstreamHints, UpstreamLink, UpstreamReport};
use pods_api_sources::manifest::{ManifestConfig, ManifestReport, ManifestSource};
use pods_api_sources::{SourceHandle, prober};
use pods_api_wire::PodView;

use super::AppError;
use super::api_server::CurrentLogin;
use super::node::LocalNode;
use crate::config::Config;

/// If the container runtime does not answer, the server starts after this time with the status from other
/// sources.
const MAX_START_DELAY: Duration = Duration::from_secs(10);

/// The running sources. `None` for those that are not used.
pub(super) struct RunningSources {
    /// Saves the pods a last time when it is dropped, so it is dropped before the sources.
    saver: Option<StateSaver>,
    /// Whether the state directory belongs to this server yet. The control thread sets it, and the saver
    /// reads it.
    may_save: Arc<AtomicBool>,
    manifests: Option<ManifestSource>,
    manifests_problem: Option<String>,
    pub(super) container_runtime: Option<RuntimeSource>,
    api_server: Option<SourceHandle<ApiServerReport>>,
    login: CurrentLogin,
    upstream: Option<SourceHandle<UpstreamReport>>,
    prober: Option<AsyncThread>,
}

/// The reports of the sources. `None` for those that are not used.
pub(super) struct SourceReports {
    pub(super) manifests: Option<Arc<ArcCell<ManifestReport>>>,
    pub(super) container_runtime: Option<Arc<RuntimeStatus>>,
    pub(super) api_server: Option<Arc<ArcCell<ApiServerReport>>>,
    pub(super) login: CurrentLogin,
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
        let to_store = sender_to(store);
        let saved_pods = node.saved_pods.iter().flat_map(|saved| &saved.pods);
        to_store(Update::Shown(saved_pods.cloned().collect()));

        let container_runtime = start_container_runtime(config, &node, store, kernel)?;
        let upstream_hints = UpstreamHints::default();
        let upstream = start_upstream(config, &node, store, list_limit, &upstream_hints)?;
        let manifests = start_manifests(config, &node, store, upstream_hints)?;

        let node_name = node.name.clone();
        let manifests_problem = node.manifests.problem.clone();
        let login = node.api_server.as_ref().map(|access| access.login.clone()).unwrap_or_default();
        let api_server = start_api_server(config, node, store, list_limit)?;

        let has_prober = config.outage_probes && api_server.is_some();
        let prober = if has_prober { Some(start_prober(store)?) } else { None };

        // All other sources are on this node and can be read again after a restart, so only pods of the API
        // server are worth saving.
        let may_save = Arc::new(AtomicBool::new(false));
        let saver = match (config.state_directory.clone(), &api_server) {
            (Some(directory), Some(source)) => {
                let can_save = can_save(&may_save, source, store);
                let socket = confirmed_socket(container_runtime.as_ref(), store);
                let saver =
                    StateSaver::spawn(directory, node_name, store.snapshots(), unsaved, can_save, socket);
                Some(saver.map_err(AppError::start("the state thread"))?)
            }
            _ => None,
        };

        Ok(Self {
            saver,
            may_save,
            manifests,
            manifests_problem,
            container_runtime,
            api_server,
            login,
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
            login: self.login.clone(),
            upstream: self.upstream.as_ref().map(|source| source.status.clone()),
            manifests_problem: self.manifests_problem.clone(),
            has_prober: self.prober.is_some(),
            save: self.saver.as_ref().map(StateSaver::report),
        }
    }
}

impl SourceReports {
    /// When each source has last been known to be current.
    pub(super) fn last_successes(&self) -> [(SourceId, Option<Instant>); 4] {
        let Self { api_server, upstream, manifests, container_runtime, .. } = self;
        [
            (SourceId::ApiServer, api_server.as_ref().and_then(|it| it.load().last_response)),
            (SourceId::Upstream, upstream.as_ref().and_then(|it| it.load().current_at)),
            (SourceId::Manifest, manifests.as_ref().and_then(|it| it.load().last_scan)),
            (SourceId::Cri, container_runtime.as_ref().and_then(|it| it.report().last_list)),
        ]
    }

    pub(super) fn is_kubelet_connected(&self) -> bool {
        self.upstream.as_ref().is_some_and(|source| matches!(source.load().link, UpstreamLink::Connected(_)))
    }
}

/// Returns the call with which a source sends its updates to the store.
fn sender_to(store: &PodStore) -> impl Fn(Update) + Clone + Send + Sync + use<> {
    let updates = store.updates();
    move |update| {
        // Sending fails only after the store has stopped, and the sources stop before it.
        let _ = updates.send(update);
    }
}

/// Starts the source for the container runtime. `None` if it is not used.
fn start_container_runtime(
    config: &Config,
    node: &LocalNode,
    store: &PodStore,
    kernel: &Arc<KernelView>,
) -> Result<Option<RuntimeSource>, AppError> {
    let Some(sockets) = &config.cri else { return Ok(None) };
    let to_store = sender_to(store);
    to_store(Update::Terminating(terminating_pods(node.saved_pods.as_ref())));

    let runtime_config = RuntimeConfig {
        follow_events: config.runtime_events,
        // With `--require`, the user decides which sources the server waits for.
        max_start_delay: config.require.is_none().then_some(MAX_START_DELAY),
        exit_watcher: kernel.can_watch_exits().then(|| kernel.clone() as Arc<dyn WatchExits>),
        former_socket: node.saved_pods.as_ref().and_then(|saved| saved.runtime_socket.clone()),
        node: Some(NodeView { served: store.snapshots(), kernel: kernel.clone() }),
        ..RuntimeConfig::new(sockets.clone())
    };
    let source =
        RuntimeSource::spawn(runtime_config, to_store).map_err(AppError::start("the runtime thread"))?;
    Ok(Some(source))
}

/// Starts the source for the kubelet's Pods API. `None` if it is not used.
fn start_upstream(
    config: &Config,
    node: &LocalNode,
    store: &PodStore,
    list_limit: &ListLimit,
    hints: &UpstreamHints,
) -> Result<Option<SourceHandle<UpstreamReport>>, AppError> {
    let Some(socket) = &config.upstream else { return Ok(None) };
    let upstream_config = UpstreamConfig {
        served: store.snapshots(),
        pool: node.pool.clone(),
        undecodable: store.stats().undecodable_kubelet_pods.clone(),
        api_server_activity: store.api_server_activity.clone(),
        list_limit: list_limit.clone(),
        ..UpstreamConfig::new(socket.clone())
    };
    let source = kubelet::spawn(upstream_config, hints.clone(), sender_to(store))
        .map_err(AppError::start("the upstream thread"))?;
    Ok(Some(source))
}

/// Starts the source for the manifests of static pods. `None` if it is not used.
fn start_manifests(
    config: &Config,
    node: &LocalNode,
    store: &PodStore,
    upstream_hints: UpstreamHints,
) -> Result<Option<ManifestSource>, AppError> {
    if !config.sources.contains(&SourceId::Manifest) {
        return Ok(None);
    }
    if let Some(problem) = &node.manifests.problem {
        tracing::warn!("{problem}");
    }

    let manifest_config = ManifestConfig {
        extensions: config.manifest_extensions.clone(),
        must_exist: config.manifests.is_some(),
        is_path_guessed: node.manifests.is_guessed,
        ..ManifestConfig::new(&node.manifests.path, node.name.clone())
    };
    let to_store = sender_to(store);
    let on_update = move |update| {
        to_store(update);
        // The kubelet gives a new UID to a changed manifest, and its Pods API reports that only when the pod
        // starts.
        upstream_hints.list_soon();
    };
    let source =
        ManifestSource::spawn(manifest_config, on_update).map_err(AppError::start("the manifest thread"))?;
    Ok(Some(source))
}

/// Starts the source for the API server, which begins with the saved pods. `None` if it is not used.
fn start_api_server(
    config: &Config,
    node: LocalNode,
    store: &PodStore,
    list_limit: &ListLimit,
) -> Result<Option<SourceHandle<ApiServerReport>>, AppError> {
    let Some(access) = node.api_server else { return Ok(None) };
    let node_readiness = config.outage_probes.then(|| apiserver::NodeReadinessLink {
        reports: store.outage().clone(),
        readings: store.node_readings.clone(),
    });
    let api_config = ApiServerConfig {
        identity: ApiUser::on(&node.name, config.impersonates_node),
        served: store.snapshots(),
        pool: node.pool,
        saved_pods: node.saved_pods,
        facts: node.facts,
        authorities: access.authorities.clone(),
        node_readiness,
        undecodable: store.stats().undecodable_api_pods.clone(),
        list_limit: list_limit.clone(),
        ..ApiServerConfig::new(node.name)
    };
    let connect = match node.name_check {
        Some(check) => check.guard(access.clone()),
        None => access.clone().client(),
    };

    let source = apiserver::spawn(api_config, connect, sender_to(store))
        .map_err(AppError::start("the apiserver thread"))?;
    // The source's thread drives the connection that all users of `access` share.
    let _ = access.runtime.set(source.thread.runtime.clone());
    Ok(Some(source))
}

/// Starts the thread `readiness`, which runs the probes that the store asks for.
fn start_prober(store: &PodStore) -> Result<AsyncThread, AppError> {
    let reports = store.outage().clone();
    let runs = store.probe_runs.clone();
    let to_store = move |run| {
        let _ = runs.send(run);
    };
    AsyncThread::spawn("readiness", move || prober::run(reports, to_store))
        .map_err(AppError::start("the readiness thread"))
}

/// Returns a call that says whether the state directory belongs to this server, and the served pods are
/// complete.
fn can_save(
    may_save: &Arc<AtomicBool>,
    api_server: &SourceHandle<ApiServerReport>,
    store: &PodStore,
) -> impl Fn() -> bool + Send + use<> {
    let may_save = may_save.clone();
    let report = api_server.status.clone();
    let store = store.clone();
    // The source reports its pods before the store has published them, so both must be asked.
    move || may_save.load(Ordering::Relaxed) && report.load().is_synced() && store.readiness().is_ready()
}

/// Returns a call that gives the socket of the container runtime, once that runtime has had a served pod.
fn confirmed_socket(
    runtime: Option<&RuntimeSource>,
    store: &PodStore,
) -> impl Fn() -> Option<PathBuf> + Send + use<> {
    let status = runtime.map(|runtime| runtime.status.clone());
    let store = store.clone();
    move || match &status {
        Some(status) if store.stats().is_runtime_confirmed() => status.report().socket,
        _ => None,
    }
}

/// The pods that were terminating when the last process stopped.
fn terminating_pods(saved: Option<&SavedPods>) -> Vec<SourcePod> {
    let pods = saved.into_iter().flat_map(|saved| &saved.pods);
    pods.filter(|pod| PodView::parse(&pod.pod).is_ok_and(|pod| pod.deletion_timestamp.is_some()))
        .cloned()
        .collect()
}
