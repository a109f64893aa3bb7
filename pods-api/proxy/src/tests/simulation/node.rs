//! The server and the standby of the node, and who has the port.

use pods_api_core::pod::Record;
use pods_api_core::pod::status::testing::RuntimeView;
use pods_api_core::state::SavedPods;
use pods_api_sources::apiserver::{ApiServerConfig, follow};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::*;

/// How long the standby keeps its watches after the server is back.
const RETURN_DELAY: Duration = Duration::from_secs(10);

pub(super) struct SimulatedNode {
    access: Arc<MemoryAccess>,
    state: TempDir,
    server: RefCell<Option<Process>>,
    standby: RefCell<Option<Process>>,
    saved_pods: RefCell<Option<SavedPods>>,
    /// The agent's pod in the container runtime.
    pub(super) at_runtime: watch::Sender<RuntimeView>,
}

struct Process {
    api: Arc<KubernetesApi>,
    proxy: Arc<AgentProxy>,
    started: Instant,
    /// Ends the watches when it is dropped.
    stop: oneshot::Sender<()>,
    background: JoinHandle<()>,
    _source: JoinSet<()>,
}

/// The process that has answered a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Responder {
    /// With the time of its start.
    Server(Instant),
    Standby,
    ApiServer,
}

impl SimulatedNode {
    pub(super) fn new(server: &FakeApiServer) -> Self {
        // On a disk, saving would take most of the time.
        let state = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
        let access = MemoryAccess::new(server);
        Self {
            access,
            state,
            server: None.into(),
            standby: None.into(),
            saved_pods: None.into(),
            at_runtime: watch::Sender::default(),
        }
    }

    pub(super) fn start(&self) {
        if self.server.borrow().is_some() {
            return;
        }
        let micros = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros();
        let ((api, writer), config) =
            (cache(Revision(micros.try_into().unwrap())), ApiServerConfig::new(NODE.into()));
        let proxy = Arc::new(proxy(&self.access, &config.facts, &self.state));
        let config = ApiServerConfig { saved_pods: self.saved_pods.borrow().clone(), ..config };
        let writer = Arc::new(std::sync::Mutex::new(writer));
        let apply = move |update| writer.lock().unwrap().apply([update], Now::read());
        let (_, source) = follow(config, proxy.api_server.client.clone(), apply.clone());
        let (mut tasks, relayed) = (JoinSet::from_iter([source]), api.clone());
        tasks.spawn(async move { relayed.notifier.relay(&relayed.timeline).await });
        let mut at_runtime = self.at_runtime.subscribe();
        at_runtime.mark_changed();
        tasks.spawn(async move {
            while at_runtime.changed().await.is_ok() {
                let state = at_runtime.borrow().clone().live();
                apply(Update::Live { pods: vec![(NAMES[0].into(), state)] });
            }
        });
        self.server.replace(Some(Process::start(api, proxy, tasks)));
    }

    /// When the server has started, if it runs.
    pub(super) fn started(&self) -> Option<Instant> {
        self.server.borrow().as_ref().map(|server| server.started)
    }

    pub(super) async fn stop(&self, has_standby: bool) {
        let Some(Process { api, stop, background, _source, .. }) = self.server.take() else { return };
        if api.service.require_ready().is_ok() {
            let saved = |pod: &Arc<Record>| {
                SourcePod::new(
                    pod.uid().clone(),
                    pod.namespace().clone(),
                    pod.name().clone(),
                    pod.pod_bytes(),
                )
            };
            let pods = api.service.store.load().iter().map(saved).collect();
            self.saved_pods.replace(Some(SavedPods {
                saved_at: SystemTime::now(),
                pods,
                runtime_socket: None,
            }));
        }
        drop(stop);
        background.await.unwrap();
        if has_standby && self.standby.borrow().is_none() {
            let proxy = proxy(&self.access, &watch::Sender::default(), &self.state);
            let (proxy, api) = proxy.into_standby(Policy::new(Vec::new()), shares());
            self.standby.replace(Some(Process::start(api, proxy, JoinSet::new())));
        }
    }

    /// Sends a request to the process that has the port. `None` if that cannot identify the agent, or there
    /// is none.
    pub(super) async fn get(&self, token: &str, target: &str) -> Option<(Reply, Responder)> {
        let takes_port =
            |server: &Process| server.api.service.require_ready().is_ok() && !server.proxy.prefers_standby();
        if self.server.borrow().as_ref().is_some_and(takes_port)
            && let Some(standby) = self.standby.take()
        {
            spawn_local(async move {
                sleep(RETURN_DELAY).await;
                drop(standby);
            });
        }
        let (api, proxy, responder) = match (&*self.standby.borrow(), &*self.server.borrow()) {
            (Some(it), _) => (it.api.clone(), it.proxy.clone(), Responder::Standby),
            (None, Some(it)) => (it.api.clone(), it.proxy.clone(), Responder::Server(it.started)),
            (None, None) => return None,
        };
        proxy.find_pod(&ServiceAccountToken::read_at_any_time(token).unwrap()).await.ok()?;
        Some((send(proxy.open(Identified::default()), &api, token, "GET", target).await?, responder))
    }
}

impl Process {
    fn start(api: Arc<KubernetesApi>, proxy: Arc<AgentProxy>, source: JoinSet<()>) -> Self {
        let (stop, stopped) = oneshot::channel();
        let background =
            tokio::spawn(proxy.clone().start(api.clone(), Box::pin(async { drop(stopped.await) })));
        Self { api, proxy, started: Instant::now(), stop, background, _source: source }
    }
}
