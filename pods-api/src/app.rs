//! Starts and stops the server. [`run`] shows the steps in their order.
//!
//! The main thread becomes the control thread. Its runtime drives the gRPC services other than Pods, the handover, and
//! [`Server::supervise`]. The other threads belong to the modules.

mod admin;
mod api_server;
mod check;
mod clients;
mod clock;
mod cpu_wait;
mod decoding;
mod descriptors;
mod error;
mod handover;
mod health;
mod kubelet_socket;
mod kubernetes;
mod malloc;
mod memory;
mod metrics;
mod node;
mod node_name;
mod outage;
mod overdue;
mod own_delays;
mod own_socket;
mod pipeline;
mod privileges;
mod reflection;
mod rollout;
mod saved_rules;
mod server;
mod socket_store;
mod sockets;
mod sources;
mod speed;
mod stage;
mod standby;
mod status_view;
mod telemetry;
mod watchdog;

use std::error::Error;
use std::io::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use admin::AdminThread;
use clients::ClientServer;
use error::{AppError, EXIT_INTERNAL};
use futures_util::FutureExt as _;
use handover::incoming::{self, NewServer};
use handover::outgoing;
use node::LocalNode;
use pipeline::Pipeline;
use server::Server;
use socket_store::SocketStore;
use sockets::Ports;
use stage::SharedStage;
use status_view::StatusView;
use telemetry::LogOutput;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};
use tracing::{info, warn};
use watchdog::Watchdog;

use crate::api::kubernetes::NetworkAddress;
use crate::config::{self, Config, ConfigError, EXIT_USAGE, ServeArgs, StandbyArgs};
use crate::net::transport::Listener;
use crate::source::kernel;
use crate::util::blocking::Blocking;
use crate::util::causes::with_causes;
use crate::util::lifecycle::StopSignals;
use crate::util::supervisor;

/// How often the server checks its sockets.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the server checks whether all required sources have been read.
const READINESS_INTERVAL: Duration = Duration::from_millis(20);

/// How long clients wait after a restart under systemd, before their calls fail because the server is not ready. Longer
/// than the server waits for a container runtime.
const MAX_CLIENT_WAIT: Duration = Duration::from_secs(12);

/// How long calls can go on after a task has ended.
const MAX_STOP_TIME: Duration = Duration::from_secs(5);

/// Serves until SIGTERM or SIGINT, and then lets calls end. Prints an error that ends the server.
#[must_use]
pub fn serve(args: ServeArgs) -> ExitCode {
    execute(args.check, args.validate(), run)
}

/// Forwards the requests of moved agents whenever no server listens, until SIGTERM or SIGINT.
#[must_use]
pub fn standby(args: StandbyArgs) -> ExitCode {
    let unknown = args.unknown.clone();
    execute(args.server.check, args.validate(), async |config, log| standby::run(config, log, &unknown).await)
}

/// Starts the log, and runs `work` on this thread.
fn execute(
    only_checks: bool,
    config: Result<Config, ConfigError>,
    work: impl AsyncFnOnce(&Config, &LogOutput) -> Result<(), AppError>,
) -> ExitCode {
    let config = match config {
        Ok(config) => config,
        Err(error) => return fail(&error, EXIT_USAGE),
    };
    if only_checks {
        return check::report(&config);
    }
    malloc::return_large_allocations();
    let mut log = telemetry::init(&config.log, config.log_json);
    let start = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(AppError::start("the control thread's runtime"))?.block_on(async {
            tokio::select! {
                outcome = work(&config, &log) => outcome,
                // The start or the stop can wait for the task that has ended.
                failure = supervisor::failure().then(|it| sleep(MAX_STOP_TIME).map(|()| it)) => Err(failure.into()),
            }
        })
    };
    let code = match catch_unwind(AssertUnwindSafe(start)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => {
            // Not an event, so that no filter hides it.
            let _ = log.write_all(format!("error: {}\n", with_causes(&error)).as_bytes());
            ExitCode::from(error.exit_code())
        }
        // The panic hook has logged the reason.
        Err(_) => ExitCode::from(EXIT_INTERNAL),
    };
    log.finish();
    code
}

/// Prints an error to stderr, before the log has started.
fn fail(error: &(dyn Error + 'static), code: u8) -> ExitCode {
    let _ = writeln!(io::stderr(), "error: {}", with_causes(error));
    ExitCode::from(code)
}

/// Logs the flags and variables that probably do not do what the user wants.
fn log_remarks(config: &Config) {
    for remark in check::remarks(config) {
        warn!("{remark}");
    }
    // Not a warning, because many agents run as root.
    if config.policy.is_about_pods() && config.is_socket_private() {
        info!(
            "pods that run as another user than the server cannot connect to the socket; --socket-mode 0666 lets them"
        );
    }
    for unknown in config::unknown_variables() {
        warn!(
            name = unknown.name,
            nearest = unknown.nearest,
            "ignored an environment variable that belongs to no flag"
        );
    }
}

async fn run(config: &Config, log: &LogOutput) -> Result<(), AppError> {
    // First, so that a signal during the start is not lost.
    let signals = StopSignals::new().map_err(AppError::start("signal handling"))?;
    let mut signal = pin!(async {
        let signal = signals.received().await;
        info!(signal, "stopping");
    });
    log_remarks(config);
    if let Some(directory) = &config.state_directory {
        crate::state::keep_files_of(directory);
    }
    let (store, mut stored) = SocketStore::open();
    let has_waiting_clients = !stored.is_empty();
    // Before all other work, so that a server that cannot replace a running one fails immediately and changes nothing.
    let bound = incoming::bind_or_greet(config, &mut stored).await?;
    let mut ports = Ports { admin: config.admin.map(admin::Port::new), kubernetes: Vec::new() };
    if let Some(listeners) = &bound {
        if has_waiting_clients {
            listeners.all().for_each(Listener::keep_files);
        }
        ports.adopt(&mut stored);
        ports.bind_admin()?;
    }
    let mut node = LocalNode::discover(config)?;
    // Otherwise, the state directory belongs to the server that runs on this machine.
    if bound.is_some() {
        node.claim_secrets(config)?;
    }
    let addresses = kubernetes::addresses(config, &node)?;
    ports.kubernetes = addresses.all.iter().map(NetworkAddress::port).collect();
    ports.adopt(&mut stored);
    drop(stored);
    let (ebpf, programs) =
        kernel::load_as_configured(&config.ebpf, bound.is_none()).map_err(AppError::Ebpf)?;
    let shares = descriptors::make_room(config);
    let resources = ClientServer::prepare(config, &shares)?;
    // Threads keep the capabilities with which they start, so no thread starts before this.
    drop_capabilities(config, programs.is_some())?;
    log.start().map_err(AppError::start("the log thread"))?;
    start_threads(&[Blocking::Disk, Blocking::Credentials, Blocking::Dns, Blocking::Other])?;
    config.state_directory.as_deref().inspect(|directory| clock::restore(directory));
    let stage = Arc::new(SharedStage::default());
    stage.clone().answer_probes().map_err(AppError::start("the probe thread"))?;
    let corrected_name = node.complete(config).await;
    let (node_name, manifests) = (node.name.clone(), node.manifests.path.clone());

    let mut pipeline = Pipeline::start(config, node, programs, config.limits.bytes)?;
    let clients = ClientServer::start(config, shares, resources, &pipeline, addresses).await?;
    let view = Arc::new(StatusView::new(&pipeline, &clients, ebpf, log.clone(), stage.clone()));
    clients.service.reporter.get_or_init(|| Arc::<StatusView>::downgrade(&view));
    stage.status.get_or_init(|| Arc::<StatusView>::downgrade(&view));
    let admin =
        ports.admin.clone().map(|port| AdminThread::spawn(port, view.clone().registry(), view.clone()));
    let admin = admin.transpose().map_err(AppError::start("the admin thread"))?;
    // systemd keeps the sockets for the next process.
    let own_ports = ports.kubernetes.iter().filter(|_| store.is_none()).map(|(_, port)| port.clone());
    // This is the last thread that starts.
    let watchdog = Watchdog::start(clients.serving_threads(), own_ports.collect())?;

    let listeners = match bound {
        Some(listeners) if has_waiting_clients => {
            clients.health.report_listening();
            let listeners = listeners.without_unknown_clients(config, &pipeline);
            tokio::select! {
                _ = timeout(MAX_CLIENT_WAIT, pipeline.until_ready()) => listeners,
                () = &mut signal => return Ok(()),
            }
        }
        Some(listeners) => listeners,
        None => {
            let server =
                NewServer { config, pipeline: &mut pipeline, ports: &ports, view: &view, stage: &stage };
            tokio::select! {
                listeners = server.take_over() => listeners?.without_unknown_clients(config, &pipeline),
                failure = supervisor::failure() => return Err(failure.into()),
                () = &mut signal => return Ok(()),
            }
        }
    };
    let mut server = Server { config, pipeline, clients, ports, view, stage, store, admin };
    let handover = server.accept(listeners).await;
    info!(
        version = env!("CARGO_PKG_VERSION"),
        socket = %config.socket.display(),
        admin = server.ports.admin.as_ref().map(|port| tracing::field::display(port.0.address())),
        manifests = %manifests.display(),
        node = %node_name,
        "serving"
    );
    server.clients.health.report_listening();

    let outcome = server.supervise(signal.as_mut(), handover, &corrected_name).await;
    supervisor::expect_ends();
    drop(watchdog);
    match outcome {
        Ok(Some(successor)) => {
            server.hand_over(successor).await;
            tokio::select! {
                error = outgoing::idle(config) => Err(error),
                () = signal => Ok(()),
            }
        }
        outcome => {
            server.stop().await;
            outcome.map(drop)
        }
    }
}

fn start_threads(kinds: &[Blocking]) -> Result<(), AppError> {
    kinds.iter().try_for_each(|kind| kind.start()).map_err(AppError::start("the threads for blocking calls"))
}

fn drop_capabilities(config: &Config, has_ebpf: bool) -> Result<(), AppError> {
    let kept = privileges::drop_all_except(privileges::PrivilegedWork {
        socket_group: config.socket_group.is_some(),
        ebpf: has_ebpf && kernel::does_map_access_need_capability(),
    })?;
    info!(kept, "dropped capabilities");
    Ok(())
}

fn every(period: Duration) -> Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
