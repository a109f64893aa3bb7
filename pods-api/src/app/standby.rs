//! `pods-api standby`: serves moved agents by pass-through whenever the server does not listen.
//!
//! The kernel decides who gets a connection (see `net/tcp_port`), so no check delays a takeover. With its
//! first connection, the standby reads the CA, the access rules and the views from the state directory. It
//! drops them when the server is back. It follows the entries as the server does. One thread serves, and the
//! standby writes no file. At rest, it only checks its files and its [`contact`] with the API server.

mod contact;
mod listeners;
mod status;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use pods_api_core::access::Policy;
use pods_api_core::apiserver::ApiUser;
use pods_api_core::state::{self, AUTHORITY_DIRECTORY};
use pods_api_kubernetes::CertificateAuthority;
use pods_api_kubernetes::network::StandbyConnections;
use pods_api_process::blocking::Blocking;
use pods_api_process::causes::with_causes;
use pods_api_process::lifecycle::StopSignals;
use pods_api_process::supervisor::{self, supervised};
use pods_api_proxy::AgentProxy;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;

use self::contact::Contact;
use self::listeners::StandbyListeners;
use self::status::{StandbyState, StandbyStatus};
use super::api_server::ApiServerAccess;
use super::entries::EntryReader;
use super::malloc::return_free_pages;
use super::node::LocalNode;
use super::privileges::{self, PrivilegedWork};
use super::stage::{SharedStage, Stage};
use super::telemetry::LogOutput;
use super::{AppError, CHECK_INTERVAL, admin, descriptors, saved_rules};
use crate::config::{Config, KubernetesTls};

/// How often the standby looks for the server while that serves.
const REST_INTERVAL: Duration = Duration::from_secs(15);

/// How long watches stay after the server is back. If it crashes again by then, they resume here without a
/// new list.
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
    /// `None` without `--accounts-dir`.
    entries: Option<EntryReader>,
    takeover: Option<Takeover>,
    /// The earlier takeovers that still have connections.
    ending: JoinSet<()>,
    /// Why the last connection could not be served.
    failure: Option<String>,
}

/// The connections since the server went down, and the files with which they are served.
struct Takeover {
    connections: StandbyConnections,
    files: ServerFiles,
}

/// What can change while the standby serves, if a server starts and fails.
struct ServerFiles {
    policy: Policy,
    certificate: Vec<u8>,
}

/// Starts the standby, and serves until a stop signal. `unknown` are the arguments that it has ignored
/// although they belong to no flag.
pub(super) async fn run(config: &Config, log: &LogOutput, unknown: &[String]) -> Result<(), AppError> {
    let signal = pin!(StopSignals::new().map_err(AppError::start("signal handling"))?.received());
    let tls = config.kubernetes_tls.as_ref().ok_or(AppError::StandbyAddress)?;
    // The state directory belongs to the server.
    state::stop_writing();

    // The credentials can belong to another user, so they are read before the capabilities are dropped.
    let node = LocalNode::discover(config)?;
    let access = node.access(config)?;

    // Threads keep the capabilities with which they start, so no thread starts before this.
    privileges::drop_all_except(PrivilegedWork { socket_group: false, ebpf: false })?;
    log.start().map_err(AppError::start("the log thread"))?;
    super::start_threads(&[Blocking::Disk, Blocking::Credentials, Blocking::Dns, Blocking::Other])?;
    if !unknown.is_empty() {
        tracing::warn!(arguments = ?unknown, "ignored unknown arguments; the server does not start with them");
    }

    let identity = ApiUser::on(&node.name, config.impersonates_node);
    let status = Arc::new(StandbyStatus::new(identity.clone()));
    let admin_port = config.admin.map(admin::Port::new);
    if let Some(port) = &admin_port {
        serve_admin(port.clone(), status.clone())?;
    }
    answer_probes(&status)?;
    let admin = admin_port.map(|port| tracing::field::display(port.0.address()));
    info!(version = env!("CARGO_PKG_VERSION"), admin, node = %node.name, "serving");

    let mut contact = contact::watch(access.clone().client(), identity, &node.name);
    let mut standby = Standby {
        config,
        tls,
        unknown,
        node,
        access,
        entries: EntryReader::new(&config.policy),
        takeover: None,
        ending: JoinSet::new(),
        failure: None,
    };
    let mut listeners = StandbyListeners::new(tls);
    pods_api_process::scheduling::ask_for_short_slice();
    standby.serve_until(signal, &mut listeners, &mut contact, &status).await?;

    supervisor::expect_ends();
    drop(listeners);
    if let Some(takeover) = standby.takeover {
        let _ = timeout(DRAIN_TIMEOUT, takeover.connections.finish(Duration::ZERO)).await;
    }
    Ok(())
}

/// Serves the admin listener on this thread, so that the liveness probe fails if the thread hangs.
fn serve_admin(port: admin::Port, status: Arc<StandbyStatus>) -> Result<(), AppError> {
    port.bind_as_standby()?;
    tokio::spawn(supervised("admin listener", async move {
        admin::serve(&port, status.clone().registry(), status).await;
    }));
    Ok(())
}

/// Starts the thread `probe`. During an upgrade, the previous standby has the admin port, so the startup
/// probe asks this thread.
fn answer_probes(status: &Arc<StandbyStatus>) -> Result<(), AppError> {
    let stage = Arc::new(SharedStage::default());
    stage.status.get_or_init(|| Arc::<StandbyStatus>::downgrade(status));
    stage.set(Stage::Serving);
    stage.answer_probes().map_err(AppError::start("the probe thread"))
}

impl Standby<'_> {
    /// Serves connections and checks the standby's state regularly, until `signal`. Fails if a task has
    /// ended.
    async fn serve_until(
        &mut self,
        mut signal: Pin<&mut impl Future>,
        listeners: &mut StandbyListeners,
        contact: &mut watch::Receiver<Contact>,
        status: &StandbyStatus,
    ) -> Result<(), AppError> {
        let mut next_check = Instant::now();
        // The error of the last accept, until a check has reported it.
        let mut accept_error = None;
        loop {
            tokio::select! {
                _ = &mut signal => return Ok(()),
                failure = supervisor::failure() => return Err(failure.into()),
                accepted = listeners.accept() => {
                    match accepted {
                        Ok(connection) => {
                            self.serve(connection).await;
                            accept_error = None;
                        }
                        Err(error) => accept_error = Some(error),
                    }
                    // A connection shows that the server is probably down, so the long rest is over.
                    next_check = next_check.min(Instant::now() + CHECK_INTERVAL);
                    tokio::task::yield_now().await;
                }
                Ok(()) = contact.changed() => next_check = Instant::now(),
                () = sleep_until(next_check) => {
                    let last_contact = contact.borrow().clone();
                    next_check = self.check(listeners, last_contact, accept_error.take(), status).await;
                    return_free_pages();
                }
            }
        }
    }

    /// Serves a connection, and begins a takeover if it is the first one. Closes it if that fails.
    async fn serve(&mut self, connection: (TcpStream, SocketAddr)) {
        if self.takeover.is_none() {
            self.update_entries().await;
            match self.take_over() {
                Ok(takeover) => {
                    self.takeover = Some(takeover);
                    self.failure = None;
                }
                Err(reason) => self.failure = Some(reason),
            }
        }
        if let Some(takeover) = &mut self.takeover {
            takeover.connections.serve(connection);
        }
    }

    /// Applies a change of the entries, if there is one. The connections of its accounts then close.
    async fn update_entries(&mut self) {
        if let Some(reader) = &mut self.entries
            && let Some(next) = reader.read_change().await
        {
            reader.apply(next);
        }
    }

    fn take_over(&self) -> Result<Takeover, String> {
        let read_files = self.files_reader();
        let files = read_files()?;
        super::clock::restore(&self.tls.state_directory);
        let connections = self.start_proxy(files.policy.clone()).map_err(|error| with_causes(&error))?;
        Ok(Takeover { connections, files })
    }

    fn start_proxy(&self, policy: Policy) -> Result<StandbyConnections, AppError> {
        let Self { config, tls, node, access, .. } = self;
        let authority = CertificateAuthority::read(&self.authority())?.for_node(&node.name);
        let cluster = (node.name.clone(), node.facts.subscribe());
        let monitor = access.clone().monitor();
        let proxy = AgentProxy::new(
            monitor.clone(),
            cluster,
            node.objects.clone(),
            &tls.state_directory,
            authority.certificate(),
        );
        let (proxy, api) = proxy.into_standby(policy, descriptors::make_room(config));
        let authenticator = access.clone().authenticator(&tls.state_directory)?.with_health(monitor);
        Ok(StandbyConnections::start((tls.address.ip(), &authority), authenticator, api, proxy)?)
    }

    /// Checks the sockets, the server and its files, and writes the result to `status`. Returns the time of
    /// the next check.
    async fn check(
        &mut self,
        listeners: &mut StandbyListeners,
        contact: Contact,
        accept_error: Option<io::Error>,
        status: &StandbyStatus,
    ) -> Instant {
        self.update_entries().await;
        let mut state = listeners.check(contact.has_reached);
        if let Some(error) = accept_error {
            state = StandbyState::Unable(format!("cannot accept connections: {error}"));
        }
        state = self.check_takeover(state).await;

        // A problem with the API server makes the standby unable only if it has never reached the API server.
        let mut problems = Vec::new();
        if let Some(problem) = contact.problem {
            let is_unable_already = matches!(state, StandbyState::Unable(_));
            if contact.has_reached || is_unable_already {
                problems.push(problem);
            } else {
                state = StandbyState::Unable(problem);
            }
        }
        if let Some(problem) = listeners.stranger() {
            problems.push(problem);
        }
        if let Some(problem) = &**self.config.policy.entries().read_failure.load() {
            problems.push(problem.clone());
        }

        // As long as there are connections, a change of the entries must reach them soon.
        while self.ending.try_join_next().is_some() {}
        let is_at_rest = state == StandbyState::Waiting && self.ending.is_empty();
        let interval = if is_at_rest { REST_INTERVAL } else { CHECK_INTERVAL };
        let next_check = Instant::now() + interval;
        status.set(state, problems);
        next_check
    }

    /// Ends the takeover if the server is back, or has changed its files. Returns `of_listeners`, or `Unable`
    /// if the files cannot be used or the last takeover has failed.
    async fn check_takeover(&mut self, of_listeners: StandbyState) -> StandbyState {
        let files = match Blocking::Disk.run_within(READ_TIMEOUT, self.files_reader()).await {
            Some(files) => files,
            // The disk hangs, but a takeover has read all that it needs.
            None if self.takeover.is_some() => return of_listeners,
            None => Err(format!("reads of {} hang; check its disk", self.tls.state_directory.display())),
        };

        let is_outdated =
            self.takeover.as_ref().is_some_and(|takeover| files.as_ref() != Ok(&takeover.files));
        let is_server_back = of_listeners == StandbyState::Waiting;
        if is_outdated {
            self.end_takeover(Duration::ZERO);
        } else if is_server_back {
            self.end_takeover(RETURN_DELAY);
        }
        if is_server_back {
            self.failure = None;
        }

        match (files, &self.failure) {
            (Err(reason), _) => StandbyState::Unable(reason),
            (Ok(_), Some(reason)) => StandbyState::Unable(reason.clone()),
            (Ok(_), None) => of_listeners,
        }
    }

    /// Ends the takeover, if there is one. Its watches stay for `delay`.
    fn end_takeover(&mut self, delay: Duration) {
        if let Some(takeover) = self.takeover.take() {
            self.ending.spawn(takeover.connections.finish(delay));
        }
    }

    /// Returns a call that reads the files, and blocks meanwhile.
    fn files_reader(&self) -> impl FnOnce() -> Result<ServerFiles, String> + Send + use<> {
        let directory = self.tls.state_directory.clone();
        let path = self.authority().join("tls.crt");
        let unknown = self.unknown.to_vec();
        let policy = self.config.policy.clone();
        move || {
            // Unknown arguments are harmless if a server has saved its rules, because those still apply.
            if !unknown.is_empty() && !saved_rules::exist(&directory) {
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
