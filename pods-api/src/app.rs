//! Starts and stops the server. [`run`] shows the stages in their order.
//!
//! The main thread becomes the control thread. Its runtime drives the gRPC services other than Pods, the
//! handover, and [`Server::supervise`]. The other threads belong to the modules.

mod access_check;
mod admin;
mod api_server;
mod check;
mod clients;
mod clock;
mod cpu_wait;
mod decoding;
mod descriptors;
mod entries;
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
mod objects;
mod outage;
mod overdue;
mod own_delays;
mod own_socket;
mod pipeline;
mod privileges;
mod reflection;
mod rollout;
mod saved_rules;
mod seccomp;
mod server;
mod server_policy;
mod socket_store;
mod sockets;
mod source_checks;
mod sources;
mod speed;
mod stage;
mod standby;
mod start;
mod status_view;
mod telemetry;
mod watchdog;

use std::error::Error;
use std::io::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use error::{AppError, EXIT_INTERNAL};
use pods_api_cli::EXIT_USAGE;
use pods_api_core::pod::NodeName;
use pods_api_process::blocking::Blocking;
use pods_api_process::causes::with_causes;
use pods_api_process::lifecycle::StopSignals;
use pods_api_process::supervisor;
use pods_api_sources::kernel;
use server::Server;
use server_policy::ServerPolicy;
use start::StartedParts;
use telemetry::LogOutput;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep};
use tracing::{info, warn};

use crate::config::{self, Config, ConfigError, ServeArgs, StandbyArgs};

/// How often the server checks its sockets.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the server checks whether all required sources have been read.
const READINESS_INTERVAL: Duration = Duration::from_millis(20);

/// How long calls can go on after a task has ended.
const MAX_STOP_TIME: Duration = Duration::from_secs(5);

/// Serves until SIGTERM or SIGINT, and then lets calls end. Prints an error that ends the server.
#[must_use]
pub(crate) fn serve(args: ServeArgs) -> ExitCode {
    execute(args.check, args.validate(), run)
}

/// Forwards the requests of moved agents whenever no server listens, until SIGTERM or SIGINT.
#[must_use]
pub(crate) fn standby(args: StandbyArgs) -> ExitCode {
    let unknown = args.unknown.clone();
    execute(args.server.check, args.validate(), async |config, log| standby::run(config, log, &unknown).await)
}

/// Starts the log, runs `work` on this thread, and returns the exit code for its outcome. With `only_checks`,
/// reports on the configuration instead.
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
    let outcome = catch_unwind(AssertUnwindSafe(|| block_on(work(&config, &log))));

    let code = match outcome {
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

/// Runs `work` on a new runtime. Cancels it [`MAX_STOP_TIME`] after a supervised task has ended, because the
/// start or the stop may be waiting for that task.
fn block_on(work: impl Future<Output = Result<(), AppError>>) -> Result<(), AppError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(AppError::start("the control thread's runtime"))?;
    let delayed_failure = async {
        let failure = supervisor::failure().await;
        sleep(MAX_STOP_TIME).await;
        failure
    };
    runtime.block_on(async {
        tokio::select! {
            outcome = work => outcome,
            failure = delayed_failure => Err(failure.into()),
        }
    })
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
    for unknown in config::unknown_variables() {
        warn!(
            name = unknown.name,
            nearest = unknown.nearest,
            "ignored an environment variable that belongs to no flag"
        );
    }
}

/// Starts the server, serves, and stops it.
///
/// An early return drops the variables in reverse order, so the watchdog stops first, then the threads that
/// answer clients, and then the sources and the store.
async fn run(config: &Config, log: &LogOutput) -> Result<(), AppError> {
    // This comes first, so that a signal during the start is not lost.
    let mut signal = pin!(listen_for_stop_signal()?);
    log_remarks(config);

    // This must precede the first read of a file in the state directory.
    if let Some(directory) = &config.state_directory {
        pods_api_core::state::keep_files_of(directory);
    }

    // This precedes all other work, so that a server that cannot replace a running one fails immediately and
    // changes nothing.
    let mut sockets = start::claim_sockets(config).await?;

    // This needs the capabilities, for example to read other users' files and to load the eBPF programs.
    let mut prepared = start::prepare(config, &mut sockets)?;

    // Threads keep the capabilities and the filters with which they start, so no thread starts before this.
    drop_capabilities(config, prepared.programs.is_some())?;
    let filters = seccomp::Filters::install(config.has_seccomp_filter)?;
    let stage = start::start_basic_threads(config, log)?;

    // This follows the drop of the capabilities, so that it fails if later reads of the entries would.
    let policy = ServerPolicy::load(config)?;

    // This can need the thread for credentials. The sources then need the node's name and the saved pods.
    let corrected_name = prepared.node.complete(config).await;
    let node_name = prepared.node.name.clone();
    let manifests = prepared.node.manifests.path.clone();

    // These threads accept no connections yet, because another server may still have the sockets.
    let mut parts = StartedParts::start(config, log, prepared, filters, &sockets.ports, &stage).await?;

    // This is the last thread that starts.
    let watchdog = start::start_watchdog(&parts.clients, &sockets)?;

    // The sources must run by now, because a server takes over from another one only when it has read them.
    let turn = parts.wait_for_turn(config, sockets.unix, &sockets.ports, &stage, signal.as_mut());
    let Some(listeners) = turn.await? else {
        return Ok(());
    };

    let StartedParts { admin, view, clients, objects, pipeline } = parts;
    let mut server = Server {
        config,
        policy,
        clients,
        objects,
        pipeline,
        ports: sockets.ports,
        view,
        stage,
        store: sockets.store,
        admin,
    };
    let handover = server.accept(listeners).await;
    report_serving(&server, &node_name, &manifests);
    let ending = server.supervise(signal.as_mut(), handover, &corrected_name).await;

    // Threads and tasks end from here on, which the supervisor and the watchdog must not take for a failure.
    supervisor::expect_ends();
    drop(watchdog);
    server.end(ending, signal).await
}

/// Handles SIGTERM and SIGINT from now on. The future completes with the first of them.
fn listen_for_stop_signal() -> Result<impl Future<Output = ()>, AppError> {
    let signals = StopSignals::new().map_err(AppError::start("signal handling"))?;
    Ok(async move {
        let signal = signals.received().await;
        info!(signal, "stopping");
    })
}

/// Tells the log and systemd that clients can connect.
fn report_serving(server: &Server<'_>, node_name: &NodeName, manifests: &Path) {
    info!(
        version = env!("CARGO_PKG_VERSION"),
        socket = %server.config.socket.display(),
        admin = server.ports.admin.as_ref().map(|port| tracing::field::display(port.0.address())),
        manifests = %manifests.display(),
        node = %node_name,
        "serving"
    );
    server.clients.health.report_listening();
}

fn start_threads(kinds: &[Blocking]) -> Result<(), AppError> {
    for kind in kinds {
        kind.start().map_err(AppError::start("the threads for blocking calls"))?;
    }
    Ok(())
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
