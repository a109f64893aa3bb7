//! The stages of the server's start, which [`super::run`] calls in order. Runs on the control thread.
//!
//! Each stage returns what it has acquired. The fields of these structs are in reverse order of acquisition,
//! so a start that fails releases the newest first.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use pods_api_core::access::Shares;
use pods_api_kubernetes::NetworkAddress;
use pods_api_net::transport::ReactorResources;
use pods_api_process::blocking::Blocking;
use pods_api_process::supervisor;
use pods_api_sources::kernel::{self, EbpfState, KernelPrograms};
use tokio::time::timeout;

use super::admin::{self, AdminThread};
use super::clients::ClientServer;
use super::handover::incoming::{self, NewServer};
use super::kubernetes::{self, TcpAddresses};
use super::node::LocalNode;
use super::objects::ObjectTasks;
use super::pipeline::Pipeline;
use super::seccomp::Filters;
use super::socket_store::SocketStore;
use super::sockets::{Listeners, NamedSockets, Ports};
use super::stage::SharedStage;
use super::status_view::StatusView;
use super::telemetry::LogOutput;
use super::watchdog::Watchdog;
use super::{AppError, clock, descriptors, start_threads};
use crate::config::Config;

/// How long clients wait after a restart under systemd, before their calls fail because the server is not
/// ready. Longer than the server waits for a container runtime.
const MAX_CLIENT_WAIT: Duration = Duration::from_secs(12);

/// The sockets of a server that does not accept connections yet.
pub(super) struct ClaimedSockets {
    pub(super) ports: Ports,
    pub(super) unix: UnixSockets,
    /// The sockets from systemd that are not in use yet. [`prepare`] uses or closes them.
    stored: NamedSockets,
    /// `None` without systemd.
    pub(super) store: Option<SocketStore>,
}

/// Who has the UNIX sockets at the start.
pub(super) enum UnixSockets {
    /// This server has just bound them.
    Bound(Listeners),
    /// systemd has kept sockets of the previous process, so clients may be waiting in their queues.
    Inherited(Listeners),
    /// A running server has them, and this one will replace it.
    OfRunningServer,
}

/// What the server acquires before it drops its capabilities.
pub(super) struct Prepared {
    resources: ReactorResources,
    shares: Shares,
    /// `None` without eBPF.
    pub(super) programs: Option<KernelPrograms>,
    ebpf: EbpfState,
    addresses: TcpAddresses,
    pub(super) node: LocalNode,
}

/// The parts of a server whose threads run, but accept no connections yet.
pub(super) struct StartedParts {
    /// `None` without an admin listener.
    pub(super) admin: Option<AdminThread>,
    pub(super) view: Arc<StatusView>,
    pub(super) clients: ClientServer,
    pub(super) objects: ObjectTasks,
    pub(super) pipeline: Pipeline,
}

/// Binds the UNIX sockets and the admin port, or inherits them from systemd. If a running server has the
/// sockets, binds nothing, and fails unless this server can replace that one.
pub(super) async fn claim_sockets(config: &Config) -> Result<ClaimedSockets, AppError> {
    let (store, mut stored) = SocketStore::open();
    let has_stored_sockets = !stored.is_empty();
    let unix = match incoming::bind_or_greet(config, &mut stored).await? {
        Some(listeners) if has_stored_sockets => {
            // systemd has these sockets, too, so their files must stay if the start fails.
            for listener in listeners.all() {
                listener.keep_files();
            }
            UnixSockets::Inherited(listeners)
        }
        Some(listeners) => UnixSockets::Bound(listeners),
        None => UnixSockets::OfRunningServer,
    };

    let ports = Ports { admin: config.admin.map(admin::Port::new), kubernetes: Vec::new() };
    if !matches!(unix, UnixSockets::OfRunningServer) {
        ports.adopt(&mut stored);
        ports.bind_admin()?;
    }
    Ok(ClaimedSockets { ports, unix, stored, store })
}

/// Reads the node's credentials and keys, loads the eBPF programs, and creates the pipes and rings of the
/// workers. Adds the TCP ports of the Kubernetes API to `sockets`. Starts no thread.
pub(super) fn prepare(config: &Config, sockets: &mut ClaimedSockets) -> Result<Prepared, AppError> {
    let is_successor = matches!(sockets.unix, UnixSockets::OfRunningServer);

    let node = LocalNode::discover(config)?;
    // A successor must not do this, because the state directory still belongs to the running server.
    if !is_successor {
        node.claim_secrets(config)?;
    }

    let addresses = kubernetes::addresses(config, &node)?;
    sockets.ports.kubernetes = addresses.all.iter().map(NetworkAddress::port).collect();
    sockets.ports.adopt(&mut sockets.stored);
    // Close the sockets for which this configuration has no use.
    sockets.stored.clear();

    let (ebpf, programs) = kernel::load_as_configured(&config.ebpf, is_successor).map_err(AppError::Ebpf)?;
    let shares = descriptors::make_room(config);
    let resources = ClientServer::prepare(config, &shares)?;
    Ok(Prepared { resources, shares, programs, ebpf, addresses, node })
}

/// Starts the threads for the log, for blocking calls and for probes, and restores the estimate of the API
/// server's clock. Returns the stage by which probes are answered.
pub(super) fn start_basic_threads(config: &Config, log: &LogOutput) -> Result<Arc<SharedStage>, AppError> {
    log.start().map_err(AppError::start("the log thread"))?;
    start_threads(&[Blocking::Disk, Blocking::Credentials, Blocking::Dns, Blocking::Other])?;
    if let Some(directory) = &config.state_directory {
        clock::restore(directory);
    }

    let stage = Arc::new(SharedStage::default());
    stage.clone().answer_probes().map_err(AppError::start("the probe thread"))?;
    Ok(stage)
}

/// Starts the watchdog for the threads that answer clients.
pub(super) fn start_watchdog(clients: &ClientServer, sockets: &ClaimedSockets) -> Result<Watchdog, AppError> {
    let ports_to_shut_down = match sockets.store {
        // systemd keeps the sockets for the next process.
        Some(_) => Vec::new(),
        None => sockets.ports.kubernetes.iter().map(|(_, port)| port.clone()).collect(),
    };
    Watchdog::start(clients.serving_threads(), ports_to_shut_down)
}

impl StartedParts {
    /// Starts the store and the sources, then the threads that answer clients, and then the admin listener's.
    pub(super) async fn start(
        config: &Config,
        log: &LogOutput,
        prepared: Prepared,
        filters: Filters,
        ports: &Ports,
        stage: &Arc<SharedStage>,
    ) -> Result<Self, AppError> {
        let Prepared { node, addresses, ebpf, programs, shares, resources } = prepared;
        let objects = ObjectTasks::new(&node, &addresses);
        let pipeline = Pipeline::start(config, node, programs, &shares)?;
        let clients = ClientServer::start(config, shares, resources, &pipeline, addresses).await?;

        // The view refers to the service and to the stage, so their references to it are weak.
        let view = Arc::new(StatusView::new(&pipeline, &clients, ebpf, filters, log.clone(), stage.clone()));
        clients.service.reporter.get_or_init(|| Arc::<StatusView>::downgrade(&view));
        stage.status.get_or_init(|| Arc::<StatusView>::downgrade(&view));

        let admin = match &ports.admin {
            Some(port) => {
                let thread = AdminThread::spawn(port.clone(), view.clone().registry(), view.clone());
                Some(thread.map_err(AppError::start("the admin thread"))?)
            }
            None => None,
        };
        Ok(Self { admin, view, clients, objects, pipeline })
    }

    /// Waits until this server should accept connections, and returns the UNIX sockets for that. Returns
    /// `None` if the stop signal comes first.
    pub(super) async fn wait_for_turn(
        &mut self,
        config: &Config,
        sockets: UnixSockets,
        ports: &Ports,
        stage: &SharedStage,
        signal: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Option<Listeners>, AppError> {
        match sockets {
            UnixSockets::Bound(listeners) => Ok(Some(listeners)),
            // Clients stay in the queues for a while, so that their calls do not fail before the server is
            // ready.
            UnixSockets::Inherited(listeners) => {
                self.clients.health.report_listening();
                let listeners = listeners.without_unknown_clients(config, &self.pipeline);
                tokio::select! {
                    _ = timeout(MAX_CLIENT_WAIT, self.pipeline.until_ready()) => Ok(Some(listeners)),
                    () = signal => Ok(None),
                }
            }
            UnixSockets::OfRunningServer => {
                let server =
                    NewServer { config, pipeline: &mut self.pipeline, ports, view: &self.view, stage };
                let listeners = tokio::select! {
                    listeners = server.take_over() => listeners?,
                    failure = supervisor::failure() => return Err(failure.into()),
                    () = signal => return Ok(None),
                };
                Ok(Some(listeners.without_unknown_clients(config, &self.pipeline)))
            }
        }
    }
}
