//! The part of the running server in a handover.

use std::fs::DirBuilder;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pods_api_core::service::{CheckState, ReportStatus as _};
use pods_api_core::state::{SaveTrigger, restore_files};
use pods_api_net::transport::{Listener, ListenerConfig, OtherServer};
use pods_api_process::causes::with_causes;
use tokio::net::UnixListener;
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::{info, warn};

use super::message::{HandoverConnection, HandoverMessage, unexpected};
use crate::app::clients::ClientServer;
use crate::app::sockets::Ports;
use crate::app::status_view::StatusView;
use crate::app::{AppError, CHECK_INTERVAL, every};
use crate::config::Config;

/// How long a new server waits for the pods to be saved.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// After this number of checks without a server, one that has handed over exits.
const CHECKS_WITHOUT_SERVER: u32 = 3;

/// The socket at which a new server asks. Dropping this removes it.
#[derive(Debug)]
pub(in crate::app) struct HandoverSocket {
    /// `None` if this server never hands over.
    path: Option<PathBuf>,
    /// `None` while it cannot be bound, for example on a full disk.
    listener: Option<Listener>,
}

/// The parts of the running server that a handover needs.
pub(in crate::app) struct OfferingServer<'a> {
    pub(in crate::app) config: &'a Config,
    pub(in crate::app) clients: &'a ClientServer,
    pub(in crate::app) ports: &'a Ports,
    pub(in crate::app) view: &'a StatusView,
    pub(in crate::app) saver: Option<SaveTrigger>,
}

/// A new server that has the sockets, and waits until this one stops accepting.
#[derive(Debug)]
pub(in crate::app) struct Successor {
    connection: HandoverConnection,
    /// The names of the UNIX sockets that it uses.
    pub(in crate::app) names: Vec<String>,
}

impl HandoverSocket {
    /// Binds the socket, if this server can hand over. Logs a failure, after which [`Self::successor`] tries
    /// again.
    pub(in crate::app) fn bind(config: &Config) -> Self {
        let Some(path) = super::socket_path(config) else {
            if config.state_directory.is_some() {
                info!(
                    "no new server can take over, because --state-dir is in a directory that clients mount"
                );
            }
            return Self { path: None, listener: None };
        };

        if let Some(directory) = path.parent() {
            // If this fails, so does the next step.
            let _ = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        }
        let listener = match bind(&path) {
            Ok(listener) => Some(listener),
            Err(error) => {
                warn!(error, "a new server cannot take over the sockets of this one");
                None
            }
        };
        Self { path: Some(path), listener }
    }

    /// Answers new servers, one at a time, until one takes the listening sockets. Checks the socket's file
    /// whenever `checks` is notified: a timer of its own would wake the thread once more.
    pub(in crate::app) async fn successor(
        mut self,
        server: OfferingServer<'_>,
        checks: &Notify,
    ) -> Successor {
        let Some(path) = &self.path else { return std::future::pending().await };
        loop {
            let Some(connection) = accept(path, &mut self.listener, checks).await else { continue };
            match server.answer(connection).await {
                Ok(Some(successor)) => return successor,
                Ok(None) => {}
                Err(error) => {
                    warn!(%error, "a new server has not taken over; this one goes on");
                    server.clients.cancel_announcement();
                }
            }
        }
    }
}

impl OfferingServer<'_> {
    /// Answers one connection of a new server. Returns that server if it takes the sockets.
    async fn answer(&self, mut connection: HandoverConnection) -> io::Result<Option<Successor>> {
        // A server that only checks whether the socket is in use sends nothing.
        let Ok((request, _)) = connection.receive().await else { return Ok(None) };

        let refusal = match &request {
            HandoverMessage::Hello { socket } => self.refusal(socket, &[]),
            HandoverMessage::Ask { socket, failing } => self.refusal(socket, failing),
            other => return Err(unexpected(other)),
        };
        if let Some(reason) = refusal {
            connection.send(&HandoverMessage::Refused { reason }, &[]).await?;
            return Ok(None);
        }

        // Without its files, the new server would create another certificate authority.
        let _ = timeout(SAVE_TIMEOUT, restore_files()).await;
        if matches!(request, HandoverMessage::Hello { .. }) {
            self.welcome(connection).await?;
            return Ok(None);
        }
        let successor = self.offer(connection).await?;
        Ok(Some(successor))
    }

    /// Answers `Hello`: saves the pods, so that the new server can start with them.
    async fn welcome(&self, mut connection: HandoverConnection) -> io::Result<()> {
        info!("a new server is starting");
        if let Some(saver) = &self.saver {
            // Older pods are better than none.
            let _ = timeout(SAVE_TIMEOUT, saver.save()).await;
        }
        connection.send(&HandoverMessage::Welcome, &[]).await
    }

    /// Answers `Ask`: sends all listening sockets, and waits until the new server takes them.
    async fn offer(&self, mut connection: HandoverConnection) -> io::Result<Successor> {
        self.clients.announce_end().await;

        let sockets: Vec<_> = self.clients.sockets().into_iter().chain(self.ports.sockets()).collect();
        let names = sockets.iter().map(|(name, _)| name.clone()).collect();
        let descriptors: Vec<_> = sockets.iter().map(|(_, socket)| socket.as_fd()).collect();
        let revision = self.clients.service.store.load().revision().0;
        connection.send(&HandoverMessage::Offer { names, revision }, &descriptors).await?;

        let (answer, _) = connection.receive().await?;
        match answer {
            HandoverMessage::Take { names } => Ok(Successor { connection, names }),
            other => Err(unexpected(&other)),
        }
    }

    /// Why a server for `socket`, in which these sources fail, must not take over. `None` if it may.
    fn refusal(&self, socket: &Path, failing: &[String]) -> Option<String> {
        if socket != self.config.socket {
            return Some(format!(
                "the server of this state directory serves {}",
                self.config.socket.display()
            ));
        }
        // systemd would start it again, and the two would take turns.
        if crate::app::health::is_service_of_systemd() {
            return Some("it is a service of systemd".to_owned());
        }
        // The new server is also ready with saved pods, for example if its credentials are wrong.
        let working = super::sources(self.view.status(), |state| state == CheckState::Ok);
        let lost: Vec<_> = working.into_iter().filter(|source| failing.contains(source)).collect();
        if !lost.is_empty() {
            return Some(format!("{} works in the running server, but not in this one", lost.join(", ")));
        }
        None
    }
}

fn bind(path: &Path) -> Result<Listener, String> {
    Listener::bind(ListenerConfig::new(path)).map_err(|error| with_causes(&error))
}

/// Waits for a connection. Returns `None` if accepting fails, or if a check finds that the socket's file is
/// missing. In both cases, it first binds the socket again if that is necessary.
async fn accept(path: &Path, listener: &mut Option<Listener>, checks: &Notify) -> Option<HandoverConnection> {
    tokio::select! {
        accepted = next_connection(listener.as_ref()) => match accepted {
            Ok(connection) => return Some(connection),
            // Pause until the next check, so that a lasting error causes no busy loop.
            Err(_) => checks.notified().await,
        },
        () = until_missing(listener.as_ref(), checks) => {}
    }

    if !is_in_place(listener.as_ref()) && path.parent().is_some_and(Path::is_dir) {
        // Dropping the old listener releases the lock that the new one needs.
        *listener = None;
        *listener = bind(path).ok();
    }
    None
}

/// Accepts one connection. Fails at once without a listener.
async fn next_connection(listener: Option<&Listener>) -> io::Result<HandoverConnection> {
    let socket = listener.ok_or(io::ErrorKind::NotFound)?.socket().try_clone()?;
    let (stream, _) = UnixListener::from_std(socket.into())?.accept().await?;
    HandoverConnection::new(stream)
}

/// Returns after the first check at which the socket is not at its path.
async fn until_missing(listener: Option<&Listener>, checks: &Notify) {
    loop {
        checks.notified().await;
        if !is_in_place(listener) {
            return;
        }
    }
}

/// Whether there is a listener, and its file is not known to be gone.
fn is_in_place(listener: Option<&Listener>) -> bool {
    listener.is_some_and(|listener| listener.is_in_place().unwrap_or(true))
}

impl Successor {
    /// Lets the new server accept connections.
    pub(in crate::app) async fn release(mut self) {
        match self.connection.send(&HandoverMessage::Released, &[]).await {
            Ok(()) => info!("handed the sockets over to a new server"),
            Err(error) => warn!(%error, "the new server has ended during the handover"),
        }
    }
}

/// Returns an error once no server is left. Until then, a server that has handed over must not exit, because
/// the kubelet would start it again. Afterwards, that is what the node needs.
pub(in crate::app) async fn idle(config: &Config) -> AppError {
    info!("idle until a stop signal");
    let mut checks = every(CHECK_INTERVAL);
    let mut missed = 0;
    while missed < CHECKS_WITHOUT_SERVER {
        checks.tick().await;
        let is_served = matches!(OtherServer::find(&config.socket), Ok(OtherServer::Running(_)));
        missed = if is_served { 0 } else { missed + 1 };
    }
    AppError::SuccessorEnded
}
