//! Serves gRPC clients, on the server's own socket and on that of the kubelet, and clients of the Kubernetes
//! API.

use std::os::fd::AsFd as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use pods_api_core::access::{Grant, Identify, Identity, Shares};
use pods_api_core::grpc::GrpcServer;
use pods_api_core::pod::{Pid, PodUid};
use pods_api_core::service::{RefusalLog, Service};
use pods_api_core::watch::Hub;
use pods_api_net::transport::{Listener, Reactor, ReactorConfig, ReactorResources, ShutdownOutcome};
use pods_api_process::blocking::Blocking;
use pods_api_sources::kernel::{ContainerThread, Locator};
use rustix::process::{PidfdFlags, getpid, pidfd_open};
use tonic::service::Routes;
use tracing::warn;

use super::AppError;
use super::health::Health;
use super::kubelet_socket::KubeletSocket;
use super::kubernetes::{KubernetesEndpoint, TcpAddresses};
use super::own_socket::OwnSocket;
use super::pipeline::Pipeline;
use super::privileges::with_own_user_limits;
use super::reflection::with_reflection;
use super::sockets::{Listeners, NamedSockets};
use super::watchdog::WatchedThread;
use crate::config::Config;

/// How long calls may take to end after a stop signal.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// For how much of that time a lookup may still wait for its pod. It does not end at once, because the pods
/// stay current, and not every client repeats a call.
const LOOKUP_DRAIN_TIMEOUT: Duration = Duration::from_secs(8);

/// For how long before a handover each response of the Kubernetes API closes its connection.
const ANNOUNCEMENT: Duration = Duration::from_millis(500);

/// The workers, their sockets, and what they answer from.
pub(super) struct ClientServer {
    pub(super) service: Arc<Service>,
    pub(super) server: Arc<GrpcServer>,
    pub(super) main_socket: Arc<OwnSocket>,
    pub(super) kubelet_socket: Arc<KubeletSocket>,
    /// `None` without a socket for the Kubernetes API.
    pub(super) kubernetes: Option<Arc<KubernetesEndpoint>>,
    pub(super) health: Health,
    pub(super) reactor: Reactor,
    _containers: ContainerThread,
}

impl ClientServer {
    /// Creates the pipes and rings of the workers. Call this before the server drops its capabilities.
    pub(super) fn prepare(config: &Config, shares: &Shares) -> Result<ReactorResources, AppError> {
        let reactor = ReactorConfig {
            workers: config.workers.get(),
            transport: config.transport,
            max_connections: shares.max_open_connections(),
            ..ReactorConfig::default()
        };
        Ok(with_own_user_limits(|| ReactorResources::new(reactor))?)
    }

    /// Starts the workers, which have no clients until [`ClientServer::accept`].
    pub(super) async fn start(
        config: &Config,
        shares: Shares,
        resources: ReactorResources,
        pipeline: &Pipeline,
        addresses: TcpAddresses,
    ) -> Result<Self, AppError> {
        for rule in config.policy.rules() {
            warn_of_hidden_identity(&rule.grant);
        }
        let locator = Arc::new(Locator::new(
            config.cgroup_root.clone(),
            pipeline.kernel.view.clone(),
            pipeline.store.clone(),
        ));
        let containers = ContainerThread::spawn(
            pipeline.hub.containers().clone(),
            locator.clone(),
            pipeline.kernel.view.clone(),
            pipeline.store.clone(),
        )
        .map_err(AppError::start("the containers thread"))?;

        if let Some(pod) = own_pod(&*locator) {
            config.policy.set_own_pod(pod);
        }
        let service = Arc::new(Service {
            store: pipeline.store.clone(),
            hub: pipeline.hub.clone(),
            lists: pipeline.lists.clone(),
            policy: config.policy.clone(),
            identify: locator.clone(),
            locate: locator,
            has_sandboxes: config.cri.is_some(),
            shares,
            refusals: RefusalLog::default(),
            watch_buffer: config.watch_buffer,
            reporter: OnceLock::new(),
        });

        // If this fails and so do the workers, their error is the one that is returned.
        let kubernetes = start_kubernetes_api(config, addresses, &service, pipeline);

        let (reporter, health_service) = tonic_health::server::health_reporter();
        let health = Health::new(reporter).await;
        let routes = with_reflection(Routes::new(health_service));
        let server = GrpcServer::new(service.clone(), routes, tokio::runtime::Handle::current());
        let reactor = Reactor::spawn_waiting(&server, resources)?;

        let kubelet_socket = config.kubelet_socket.as_ref().map(|path| config.listener(path));
        Ok(Self {
            service,
            server,
            main_socket: Arc::new(OwnSocket::new(config.socket.clone())),
            kubelet_socket: Arc::new(KubeletSocket::new(kubelet_socket)),
            kubernetes: kubernetes?,
            health,
            reactor,
            _containers: containers,
        })
    }

    /// Starts to accept connections. Until the required sources have been read, calls fail with the reason.
    pub(super) fn accept(&self, Listeners { main, kubernetes, kubelet }: Listeners) {
        self.reactor.set_listener(main);
        if let Some(listener) = kubelet {
            self.kubelet_socket.adopt(listener, &self.reactor);
        }
        if let Some(listener) = kubernetes
            && let Some(endpoint) = &self.kubernetes
        {
            endpoint.server.set_listener(listener);
        }
        self.check_sockets();
    }

    /// Calls `visit` with each UNIX socket.
    pub(super) fn visit_listeners(&self, mut visit: impl FnMut(&Listener)) {
        self.reactor.visit_listener(&mut visit);
        self.kubelet_socket.visit_listener(&mut visit);
        if let Some(kubernetes) = &self.kubernetes
            && let Some(listener) = &*kubernetes.server.listener()
        {
            visit(listener);
        }
    }

    /// Waits until the server has tried to listen at each TCP address, but not for a disk that hangs.
    pub(super) async fn until_addresses_started(&self) {
        let Some(kubernetes) = &self.kubernetes else { return };
        let addresses = kubernetes.server.addresses();
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while !addresses.iter().all(|address| address.has_started()) && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Second descriptors of the UNIX sockets.
    pub(super) fn sockets(&self) -> NamedSockets {
        let mut sockets = NamedSockets::new();
        self.visit_listeners(|listener| {
            if let Ok(socket) = listener.socket().try_clone() {
                sockets.insert(listener.name(), socket);
            }
        });
        sockets
    }

    /// Lets busy clients of the Kubernetes API give up their connections. HTTP/1.1 has no GOAWAY: if the
    /// server closed a connection between two requests, the second one could be on its way already.
    pub(super) async fn announce_end(&self) {
        if let Some(kubernetes) = &self.kubernetes {
            kubernetes.server.set_ending(true);
            tokio::time::sleep(ANNOUNCEMENT).await;
        }
    }

    /// Saves what the server knows about agents a last time, for the server that replaces it.
    pub(super) async fn finish_saving(&self) {
        if let Some(agents) = self.kubernetes.as_ref().and_then(|kubernetes| kubernetes.agents.as_ref()) {
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, agents.finish_saving()).await;
        }
    }

    /// Undoes [`ClientServer::announce_end`].
    pub(super) fn cancel_announcement(&self) {
        if let Some(kubernetes) = &self.kubernetes {
            kubernetes.server.set_ending(false);
        }
    }

    /// Returns when no thread accepts connections any more. Removes the files of the sockets, except for
    /// those with these names, which another process has.
    pub(super) fn stop_accepting(&self, passed_on: &[String]) {
        self.visit_listeners(|listener| {
            if passed_on.contains(&listener.name()) {
                listener.keep_files();
            }
        });
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        self.kubelet_socket.remove();
        if let Some(kubernetes) = &self.kubernetes {
            kubernetes.server.stop_accepting(deadline);
        }
        self.reactor.stop_accepting(deadline);
    }

    /// Keeps the sockets at their paths.
    pub(super) fn check_sockets(&self) {
        self.main_socket.update(self.reactor.check_listener());
        self.kubelet_socket.check(&self.reactor);
        if let Some(kubernetes) = &self.kubernetes {
            kubernetes.check_socket();
        }
    }

    /// The threads that answer clients.
    pub(super) fn serving_threads(&self) -> Vec<WatchedThread> {
        let mut threads = Vec::new();
        for (name, ping) in self.reactor.monitor().pings() {
            threads.push(WatchedThread::new(name, ping));
        }
        if let Some(kubernetes) = &self.kubernetes {
            threads.push(WatchedThread::of_runtime("http", kubernetes.server.runtime.clone()));
        }
        threads
    }

    /// Ends the watches, and waits for other calls to end. Call this after [`ClientServer::stop_accepting`],
    /// so that clients open their next watch on a new connection.
    pub(super) async fn finish(self, hub: &Hub) -> ShutdownOutcome {
        hub.close();
        let mut drained = std::pin::pin!(Blocking::Other.run(move || {
            drop(self.kubernetes);
            self.reactor.shutdown(DRAIN_TIMEOUT)
        }));
        match tokio::time::timeout(LOOKUP_DRAIN_TIMEOUT, &mut drained).await {
            Ok(outcome) => outcome,
            Err(_) => {
                self.server.end_waiting_lookups();
                drained.await
            }
        }
    }
}

/// Starts the thread `http`. Returns `None` if the Kubernetes API is not served.
fn start_kubernetes_api(
    config: &Config,
    addresses: TcpAddresses,
    service: &Arc<Service>,
    pipeline: &Pipeline,
) -> Result<Option<Arc<KubernetesEndpoint>>, AppError> {
    let Some(path) = &config.kubernetes_socket else { return Ok(None) };
    let Some(timeline) = &pipeline.timeline else { return Ok(None) };
    let endpoint = KubernetesEndpoint::start(path, addresses, service.clone(), timeline.clone())?;
    Ok(Some(Arc::new(endpoint)))
}

/// Returns the pod in which this server runs.
fn own_pod(identify: &dyn Identify) -> Option<PodUid> {
    let pid = Pid::new(getpid().as_raw_pid())?;
    let pidfd = pidfd_open(getpid(), PidfdFlags::empty()).ok()?;
    match identify.identify(pid, pidfd.as_fd()) {
        Identity::Pod { uid, .. } => Some(uid),
        Identity::Host | Identity::Unknown => None,
    }
}

pub(super) fn warn_of_hidden_identity(grant: &Grant) {
    if let Some(field) = grant.hidden_identity() {
        warn!(rule = %grant.rule, field, "this access rule hides a field that identifies pods, so clients of watches cannot distinguish them");
    }
}
