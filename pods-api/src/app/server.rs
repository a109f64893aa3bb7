//! A server from its first connection to its last. Runs on the control thread.

use std::pin::{Pin, pin};
use std::sync::Arc;

use futures_util::future::{join, join3};
use pods_api_core::pod::idle::SWEEP_INTERVAL;
use pods_api_core::sizing::cache_budget::CacheBudget;
use pods_api_core::state;
use pods_api_net::transport::Listener;
use pods_api_process::blocking::Blocking;
use pods_api_process::supervisor::{self, supervised};
use tokio::sync::Notify;
use tracing::{error, info, warn};

use super::admin::{AdminThread, answer_probes_if_unserved};
use super::clients::ClientServer;
use super::handover::outgoing::{self, HandoverSocket, OfferingServer, Successor};
use super::health::is_service_of_systemd;
use super::malloc::{FreeMemory, return_free_pages};
use super::node_name::CorrectedName;
use super::objects::ObjectTasks;
use super::pipeline::Pipeline;
use super::server_policy::ServerPolicy;
use super::socket_store::SocketStore;
use super::sockets::{Listeners, Ports};
use super::stage::{SharedStage, Stage};
use super::status_view::StatusView;
use super::{AppError, CHECK_INTERVAL, READINESS_INTERVAL, clock, every};
use crate::config::Config;

/// All running parts.
pub(super) struct Server<'a> {
    pub(super) config: &'a Config,
    pub(super) policy: ServerPolicy<'a>,
    pub(super) clients: ClientServer,
    pub(super) objects: ObjectTasks,
    pub(super) pipeline: Pipeline,
    pub(super) ports: Ports,
    pub(super) view: Arc<StatusView>,
    pub(super) stage: Arc<SharedStage>,
    /// `None` without systemd.
    pub(super) store: Option<SocketStore>,
    /// `None` without an admin listener.
    pub(super) admin: Option<AdminThread>,
}

/// Why the server stops serving.
pub(super) enum Ending {
    /// SIGTERM or SIGINT has arrived.
    Signal,
    /// A new server takes the sockets.
    Handover(Successor),
    /// A task has ended, or systemd must start the server again.
    Failure(AppError),
}

impl Server<'_> {
    /// Starts to accept connections, and to save. Returns the socket at which the next server can ask.
    pub(super) async fn accept(&mut self, listeners: Listeners) -> HandoverSocket {
        let save_revision = self.pipeline.revision_saver();
        save_revision();
        // The entries may have changed while this server waited for its turn.
        self.policy.update(&self.clients).await;

        // Clients that have waited for this server must not find it unhealthy.
        if self.pipeline.store.readiness().is_ready() {
            self.clients.health.set_serving().await;
        }
        self.view.limit_caches();
        self.objects.start(&self.pipeline);
        self.clients.accept(listeners);
        self.stage.set(Stage::Serving);
        store_sockets(&mut self.store, &self.clients, &self.ports);

        // The state directory belongs to this server from here on.
        if let Some(directory) = &self.config.state_directory {
            state::remove_unfinished_files(directory);
            // 0.13.0 has saved the accounts of deleted pods there.
            let _ = std::fs::remove_file(directory.join("deleted-pods"));
        }
        self.pipeline.sources.start_saving();
        let handover = HandoverSocket::bind(self.config);
        self.policy.save();

        // The admin listener comes last, because a request for /readyz may be waiting already.
        self.clients.until_addresses_started().await;
        if let Some(admin) = &self.admin {
            admin.accept();
        }
        handover
    }

    /// Reports when the server is ready, answers new servers, and does the periodic work, until there is a
    /// reason to stop serving.
    pub(super) async fn supervise(
        &mut self,
        mut signal: Pin<&mut impl Future<Output = ()>>,
        handover: HandoverSocket,
        corrected_name: &CorrectedName,
    ) -> Ending {
        let Self { config, policy, clients, pipeline, ports, view, store, .. } = self;
        let server = OfferingServer { config, clients, ports, view, saver: pipeline.sources.save_trigger() };
        // These never return. The loop only drives them.
        let mut background = pin!(join3(
            supervised("entries", policy.follow(clients)),
            supervised("state directory", maintain_state_directory(pipeline.revision_saver())),
            supervised("saved clock", clock::keep_saved(config.state_directory.as_deref())),
        ));
        let mut failure = pin!(supervisor::failure());
        let handover_checks = Notify::new();
        let mut successor = pin!(handover.successor(server, &handover_checks));

        let mut checks = every(CHECK_INTERVAL);
        let mut readiness = every(READINESS_INTERVAL);
        let mut sweeps = every(SWEEP_INTERVAL);
        let mut is_ready = false;
        let mut free_memory = FreeMemory::default();
        loop {
            tokio::select! {
                () = &mut signal => return Ending::Signal,
                successor = &mut successor => return Ending::Handover(successor),
                failure = &mut failure => {
                    error!(%failure, "stopping");
                    return Ending::Failure(failure.into());
                }
                _ = &mut background => {}
                _ = readiness.tick(), if !is_ready => {
                    is_ready = pipeline.store.readiness().is_ready();
                    if is_ready {
                        view.limit_caches();
                        info!(pods = pipeline.store.load().len(), "ready");
                        clients.health.report_ready().await;
                    }
                }
                _ = sweeps.tick() => {
                    view.limit_caches();
                    let has_freed_memory = pipeline.sweep_caches();
                    if has_freed_memory {
                        return_free_pages();
                    }
                }
                _ = checks.tick() => {
                    clients.check_sockets();
                    handover_checks.notify_one();
                    shrink_caches(view, pipeline);
                    free_memory.check();
                    view.cpu_wait.record();
                    store_sockets(store, clients, ports);
                    if let Ok(ebpf) = &view.ebpf {
                        ebpf.check_pins();
                        ebpf.check_skips(&pipeline.kernel.view);
                    }
                    if let Some(reason) = reason_to_restart(clients, corrected_name) {
                        return Ending::Failure(reason);
                    }
                }
            }
        }
    }

    /// Stops all threads, and returns the outcome of the process. After a handover, it then idles, and
    /// returns only at `signal` or when no server is left.
    pub(super) async fn end(self, ending: Ending, signal: impl Future<Output = ()>) -> Result<(), AppError> {
        match ending {
            Ending::Signal => {
                self.stop().await;
                Ok(())
            }
            Ending::Failure(error) => {
                self.stop().await;
                Err(error)
            }
            Ending::Handover(successor) => {
                let config = self.config;
                self.hand_over(successor).await;
                tokio::select! {
                    error = outgoing::idle(config) => Err(error),
                    () = signal => Ok(()),
                }
            }
        }
    }

    /// Leaves the state directory and the sockets to a new server, and stops all threads.
    async fn hand_over(mut self, successor: Successor) {
        // This can wait for the disk, and clients are still served meanwhile.
        join(self.clients.finish_saving(), self.objects.finish_saving()).await;
        Blocking::Disk.run(state::stop_writing).await;

        self.stage.set(Stage::Replaced);
        let admin = self.leave_admin_port();
        self.clients.stop_accepting(&successor.names);
        successor.release().await;

        tokio::spawn(answer_probes_if_unserved(self.config.admin));
        self.finish(admin).await;
    }

    /// Removes the sockets, unless systemd has them, and stops all threads.
    async fn stop(mut self) {
        self.clients.health.report_stopping();
        state::restore_files().await;

        let does_systemd_keep_sockets = self.store.is_some();
        let admin = if does_systemd_keep_sockets {
            // The next process may follow at once, so clients should notice as little as in a handover.
            self.clients.announce_end().await;
            self.stage.set(Stage::Replaced);
            self.leave_admin_port()
        } else {
            // The admin listener goes on answering until the process ends.
            self.clients.health.set_not_serving().await;
            None
        };

        // Release the pins before the socket. A server that finds the socket free expects no handover, and
        // would run without pins.
        if let Ok(ebpf) = &self.view.ebpf {
            ebpf.release_pins();
        }
        self.clients.stop_accepting(&[]);
        self.finish(admin).await;
    }

    /// Leaves new connections of the admin listener to the next server. Returns its thread, which still
    /// answers the open ones.
    fn leave_admin_port(&mut self) -> Option<AdminThread> {
        let admin = self.admin.take()?;
        admin.stop_accepting();
        Some(admin)
    }

    /// Stops the clients first, so that calls can end while the pods are still there.
    async fn finish(mut self, admin: Option<AdminThread>) {
        let (drained, ()) = join(self.clients.finish(&self.pipeline.hub), self.objects.finish_saving()).await;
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

/// Evicts caches if the pods or the clients need their memory now. Without caches, an idle server measures
/// nothing.
fn shrink_caches(view: &StatusView, pipeline: &Pipeline) {
    let budget = CacheBudget::of_process();
    if budget.used_bytes() == 0 {
        return;
    }
    view.limit_caches();
    if budget.is_exceeded() {
        pipeline.sweep_caches();
        return_free_pages();
    }
}

/// Returns the error with which the server should end, if a new start by systemd would solve a problem.
fn reason_to_restart(clients: &ClientServer, corrected_name: &CorrectedName) -> Option<AppError> {
    if let Some(name) = corrected_name.get() {
        return Some(AppError::OtherNodeName(name.clone()));
    }
    if clients.kubelet_socket.has_become_read_only() && is_service_of_systemd() {
        return Some(AppError::NewKubeletDirectory);
    }
    None
}

/// Restores removed files, repeats failed writes, and keeps the saved revision current. Never returns.
async fn maintain_state_directory(save_revision: impl Fn() + Clone + Send + 'static) {
    let mut checks = every(3 * CHECK_INTERVAL);
    loop {
        checks.tick().await;
        let save_revision = save_revision.clone();
        let maintain = move || {
            state::restore_removed_files();
            state::retry_failed_writes();
            save_revision();
        };
        Blocking::Disk.run(maintain).await;
    }
}

/// Gives systemd the current sockets, and leaves their files for the next process.
fn store_sockets(store: &mut Option<SocketStore>, clients: &ClientServer, ports: &Ports) {
    if let Some(store) = store {
        store.update(&clients.sockets().into_iter().chain(ports.sockets()).collect());
        clients.visit_listeners(Listener::keep_files);
    }
}
