//! Starts and stops the server. [`run`] shows the steps in their order.
//!
//! The main thread becomes the control thread. Its runtime drives the admin listener, the gRPC services other than
//! Pods, and [`supervise`]. The other threads belong to the modules.

mod admin;
mod check;
mod clients;
mod decoding;
mod descriptors;
mod error;
mod health;
mod kubelet_socket;
mod kubernetes;
#[cfg(target_env = "gnu")]
mod malloc;
mod metrics;
mod node;
mod node_name;
mod own_socket;
mod pipeline;
mod privileges;
mod sources;
mod status_view;
mod telemetry;

use std::error::Error;
use std::io::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clients::ClientServer;
use error::{AppError, EXIT_INTERNAL};
use node::LocalNode;
use node_name::CorrectedName;
use pipeline::Pipeline;
use status_view::StatusView;
use telemetry::LogOutput;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tracing::{error, info, warn};

use crate::access::ResourceLimits;
use crate::config::{self, Config, EXIT_USAGE, ServeArgs};
use crate::net::transport::Listener;
use crate::source::kernel;
use crate::state;
use crate::util::causes::with_causes;
use crate::util::lifecycle::StopSignals;

/// How often the server checks its sockets and threads.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the server checks whether all required sources have been read.
const READINESS_INTERVAL: Duration = Duration::from_millis(20);

/// Serves until SIGTERM or SIGINT, and then lets calls end. Prints an error that ends the server.
#[must_use]
pub fn serve(args: ServeArgs) -> ExitCode {
    let only_checks = args.check;
    let config = match args.validate() {
        Ok(config) => config,
        Err(error) => return fail(&error, EXIT_USAGE),
    };
    if only_checks {
        return check::report(&config);
    }
    #[cfg(target_env = "gnu")]
    malloc::return_large_allocations();
    let mut log = telemetry::init(&config.log, config.log_json);
    let code = match catch_unwind(AssertUnwindSafe(|| start(&config, &log))) {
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

/// Starts the runtime of the control thread, and serves.
fn start(config: &Config, log: &LogOutput) -> Result<(), AppError> {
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
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(AppError::start("the control thread's runtime"))?.block_on(run(config, log))
}

async fn run(config: &Config, log: &LogOutput) -> Result<(), AppError> {
    // First, so that a signal during the start is not lost.
    let signals = StopSignals::new().map_err(AppError::start("signal handling"))?;
    // Before all other work, so that a second server fails immediately and changes nothing.
    let listener = Listener::bind(config.listener(&config.socket))?;
    let kubernetes = config.kubernetes_socket.as_ref().map(|path| Listener::bind(config.listener(path)));
    let kubernetes = kubernetes.transpose()?;
    let admin_port = config
        .admin
        .map(|address| admin::Port::bind(address).map_err(|source| AppError::Admin { address, source }));
    let admin_port = admin_port.transpose()?;
    let mut node = LocalNode::discover(config)?;
    let kubernetes_addresses = kubernetes::addresses(config, &node.name)?;
    let (ebpf, programs) = kernel::load_as_configured(&config.ebpf).map_err(AppError::Ebpf)?;
    // Threads keep the capabilities with which they start, so no thread starts before this.
    drop_capabilities(config, programs.is_some())?;
    log.start().map_err(AppError::start("the log thread"))?;
    if let Some(directory) = &config.state_directory {
        state::remove_unfinished_files(directory);
    }
    let corrected_name = node.complete(config).await;
    let (node_name, manifests) = (node.name.clone(), node.manifests.clone());

    let connections = descriptors::make_room_for(config.limits.connections);
    let limits = ResourceLimits { connections, ..config.limits };
    let mut pipeline = Pipeline::start(config, node, programs, limits.bytes)?;
    let kubernetes = kubernetes.map(|listener| (listener, kubernetes_addresses));
    let clients = ClientServer::start(config, limits, &pipeline, listener, kubernetes).await?;
    let admin_address = admin_port.as_ref().map(admin::Port::address);
    let view = Arc::new(StatusView::new(&pipeline, &clients, ebpf, log.clone()));
    clients.service.reporter.get_or_init(|| Arc::<StatusView>::downgrade(&view));
    if let Some(port) = admin_port {
        admin::start(port, view.clone().registry(), view.clone())
            .map_err(AppError::start("the admin thread"))?;
    }
    info!(
        version = env!("CARGO_PKG_VERSION"),
        socket = %config.socket.display(),
        admin = admin_address.map(tracing::field::display),
        manifests = %manifests.display(),
        node = %node_name,
        "serving"
    );
    clients.health.report_listening();

    let outcome = supervise(signals, &mut pipeline, &clients, &corrected_name).await;
    stop(pipeline, clients).await;
    outcome
}

fn drop_capabilities(config: &Config, has_ebpf: bool) -> Result<(), AppError> {
    let kept = privileges::drop_all_except(privileges::PrivilegedWork {
        socket_group: config.socket_group.is_some(),
        ebpf: has_ebpf && kernel::does_map_access_need_capability(),
    })?;
    info!(kept, "dropped capabilities");
    Ok(())
}

/// Reports when the server is ready, and checks sockets and threads. Returns after a stop signal, or with an error when
/// a thread has panicked or the node's name was wrong.
async fn supervise(
    signals: StopSignals,
    pipeline: &mut Pipeline,
    clients: &ClientServer,
    corrected_name: &CorrectedName,
) -> Result<(), AppError> {
    let (mut checks, mut readiness) = (every(CHECK_INTERVAL), every(READINESS_INTERVAL));
    let mut is_ready = false;
    let mut signal = std::pin::pin!(signals.received());
    loop {
        tokio::select! {
            signal = &mut signal => {
                info!(signal, "stopping");
                return Ok(());
            }
            _ = readiness.tick(), if !is_ready => {
                is_ready = pipeline.store.readiness().is_ready();
                if is_ready {
                    info!(pods = pipeline.store.load().len(), "ready");
                    clients.health.report_ready().await;
                }
            }
            _ = checks.tick() => {
                clients.check_sockets();
                pipeline.save_revision();
                if let Some(name) = corrected_name.get() {
                    return Err(AppError::OtherNodeName(name.clone()));
                }
                let panicked = pipeline.panicked_thread().or(clients.panicked_thread());
                if let Some(thread) = panicked {
                    let error = AppError::Panicked(thread);
                    error!(%error, "stopping");
                    return Err(error);
                }
            }
        }
    }
}

fn every(period: Duration) -> Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

/// Stops the clients first, so that calls can end while the pods are still there.
async fn stop(pipeline: Pipeline, clients: ClientServer) {
    let drained = clients.stop(&pipeline.hub).await;
    let has_store_ended = pipeline.stop();
    if drained.in_time && !drained.has_panicked && has_store_ended {
        info!("stopped");
    } else {
        warn!(?drained, has_store_ended, "stopped, but some connections or threads did not end in time");
    }
}
