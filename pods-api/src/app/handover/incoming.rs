//! The part of the new server in a handover.

use std::io;
use std::time::Duration;

use pods_api_core::pod::Revision;
use pods_api_core::service::{CheckState, ReportStatus as _};
use pods_api_core::state::RevisionMark;
use pods_api_net::transport::{BindError, Listener, OtherServer};
use tokio::net::UnixStream;
use tokio::time::sleep;
use tracing::info;

use super::message::{HandoverConnection, HandoverMessage, unexpected};
use crate::app::health::is_service_of_systemd;
use crate::app::pipeline::Pipeline;
use crate::app::privileges::may_set_group;
use crate::app::sockets::{Listeners, NamedSockets, Ports};
use crate::app::stage::{SharedStage, Stage};
use crate::app::status_view::StatusView;
use crate::app::{AppError, CHECK_INTERVAL};
use crate::config::{Config, ConfigError};

/// How often the new server looks whether it is ready, and whether the running server has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Binds the UNIX sockets, except for those in `stored`. Returns `None` if a server has them that this one
/// can replace.
pub(in crate::app) async fn bind_or_greet(
    config: &Config,
    stored: &mut NamedSockets,
) -> Result<Option<Listeners>, AppError> {
    let error = match Listeners::open(config, stored) {
        Ok(listeners) => return Ok(Some(listeners)),
        Err(error) => error,
    };
    let is_main_socket_served = matches!(&error, BindError::Served { path, .. } if *path == config.socket);
    let may_take_over =
        is_main_socket_served && super::socket_path(config).is_some() && !is_service_of_systemd();
    if !may_take_over {
        return Err(error.into());
    }

    // After the handover, it would be too late to fail.
    if let Some(group) = &config.socket_group
        && !may_set_group(group.resolve()?)
    {
        return Err(AppError::Config(ConfigError::GroupCapability));
    }

    let is_replaceable = match connect(config).await {
        Ok(connection) => greet(config, connection).await,
        Err(_) => is_served_with_same_state(config),
    };
    if !is_replaceable {
        return Err(error.into());
    }
    info!(socket = %config.socket.display(), "another server is running; this one takes over when it is ready");
    Ok(None)
}

/// Sends `Hello`. Returns `false` only if the running server refuses. If that one hangs, this one starts
/// nevertheless, and serves when the other has been killed.
async fn greet(config: &Config, mut connection: HandoverConnection) -> bool {
    let hello = HandoverMessage::Hello { socket: config.socket.clone() };
    if connection.send(&hello, &[]).await.is_err() {
        return true;
    }
    match connection.receive().await {
        Ok((HandoverMessage::Refused { reason }, _)) => {
            info!(reason, "the running server does not hand over");
            false
        }
        _ => true,
    }
}

/// Whether a pods-api has the socket, and one has used this state directory. On a full disk, that server has
/// no socket for a handover. If this one refused to start then, a rollout with a surge would stall.
fn is_served_with_same_state(config: &Config) -> bool {
    let is_state_used = config.state_directory.as_deref().is_some_and(RevisionMark::exists);
    is_state_used && Listener::is_locked(&config.socket)
}

async fn connect(config: &Config) -> io::Result<HandoverConnection> {
    let path = super::socket_path(config).ok_or(io::ErrorKind::NotFound)?;
    HandoverConnection::new(UnixStream::connect(path).await?)
}

/// A server that runs beside another one, and has no sockets yet.
pub(in crate::app) struct NewServer<'a> {
    pub(in crate::app) config: &'a Config,
    pub(in crate::app) pipeline: &'a mut Pipeline,
    pub(in crate::app) ports: &'a Ports,
    pub(in crate::app) view: &'a StatusView,
    pub(in crate::app) stage: &'a SharedStage,
}

/// Why an attempt to take over has failed.
enum AttemptError {
    /// Another attempt can succeed.
    NotNow(String),
    Fatal(AppError),
}

impl From<io::Error> for AttemptError {
    fn from(error: io::Error) -> Self {
        Self::NotNow(error.to_string())
    }
}

impl NewServer<'_> {
    /// Waits until the running server has handed over its sockets, or has ended.
    pub(in crate::app) async fn take_over(mut self) -> Result<Listeners, AppError> {
        let mut last_reason = String::new();
        loop {
            if let Some(listeners) = self.bind_if_free()? {
                info!("the other server has ended");
                return Ok(listeners);
            }

            if !self.pipeline.store.readiness().is_ready() {
                let sources = self.pipeline.store.readiness().waiting_for().join(", ");
                log_if_new(&mut last_reason, format!("waiting for {sources}"));
            } else if let Some(listeners) = self.try_handover(&mut last_reason).await? {
                return Ok(listeners);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the running server for its sockets once. Returns `None` if it has no socket for a handover, or,
    /// after a pause, if it does not hand over now. `last_reason` keeps the log from repeating a reason.
    async fn try_handover(&mut self, last_reason: &mut String) -> Result<Option<Listeners>, AppError> {
        let Ok(connection) = connect(self.config).await else {
            let has_stage_changed = self.stage.set(Stage::Waiting);
            if has_stage_changed {
                info!(
                    "the running server cannot hand over its sockets; this one serves as soon as that one stops"
                );
            }
            return Ok(None);
        };

        self.stage.set(Stage::Starting);
        match self.ask(connection).await {
            Ok(mut sockets) => Ok(Some(Listeners::open(self.config, &mut sockets)?)),
            Err(AttemptError::Fatal(error)) => Err(error),
            Err(AttemptError::NotNow(reason)) => {
                log_if_new(last_reason, reason);
                sleep(CHECK_INTERVAL).await;
                Ok(None)
            }
        }
    }

    /// Binds the sockets if the other server has ended. Returns `None` while that one has any of them.
    fn bind_if_free(&mut self) -> Result<Option<Listeners>, AppError> {
        if matches!(OtherServer::find(&self.config.socket)?, OtherServer::Running(_)) {
            return Ok(None);
        }
        match Listeners::open(self.config, &mut NamedSockets::new()) {
            Ok(listeners) => {
                self.pipeline.continue_revisions(None)?;
                self.ports.bind_admin()?;
                Ok(Some(listeners))
            }
            // The other server has not removed all of its sockets yet.
            Err(BindError::Served { .. } | BindError::Locked { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the UNIX sockets of the running server, once that has stopped accepting.
    async fn ask(&mut self, mut connection: HandoverConnection) -> Result<NamedSockets, AttemptError> {
        let socket = self.config.socket.clone();
        let failing = super::sources(self.view.status(), |state| state != CheckState::Ok);
        connection.send(&HandoverMessage::Ask { socket, failing }, &[]).await?;
        let (mut sockets, revision) = receive_offer(&connection).await?;

        // Check that this server can serve, while the running one can still go on.
        let unused_ports = self.ports.adopt(&mut sockets);
        self.ports.bind_kubernetes(&unused_ports).map_err(AttemptError::NotNow)?;
        self.ports.bind_admin().map_err(AttemptError::Fatal)?;
        self.pipeline.continue_revisions(Some(revision)).map_err(AttemptError::Fatal)?;

        let names = Listeners::names(self.config);
        connection.send(&HandoverMessage::Take { names }, &[]).await?;
        // No timeout: the running server may stop accepting at any time from now on.
        let (answer, _) = connection.receive_patiently().await?;
        if answer != HandoverMessage::Released {
            return Err(unexpected(&answer).into());
        }
        info!("took over the sockets of the running server");
        Ok(sockets)
    }
}

/// Receives the answer to `Ask`. Returns the sockets and the newest revision of the running server.
async fn receive_offer(connection: &HandoverConnection) -> Result<(NamedSockets, Revision), AttemptError> {
    let (answer, sockets) = connection.receive().await?;
    match answer {
        HandoverMessage::Offer { names, revision } if names.len() == sockets.len() => {
            Ok((names.into_iter().zip(sockets).collect(), Revision(revision)))
        }
        HandoverMessage::Refused { reason } => Err(AttemptError::NotNow(reason)),
        other => Err(unexpected(&other).into()),
    }
}

fn log_if_new(last: &mut String, reason: String) {
    if *last != reason {
        info!(reason, "not taking over yet");
        *last = reason;
    }
}
