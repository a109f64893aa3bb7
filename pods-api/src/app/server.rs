//! A server from its first connection to its last. Runs on the control thread.

use std::pin::{Pin, pin};
use std::sync::Arc;

use futures_util::future::join;
use tokio::sync::Notify;
use tracing::{error, info, warn};

use super::admin::{AdminThread, answer_probes_if_unserved};
use super::clients::ClientServer;
use super::handover::outgoing::{HandoverSocket, OfferingServer, Successor};
use super::malloc::{FreeMemory, return_free_pages};
use super::node_name::CorrectedName;
use super::pipeline::Pipeline;
use super::socket_store::SocketStore;
use super::sockets::{Listeners, Ports};
use super::stage::{SharedStage, Stage};
use super::status_view::StatusView;
use super::{AppError, CHECK_INTERVAL, READINESS_INTERVAL, clock, every, saved_rules};
use crate::config::Config;
use crate::net::transport::Listener;
use crate::pod::idle::SWEEP_INTERVAL;
use crate::state;
use crate::util::blocking::Blocking;
use crate::util::supervisor::{self, supervised};

/// All running parts.
pub(super) struct Server<'a> {
    pub(super) config: &'a Config,
    pub(super) clients: ClientServer,
    pub(super) pipeline: Pipeline,
    pub(super) ports: Ports,
    pub(super) view: Arc<StatusView>,
    pub(super) stage: Arc<SharedStage>,
    /// `None` without systemd.
    pub(super) store: Option<SocketStore>,
    /// `None` without an admin listener.
    pub(super) admin: Option<AdminThread>,
}

impl Server<'_> {
    /// Starts to accept connections, and to save. Returns the socket at which the next server can ask.
    pub(super) async fn accept(&mut self, listeners: Listeners) -> HandoverSocket {
        self.pipeline.revision_saver()();
        // Clients that have waited for this server must not find it unhealthy.
        if self.pipeline.store.readiness().is_ready() {
            self.clients.health.set_serving().await;
        }
        self.clients.accept(listeners);
        self.stage.set(Stage::Serving);
        store_sockets(&mut self.store, &self.clients, &self.ports);
        if let Some(directory) = &self.config.state_directory {
            state::remove_unfinished_files(directory);
        }
        self.pipeline.sources.start_saving();
        let handover = HandoverSocket::bind(self.config);
        saved_rules::save(self.config);
        // A request for /readyz may be waiting already.
        self.clients.until_addresses_started().await;
        self.admin.iter().for_each(AdminThread::accept);
        handover
    }

    /// Reports when the server is ready, and checks the sockets. Returns after a stop signal, with a new server
    /// that takes over, or with an error when a task has ended or systemd must start the server again.
    pub(super) async fn supervise(
        &mut self,
        mut signal: Pin<&mut impl Future<Output = ()>>,
        handover: HandoverSocket,
        corrected_name: &CorrectedName,
    ) -> Result<Option<Successor>, AppError> {
        let Self { config, clients, pipeline, ports, view, store, .. } = self;
        let server = OfferingServer { config, clients, ports, view, saver: pipeline.sources.save_trigger() };
        let mut background = pin!(join(
            supervised("state directory", maintain_state_directory(pipeline.revision_saver())),
            supervised("saved clock", clock::keep_saved(config.state_directory.as_deref())),
        ));
        let mut failure = pin!(supervisor::failure());
        let handover_checks = Notify::new();
        let mut successor = pin!(handover.successor(server, &handover_checks));
        let (mut checks, mut readiness) = (every(CHECK_INTERVAL), every(READINESS_INTERVAL));
        let mut sweeps = every(SWEEP_INTERVAL);
        let mut is_ready = false;
        let mut free_memory = FreeMemory::default();
        loop {
            tokio::select! {
                () = &mut signal => return Ok(None),
                successor = &mut successor => return Ok(Some(successor)),
                failure = &mut failure => {
                    error!(%failure, "stopping");
                    return Err(failure.into());
                }
                _ = &mut background => {}
                _ = readiness.tick(), if !is_ready => {
                    is_ready = pipeline.store.readiness().is_ready();
                    if is_ready {
                        info!(pods = pipeline.store.load().len(), "ready");
                        clients.health.report_ready().await;
                    }
                }
                _ = sweeps.tick() => {
                    if pipeline.sweep_caches() {
                        return_free_pages();
                    }
                }
                _ = checks.tick() => {
                    clients.check_sockets();
                    handover_checks.notify_one();
                    free_memory.check();
                    view.cpu_wait.record();
                    store_sockets(store, clients, ports);
                    if let Ok(ebpf) = &view.ebpf {
                        ebpf.check_pins();
                        ebpf.check_skips(&pipeline.kernel.view);
                    }
                    if let Some(name) = corrected_name.get() {
                        return Err(AppError::OtherNodeName(name.clone()));
                    }
                    if clients.kubelet_socket.has_become_read_only() && super::health::is_service_of_systemd() {
                        return Err(AppError::NewKubeletDirectory);
                    }
                }
            }
        }
    }

    /// Leaves the state directory and the sockets to a new server, and stops all threads.
    pub(super) async fn hand_over(mut self, successor: Successor) {
        // This can wait for the disk, and clients are still served meanwhile.
        self.clients.finish_saving().await;
        Blocking::Disk.run(state::stop_writing).await;
        self.stage.set(Stage::Replaced);
        let admin = self.admin.take().inspect(AdminThread::stop_accepting);
        self.clients.stop_accepting(&successor.names);
        successor.release().await;
        tokio::spawn(answer_probes_if_unserved(self.config.admin));
        self.finish(admin).await;
    }

    /// Removes the sockets, unless systemd has them, and stops all threads.
    pub(super) async fn stop(mut self) {
        self.clients.health.report_stopping();
        state::restore_files().await;
        let mut admin = None;
        if self.store.is_some() {
            // The next process may follow at once, so clients should notice as little as in a handover.
            self.clients.announce_end().await;
            self.stage.set(Stage::Replaced);
            admin = self.admin.take().inspect(AdminThread::stop_accepting);
        } else {
            self.clients.health.set_not_serving().await;
        }
        // A server that finds the socket free expects no handover, and would run without pins.
        if let Ok(ebpf) = &self.view.ebpf {
            ebpf.release_pins();
        }
        self.clients.stop_accepting(&[]);
        self.finish(admin).await;
    }

    /// Stops the clients first, so that calls can end while the pods are still there.
    async fn finish(self, admin: Option<AdminThread>) {
        let drained = self.clients.finish(&self.pipeline.hub).await;
        if let Some(admin) = admin {
            admin.finish();
        }
        let has_store_ended = self.pipeline.stop();
        if drained.in_time && !drained.has_panicked && has_store_ended {
            info!("stopped");
        } else {
            warn!(?drained, has_store_ended, "stopped, but some connections or threads did not end in time");
        }
    }
}

/// Restores removed files, and keeps the saved revision current. Never returns.
async fn maintain_state_directory(save_revision: impl Fn() + Clone + Send + 'static) {
    let mut checks = every(3 * CHECK_INTERVAL);
    loop {
        checks.tick().await;
        let save_revision = save_revision.clone();
        Blocking::Disk.run(move || (state::restore_removed_files(), save_revision())).await;
    }
}

/// Gives systemd the current sockets, and leaves their files for the next process.
fn store_sockets(store: &mut Option<SocketStore>, clients: &ClientServer, ports: &Ports) {
    if let Some(store) = store {
        store.update(&clients.sockets().into_iter().chain(ports.sockets()).collect());
        clients.visit_listeners(Listener::keep_files);
    }
}
