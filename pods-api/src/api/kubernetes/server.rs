//! The thread that serves the Kubernetes API, at a UNIX socket and at TCP addresses.

use std::convert::Infallible;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::answer::KubernetesApi;
use super::connection;
use super::counters::KubernetesRequestCounters;
use super::network::{AddressStatus, NetworkAddress};
use super::publications::WatchNotifier;
use super::timeline::PodTimeline;
use crate::net::transport::{BindError, Listener, Rebound};
use crate::service::Service;

/// The pause after a failed accept, for example because there are too many open files.
pub(super) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long responses can take after a stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The UNIX socket to accept connections from. `None` once the server stops.
pub(super) type Sockets = watch::Receiver<Option<Arc<OwnedFd>>>;

/// Serves the Kubernetes API. Dropping it stops the server.
#[derive(Debug)]
pub struct KubernetesServer {
    path: PathBuf,
    /// Only the thread that calls [`KubernetesServer::check_socket`] locks it.
    listener: Mutex<Listener>,
    socket: watch::Sender<Option<Arc<OwnedFd>>>,
    addresses: Vec<Arc<AddressStatus>>,
    thread: Option<JoinHandle<()>>,
    requests: Arc<KubernetesRequestCounters>,
}

impl KubernetesServer {
    /// Starts the thread.
    ///
    /// # Errors
    /// The system refuses another thread.
    pub fn spawn(
        listener: Listener,
        addresses: Vec<NetworkAddress>,
        service: Arc<Service>,
        timeline: PodTimeline,
    ) -> io::Result<Self> {
        let (socket, sockets) = watch::channel(Some(listener.socket()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let requests = Arc::<KubernetesRequestCounters>::default();
        let notifier = WatchNotifier::new();
        let api = Arc::new(KubernetesApi { service, timeline, notifier, requests: requests.clone() });
        let statuses = addresses.iter().map(|address| address.status().clone()).collect();
        let thread = std::thread::Builder::new().name("http".into()).spawn(move || {
            runtime.block_on(run(&api, addresses, sockets));
            // Do not wait for blocking calls, such as a DNS lookup that hangs.
            runtime.shutdown_background();
        })?;
        Ok(Self {
            path: listener.path().to_owned(),
            listener: Mutex::new(listener),
            socket,
            addresses: statuses,
            thread: Some(thread),
            requests,
        })
    }

    /// The counters of answered requests.
    #[must_use]
    pub fn requests(&self) -> &KubernetesRequestCounters {
        &self.requests
    }

    /// The path of the socket.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The TCP addresses.
    #[must_use]
    pub fn addresses(&self) -> &[Arc<AddressStatus>] {
        &self.addresses
    }

    /// Binds the socket again if it was deleted. Can wait for the file system.
    ///
    /// # Errors
    /// The socket is gone and cannot be bound again. The next call retries.
    pub fn check_socket(&self) -> Result<Option<Rebound>, BindError> {
        let mut listener = self.listener.lock().unwrap_or_else(PoisonError::into_inner);
        let rebound = listener.check()?;
        if rebound.is_some() {
            self.socket.send_replace(Some(listener.socket()));
        }
        Ok(rebound)
    }

    /// Whether the thread runs. It does until this server is dropped, unless it has panicked.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }
}

/// Stops accepting connections, ends all watches, and waits for other responses, but not longer than [`DRAIN_TIMEOUT`].
impl Drop for KubernetesServer {
    fn drop(&mut self) {
        self.socket.send_replace(None);
        if let Some(thread) = self.thread.take() {
            // The panic hook has logged a panic.
            let _ = thread.join();
        }
    }
}

/// Accepts connections until the server stops.
async fn run(api: &Arc<KubernetesApi>, addresses: Vec<NetworkAddress>, mut sockets: Sockets) {
    let relay = api.clone();
    tokio::spawn(async move { relay.notifier.relay(&relay.timeline).await });
    let mut connections = JoinSet::new();
    for address in addresses {
        connections.spawn(address.serve(api.clone(), sockets.clone()));
    }
    loop {
        let Some(socket) = sockets.borrow_and_update().clone() else { break };
        let stopped = sockets.clone();
        tokio::select! {
            _ = sockets.changed() => {}
            Err(error) = accept(&socket, api, &stopped, &mut connections) => {
                tracing::debug!(%error, "cannot accept a connection of the Kubernetes API");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
    api.notifier.close();
    let _ =
        tokio::time::timeout(DRAIN_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
}

/// Serves the connections of a socket, each in a task. Returns only if the socket fails.
async fn accept(
    socket: &OwnedFd,
    api: &Arc<KubernetesApi>,
    sockets: &Sockets,
    connections: &mut JoinSet<()>,
) -> io::Result<Infallible> {
    let listener = UnixListener::from_std(socket.try_clone()?.into())?;
    loop {
        let (socket, _) = listener.accept().await?;
        let caller = Arc::new(api.service.caller_of(socket.as_fd()));
        connections.spawn(connection::serve(api.clone(), socket, caller, stopped(sockets.clone())));
        while connections.try_join_next().is_some() {}
        // Let the new task answer a request that has already arrived, before the next connection is accepted.
        tokio::task::yield_now().await;
    }
}

/// Completes when the server stops.
pub(super) async fn stopped(mut sockets: Sockets) {
    // An error means that the server was dropped.
    let _ = sockets.wait_for(Option::is_none).await;
}
