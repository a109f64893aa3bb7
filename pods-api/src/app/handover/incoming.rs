//! The part of the new server in a handover.

use std::io;
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::time::sleep;
use tracing::info;

use super::message::{HandoverConnection, HandoverMessage, unexpected};
use crate::app::pipeline::Pipeline;
use crate::app::privileges::may_set_group;
use crate::app::sockets::{Listeners, NamedSockets, Ports};
use crate::app::stage::{SharedStage, Stage};
use crate::app::status_view::StatusView;
use crate::app::{AppError, CHECK_INTERVAL};
use crate::config::{Config, ConfigError};
use crate::net::transport::{BindError, Listener, OtherServer};
use crate::pod::Revision;
use crate::service::ReportStatus as _;
use crate::state::RevisionMark;

/// How often the new server looks whether it is ready, and whether the running server has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Binds the UNIX sockets, except for those in `stored`. Returns `None` if a server has them that this one can replace.
pub(in crate::app) async fn bind_or_greet(
    config: &Config,
    stored: &mut NamedSockets,
) -> Result<Option<Listeners>, AppError> {
    let in_use = match Listeners::open(config, stored) {
        Ok(listeners) => return Ok(Some(listeners)),
        Err(error) if matches!(&error, BindError::Served { path, .. } if *path == config.socket) => error,
        Err(error) => return Err(error.into()),
    };
    if super::socket_path(config).is_none() || crate::app::health::is_service_of_systemd() {
        return Err(in_use.into());
    }
    // After the handover, it would be too late to fail.
    if let Some(group) = &config.socket_group
        && !may_set_group(group.resolve()?)
    {
        return Err(AppError::Config(ConfigError::GroupCapability));
    }
    if let Ok(mut connection) = connect(config).await {
        let hello = HandoverMessage::Hello { socket: config.socket.clone() };
        // If the running server hangs, this one starts nevertheless, and serves when the other has been killed.
        if connection.send(&hello, &[]).await.is_ok()
            && let Ok((HandoverMessage::Refused { reason }, _)) = connection.receive().await
        {
            info!(reason, "the running server does not hand over");
            return Err(in_use.into());
        }
    } else {
        // Release 0.1.0 has no socket for a handover, but it has the lock, and has used this state directory.
        let is_state_used = config.state_directory.as_deref().is_some_and(RevisionMark::exists);
        if !is_state_used || !Listener::is_locked(&config.socket) {
            return Err(in_use.into());
        }
    }
    info!(socket = %config.socket.display(), "another server is running; this one takes over when it is ready");
    Ok(None)
}

async fn connect(config: &Config) -> io::Result<HandoverConnection> {
    HandoverConnection::new(
        UnixStream::connect(super::socket_path(config).ok_or(io::ErrorKind::NotFound)?).await?,
    )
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
                let reason =
                    format!("waiting for {}", self.pipeline.store.readiness().waiting_for().join(", "));
                log_if_new(&mut last_reason, reason);
            } else if let Ok(connection) = connect(self.config).await {
                self.stage.set(Stage::Starting);
                match self.ask(connection).await {
                    Ok(mut sockets) => return Ok(Listeners::open(self.config, &mut sockets)?),
                    Err(AttemptError::Fatal(error)) => return Err(error),
                    Err(AttemptError::NotNow(reason)) => log_if_new(&mut last_reason, reason),
                }
                sleep(CHECK_INTERVAL).await;
            } else if self.stage.set(Stage::Waiting) {
                info!(
                    "the running server cannot hand over its sockets; this one serves as soon as that one stops"
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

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
        let (socket, failing) = (self.config.socket.clone(), super::sources(self.view.status(), false));
        connection.send(&HandoverMessage::Ask { socket, failing }, &[]).await?;
        let (mut sockets, revision): (NamedSockets, _) = match connection.receive().await? {
            (HandoverMessage::Offer { names, revision }, sockets) if names.len() == sockets.len() => {
                (names.into_iter().zip(sockets).collect(), Revision(revision))
            }
            (HandoverMessage::Refused { reason }, _) => return Err(AttemptError::NotNow(reason)),
            (other, _) => return Err(unexpected(&other).into()),
        };
        self.ports.bind_kubernetes(&self.ports.adopt(&mut sockets)).map_err(AttemptError::NotNow)?;
        self.ports.bind_admin().map_err(AttemptError::Fatal)?;
        self.pipeline.continue_revisions(Some(revision)).map_err(AttemptError::Fatal)?;
        let names = Listeners::names(self.config);
        connection.send(&HandoverMessage::Take { names }, &[]).await?;
        // No timeout: the running server may stop accepting at any time from now on.
        match connection.receive_patiently().await?.0 {
            HandoverMessage::Released => {
                info!("took over the sockets of the running server");
                Ok(sockets)
            }
            other => Err(unexpected(&other).into()),
        }
    }
}

fn log_if_new(last: &mut String, reason: String) {
    if *last != reason {
        info!(reason, "not taking over yet");
        *last = reason;
    }
}
