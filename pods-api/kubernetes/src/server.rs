//! The thread that serves the Kubernetes API, at a UNIX socket and at TCP addresses.

use std::convert::Infallible;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use pods_api_core::service::Service;
use pods_api_net::transport::{BindError, Listener, Rebound};
use pods_api_process::lock;
use pods_api_process::supervisor::{isolated, spawn_thread, supervised};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::answer::KubernetesApi;
use super::client_stream::UnixClient;
use super::connection;
use super::counters::KubernetesRequestCounters;
use super::network::{AddressStatus, NetworkAddress};
use super::timeline::PodTimeline;

/// The pause after a failed accept, for example because there are too many open files.
pub(super) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long watches outlast the idle connections. A client opens its next watch at once, on an idle
/// connection if it has one. It must have noticed by then that this one is closed.
const WATCH_END_DELAY: Duration = Duration::from_millis(500);

/// How long responses can take after a stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// What the thread does with connections. The owner of the server writes it, and every task of the thread
/// reads it.
pub(super) type Sockets = watch::Receiver<Listening>;

/// Held while a task can accept connections. It never sends: the owner waits until all are dropped.
pub(super) type AcceptGuard = crossbeam::channel::Sender<()>;

/// The UNIX socket, and whether the server ends.
#[derive(Debug, Default)]
pub(super) struct Listening {
    /// `None` before the server accepts connections, at any address, and after it has stopped.
    socket: Option<Arc<OwnedFd>>,
    /// Whether each response closes its connection.
    pub(super) is_ending: bool,
    pub(super) is_stopped: bool,
}

/// Serves the Kubernetes API. Dropping it stops the server.
#[derive(Debug)]
pub struct KubernetesServer {
    path: PathBuf,
    /// Only the control thread locks it.
    listener: Mutex<Option<Listener>>,
    socket: watch::Sender<Listening>,
    /// Disconnected when no task accepts connections.
    accepting: crossbeam::channel::Receiver<()>,
    addresses: Vec<Arc<AddressStatus>>,
    thread: Option<JoinHandle<()>>,
    pub runtime: tokio::runtime::Handle,
    requests: Arc<KubernetesRequestCounters>,
}

impl KubernetesServer {
    /// Starts the thread, which accepts no connections until [`KubernetesServer::set_listener`].
    pub fn spawn_waiting(
        path: PathBuf,
        addresses: Vec<NetworkAddress>,
        service: Arc<Service>,
        timeline: PodTimeline,
    ) -> io::Result<Self> {
        let (socket, sockets) = watch::channel(Listening::default());
        let (guard, accepting) = crossbeam::channel::bounded(0);
        let api = Arc::new(KubernetesApi::new(service, timeline));
        let idle = api.idle.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .on_thread_park(move || idle.increment())
            .build()?;

        let requests = api.requests.clone();
        let statuses = addresses.iter().map(|address| address.status().clone()).collect();

        let handle = runtime.handle().clone();
        let thread = spawn_thread("http", move || {
            pods_api_process::scheduling::ask_for_short_slice();
            runtime.block_on(run(&api, addresses, sockets, guard));
            // Outside a server, blocking calls run on threads of this runtime, and can hang.
            runtime.shutdown_background();
        })?;
        Ok(Self {
            path,
            listener: Mutex::default(),
            socket,
            accepting,
            addresses: statuses,
            thread: Some(thread),
            runtime: handle,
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
        let mut listener = self.listener();
        let Some(listener) = listener.as_mut() else { return Ok(None) };
        let rebound = listener.check()?;
        if rebound.is_some() {
            self.socket.send_modify(|listening| listening.socket = Some(listener.socket()));
        }
        Ok(rebound)
    }

    /// Starts to accept connections, at this socket and at the TCP addresses.
    pub fn set_listener(&self, listener: Listener) {
        self.socket.send_modify(|listening| listening.socket = Some(listener.socket()));
        *self.listener() = Some(listener);
    }

    /// The listener, while the server accepts connections.
    pub fn listener(&self) -> MutexGuard<'_, Option<Listener>> {
        lock(&self.listener)
    }

    /// Sets whether each response closes its connection.
    pub fn set_ending(&self, is_ending: bool) {
        self.socket.send_modify(|listening| listening.is_ending = is_ending);
    }

    /// Drops the listener, ends all watches, and closes each connection after its response. Returns when the
    /// thread accepts no more connections, or at `deadline`.
    pub fn stop_accepting(&self, deadline: Instant) {
        self.socket.send_replace(Listening { socket: None, is_ending: true, is_stopped: true });
        *self.listener() = None;
        let _ = self.accepting.recv_deadline(deadline);
    }

    /// Whether the thread runs. It does until this server is dropped, unless it has panicked.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }
}

/// Stops accepting connections, ends all watches, and waits for other responses, but not longer than
/// [`DRAIN_TIMEOUT`].
impl Drop for KubernetesServer {
    fn drop(&mut self) {
        self.stop_accepting(Instant::now());
        if let Some(thread) = self.thread.take() {
            // The panic hook has logged a panic.
            let _ = thread.join();
        }
    }
}

/// Accepts connections until the server stops. Then ends the watches, and waits for the other responses.
async fn run(
    api: &Arc<KubernetesApi>,
    addresses: Vec<NetworkAddress>,
    mut sockets: Sockets,
    guard: AcceptGuard,
) {
    let relay = api.clone();
    tokio::spawn(supervised("watch notifier", async move { relay.notifier.relay(&relay.timeline).await }));
    let mut connections = JoinSet::new();
    for address in addresses {
        connections.spawn(address.serve(api.clone(), sockets.clone(), guard.clone()));
    }

    while let Some(socket) = current_socket(&mut sockets).await {
        let for_connections = sockets.clone();
        tokio::select! {
            // The socket may have been bound again, or the server has stopped.
            _ = sockets.changed() => {}
            Err(error) = accept(&socket, api, &for_connections, &mut connections) => {
                tracing::debug!(%error, "cannot accept a connection of the Kubernetes API");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
    drop(guard);

    watches_end(sockets).await;
    api.notifier.close();
    let all_closed = async { while connections.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, all_closed).await;
}

/// Waits until the server has a UNIX socket, and returns it. `None` if the server has stopped.
async fn current_socket(sockets: &mut Sockets) -> Option<Arc<OwnedFd>> {
    let listening = sockets.wait_for(|listening| listening.socket.is_some() || listening.is_stopped).await;
    listening.ok()?.socket.clone()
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
        let socket = UnixClient::new(socket);
        connections.spawn(isolated(connection::serve(api.clone(), socket, caller, sockets.clone())));
        while connections.try_join_next().is_some() {}
        // Let the new task answer a request that has already arrived, before the next connection is accepted.
        tokio::task::yield_now().await;
    }
}

/// Completes when the server stops.
pub(super) async fn stopped(mut sockets: Sockets) {
    // An error means that the server was dropped.
    let _ = sockets.wait_for(|listening| listening.is_stopped).await;
}

/// Completes when watches must end: [`WATCH_END_DELAY`] after the server has stopped.
pub(super) async fn watches_end(sockets: Sockets) {
    stopped(sockets).await;
    tokio::time::sleep(WATCH_END_DELAY).await;
}

/// Completes when the server starts to accept connections. Never completes if it stops before.
pub(super) async fn started(mut sockets: Sockets) {
    if sockets.wait_for(|listening| listening.socket.is_some()).await.is_err() {
        std::future::pending::<()>().await;
    }
}
