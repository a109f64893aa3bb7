//! `pods-api standby`: serves moved agents by pass-through whenever the server does not listen.
//!
//! The kernel decides who gets a connection (see `net/tcp_port`), so no check delays a takeover. With its first
//! connection, the standby reads the CA, the access rules and the views from the state directory. It drops them when the
//! server is back. One thread serves, and the standby writes no file. At rest, it only checks its [`contact`] with the API
//! server.

mod contact;
mod listeners;
mod status;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;

use self::contact::Contact;
use self::listeners::StandbyListeners;
use self::status::{StandbyState, StandbyStatus};
use super::api_server::ApiServerAccess;
use super::malloc::return_free_pages;
use super::node::LocalNode;
use super::privileges::{self, PrivilegedWork};
use super::stage::{SharedStage, Stage};
use super::telemetry::LogOutput;
use super::{AppError, CHECK_INTERVAL, admin, descriptors, saved_rules};
use crate::access::Policy;
use crate::api::kubernetes::CertificateAuthority;
use crate::api::kubernetes::network::StandbyConnections;
use crate::config::{Config, KubernetesTls};
use crate::proxy::AgentProxy;
use crate::service::ReportStatus;
use crate::state::{self, AUTHORITY_DIRECTORY};
use crate::util::blocking::Blocking;
use crate::util::causes::with_causes;
use crate::util::lifecycle::StopSignals;
use crate::util::supervisor::{self, supervised};

/// How often the standby looks for the server while that serves.
const REST_INTERVAL: Duration = Duration::from_secs(15);

/// How long watches stay after the server is back. If it crashes again by then, they resume here without a new list.
const RETURN_DELAY: Duration = Duration::from_secs(10);

/// New connections wait while the standby reads its files.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How long responses can take after a stop signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

struct Standby<'a> {
    config: &'a Config,
    tls: &'a KubernetesTls,
    unknown: &'a [String],
    node: LocalNode,
    access: Arc<ApiServerAccess>,
    /// The connections since the server went down, and the files with which they are served.
    takeover: Option<(StandbyConnections, ServerFiles)>,
    /// Why the last connection could not be served.
    failure: Option<String>,
}

/// What can change while the standby serves, if a server starts and fails.
struct ServerFiles {
    policy: Policy,
    certificate: Vec<u8>,
}

/// `unknown` are the arguments that it has ignored although they belong to no flag.
pub(super) async fn run(config: &Config, log: &LogOutput, unknown: &[String]) -> Result<(), AppError> {
    let mut signal = pin!(StopSignals::new().map_err(AppError::start("signal handling"))?.received());
    let tls = config.kubernetes_tls.as_ref().ok_or(AppError::StandbyAddress)?;
    state::stop_writing();
    let node = LocalNode::discover(config)?;
    let access = node.access(config)?;
    privileges::drop_all_except(PrivilegedWork { socket_group: false, ebpf: false })?;
    log.start().map_err(AppError::start("the log thread"))?;
    super::start_threads(&[Blocking::Disk, Blocking::Credentials, Blocking::Dns])?;
    if !unknown.is_empty() {
        tracing::warn!(arguments = ?unknown, "ignored unknown arguments; the server does not start with them");
    }
    let (status, port) = (Arc::new(StandbyStatus::default()), config.admin.map(admin::Port::new));
    if let Some(port) = port.clone() {
        port.bind_as_standby()?;
        let status = status.clone();
        // On this thread, so that the liveness probe fails if it hangs.
        tokio::spawn(supervised("admin listener", async move {
            admin::serve(&port, status.clone().registry(), status).await;
        }));
    }
    // During an upgrade, the previous standby has the admin port, so the startup probe asks this thread.
    let stage = Arc::new(SharedStage::default());
    stage.status.get_or_init(|| Arc::downgrade(&(status.clone() as Arc<dyn ReportStatus>)));
    stage.set(Stage::Serving);
    stage.answer_probes().map_err(AppError::start("the probe thread"))?;
    let admin = port.map(|port| tracing::field::display(port.0.address()));
    info!(version = env!("CARGO_PKG_VERSION"), admin, node = %node.name, "serving");

    let mut contact = contact::watch(access.clone().client(), &node.name);
    let mut standby = Standby { config, tls, unknown, node, access, takeover: None, failure: None };
    let mut listeners = StandbyListeners::new(config, tls);
    let (mut next_check, mut accept_error) = (Instant::now(), None);
    crate::util::scheduling::ask_for_short_slice();
    loop {
        tokio::select! {
            _ = &mut signal => break,
            failure = supervisor::failure() => return Err(failure.into()),
            accepted = listeners.accept() => {
                accept_error = accepted.map(|connection| standby.serve(connection)).err();
                next_check = next_check.min(Instant::now() + CHECK_INTERVAL);
                tokio::task::yield_now().await;
            }
            Ok(()) = contact.changed() => next_check = Instant::now(),
            () = sleep_until(next_check) => {
                let Contact { has_reached, mut problem } = contact.borrow().clone();
                let mut state = listeners.check(has_reached).await;
                if let Some(error) = accept_error.take() {
                    state = StandbyState::Unable(format!("cannot accept connections: {error}"));
                }
                let state = match standby.check(state).await {
                    unable @ StandbyState::Unable(_) => unable,
                    state => problem.take_if(|_| !has_reached).map_or(state, StandbyState::Unable),
                };
                next_check = Instant::now() + if state == StandbyState::Waiting { REST_INTERVAL } else { CHECK_INTERVAL };
                status.set(state, problem.into_iter().chain(listeners.stranger()).collect());
                return_free_pages();
            }
        }
    }
    supervisor::expect_ends();
    drop(listeners);
    if let Some((connections, _)) = standby.takeover {
        let _ = timeout(DRAIN_TIMEOUT, connections.finish(Duration::ZERO)).await;
    }
    Ok(())
}

impl Standby<'_> {
    fn serve(&mut self, connection: (TcpStream, SocketAddr)) {
        if self.takeover.is_none() {
            let started = self.take_over();
            (self.failure, self.takeover) = (started.as_ref().err().cloned(), started.ok());
        }
        if let Some((connections, _)) = &mut self.takeover {
            connections.serve(connection);
        }
    }

    fn take_over(&self) -> Result<(StandbyConnections, ServerFiles), String> {
        let files = self.files_reader()()?;
        super::clock::restore(&self.tls.state_directory);
        Ok((self.start_proxy(files.policy.clone()).map_err(|error| with_causes(&error))?, files))
    }

    fn start_proxy(&self, policy: Policy) -> Result<StandbyConnections, AppError> {
        let Self { config, tls, node, access, .. } = self;
        let authority = CertificateAuthority::read(&self.authority())?.for_node(&node.name);
        let cluster = (node.name.clone(), node.facts.subscribe());
        let monitor = access.clone().monitor();
        let proxy = AgentProxy::new(monitor.clone(), cluster, &tls.state_directory, authority.certificate());
        let (proxy, api) = proxy.into_standby(policy, descriptors::make_room(config));
        let authenticator = access.clone().authenticator(&tls.state_directory)?.with_health(monitor);
        Ok(StandbyConnections::start((tls.address.ip(), &authority), authenticator, api, proxy)?)
    }

    /// Ends the takeover if the server is back, or has changed its files. Returns the state to report.
    async fn check(&mut self, of_listeners: StandbyState) -> StandbyState {
        let files = match Blocking::Disk.run_within(READ_TIMEOUT, self.files_reader()).await {
            Some(files) => files,
            // A takeover has read all that it needs.
            None if self.takeover.is_some() => return of_listeners,
            None => Err(format!("reads of {} hang; check its disk", self.tls.state_directory.display())),
        };
        let is_outdated = self.takeover.as_ref().is_some_and(|(_, used)| Ok(used) != files.as_ref());
        let is_server_back =
            matches!(of_listeners, StandbyState::Waiting | StandbyState::BesideEarlierServer);
        if let Some((connections, _)) = self.takeover.take_if(|_| is_outdated || is_server_back) {
            tokio::spawn(connections.finish(if is_outdated { Duration::ZERO } else { RETURN_DELAY }));
        }
        self.failure.take_if(|_| is_server_back);
        files.err().or_else(|| self.failure.clone()).map_or(of_listeners, StandbyState::Unable)
    }

    /// Returns a call that reads the files, and blocks meanwhile.
    fn files_reader(&self) -> impl FnOnce() -> Result<ServerFiles, String> + Send + use<> {
        let (directory, path) = (self.tls.state_directory.clone(), self.authority().join("tls.crt"));
        let (unknown, policy) = (self.unknown.to_vec(), self.config.policy.clone());
        move || {
            // Otherwise, the rules of the last server that ran still apply.
            if !unknown.is_empty() && saved_rules::saved_at(&directory).is_none() {
                return Err(format!(
                    "no server has saved its access rules, and the unknown arguments {unknown:?} can be misspelt rules; correct them"
                ));
            }
            let certificate = std::fs::read(&path).map_err(|error| {
                format!("cannot read {}: {error}; the server creates it at its first start", path.display())
            })?;
            Ok(ServerFiles { policy: saved_rules::load(&directory, &policy)?, certificate })
        }
    }

    fn authority(&self) -> PathBuf {
        self.tls.authority.clone().unwrap_or_else(|| self.tls.state_directory.join(AUTHORITY_DIRECTORY))
    }
}

impl PartialEq for ServerFiles {
    fn eq(&self, other: &Self) -> bool {
        self.certificate == other.certificate
            && saved_rules::subjects(&self.policy) == saved_rules::subjects(&other.policy)
    }
}
