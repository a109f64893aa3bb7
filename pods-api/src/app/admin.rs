//! The admin listener: /metrics, /healthz, /readyz and /status. It needs no credentials, and names moved
//! agents, their service accounts, and pods and manifests that have problems.
//!
//! Has its own thread, because every user of the machine can connect, and must not delay the calls of
//! clients.

mod connections;
mod metrics_text;
mod port;

pub(super) use port::Port;

use std::fmt::Write as _;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use pods_api_core::service::{CheckState, ReadinessCheck, ReportStatus};
use pods_api_process::supervisor::spawn_thread;
use prometheus_client::registry::Registry;
use tokio::runtime::Handle;
use tokio::sync::Notify;

/// The most connections at the same time. The clients are probes, Prometheus and people, so there are only a
/// few.
pub(crate) const MAX_CONNECTIONS: usize = 128;

/// The longest time that a connection can be open. A scrape takes milliseconds.
const LIFETIME: Duration = Duration::from_secs(10);

/// How long open connections can take after the server has passed its socket on.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A new server that wants the same port has it within this time. Three liveness probes of the chart take
/// longer.
const SUCCESSOR_BIND_TIME: Duration = Duration::from_secs(3);

/// The answer of `/`.
const PAGES: &str = "/metrics\n/healthz\n/readyz\n/readyz?verbose\n/status\n";
const NO_SUCH_PAGE: &str = "no such page; for pods, use pods-api get pods -A -o json. This port has:\n";

#[derive(Clone)]
struct Admin {
    metrics: Arc<Registry>,
    status: Arc<dyn ReportStatus>,
}

/// The thread that serves the admin listener from [`AdminThread::accept`] on. It ends with the process, or
/// after [`AdminThread::stop_accepting`].
#[derive(Debug)]
pub(super) struct AdminThread {
    start: Arc<Notify>,
    stop: Arc<Notify>,
    thread: JoinHandle<()>,
}

impl AdminThread {
    pub(super) fn spawn(
        port: Port,
        metrics: Arc<Registry>,
        status: Arc<dyn ReportStatus>,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let start = Arc::new(Notify::new());
        let stop = Arc::new(Notify::new());

        let started = start.clone();
        let stopped = stop.clone();
        let work = async move {
            started.notified().await;
            tokio::select! {
                () = serve(&port, metrics, status) => {}
                () = stopped.notified() => port.0.close(),
            }
            drain_connections().await;
        };
        let thread = spawn_thread("pods-admin", move || runtime.block_on(work))?;
        Ok(Self { start, stop, thread })
    }

    pub(super) fn accept(&self) {
        self.start.notify_one();
    }

    pub(super) fn stop_accepting(&self) {
        self.stop.notify_one();
    }

    /// Stops accepting, and waits for the open connections.
    pub(super) fn finish(self) {
        self.stop_accepting();
        // The panic hook has logged a panic.
        let _ = self.thread.join();
    }
}

/// Waits up to [`DRAIN_TIMEOUT`] for the open connections, each of which is a task of the current runtime.
async fn drain_connections() {
    let runtime = Handle::current().metrics();
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    while runtime.num_alive_tasks() > 0 && Instant::now() < deadline {
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Serves the admin listener. Never returns. Waits first if another process has the port.
pub(super) async fn serve(port: &Port, metrics: Arc<Registry>, status: Arc<dyn ReportStatus>) {
    let router = Router::new()
        .route("/", get(|| async { PAGES }))
        .route("/metrics", get(show_metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(show_readiness))
        .route("/status", get(show_status))
        .fallback(|| async { (StatusCode::NOT_FOUND, format!("{NO_SUCH_PAGE}{PAGES}")) })
        .with_state(Admin { metrics, status });
    connections::serve(port.listener().await, router, MAX_CONNECTIONS, LIFETIME).await;
}

/// Answers the probes of a pod whose server has handed over, if the new server has another admin port.
/// Otherwise, the kubelet would restart the old server, which would take the sockets back.
pub(super) async fn answer_probes_if_unserved(address: Option<SocketAddr>) {
    let Some(address) = address else { return };
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    if !is_in_pod {
        return;
    }

    tokio::time::sleep(SUCCESSOR_BIND_TIME).await;
    if let Ok(listener) = Port::new(address).0.listener() {
        let ok = get(|| async { "ok\n" });
        let router = Router::new().route("/healthz", ok.clone()).route("/readyz", ok);
        connections::serve(listener, router, MAX_CONNECTIONS, LIFETIME).await;
    }
}

async fn show_metrics(State(admin): State<Admin>, request: HeaderMap) -> Response {
    match metrics_text::write(&admin.metrics, &request) {
        Ok((format, text)) => ([(header::CONTENT_TYPE, format)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Indents the JSON, because people read it with curl.
async fn show_status(State(admin): State<Admin>) -> Response {
    let text =
        serde_json::to_string_pretty(&admin.status.status()).expect("all keys of the status are strings");
    ([(header::CONTENT_TYPE, "application/json")], text + "\n").into_response()
}

async fn show_readiness(State(admin): State<Admin>, RawQuery(query): RawQuery) -> (StatusCode, String) {
    let verbose =
        query.is_some_and(|query| query.split('&').any(|part| part.split('=').next() == Some("verbose")));
    report(&admin.status.status().checks, verbose)
}

/// Writes the response of /readyz, in the format of the health endpoints of Kubernetes.
fn report(checks: &[ReadinessCheck], verbose: bool) -> (StatusCode, String) {
    let mut text = String::new();
    for check in checks {
        let has_failed = check.state == CheckState::Failed;
        if has_failed || verbose {
            let mark = if has_failed { '-' } else { '+' };
            let state = check.state.as_str();
            let colon = if check.detail.is_empty() { "" } else { ": " };
            // Writing to a string cannot fail.
            let _ = writeln!(text, "[{mark}]{} {state}{colon}{}", check.name, check.detail);
        }
    }

    let is_ready = checks.iter().all(|check| check.state != CheckState::Failed);
    let (status, last_line) = match (is_ready, verbose) {
        (true, false) => (StatusCode::OK, "ok\n"),
        (true, true) => (StatusCode::OK, "readyz check passed\n"),
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, "readyz check failed\n"),
    };
    (status, text + last_line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, state: CheckState) -> ReadinessCheck {
        ReadinessCheck { name: name.into(), state, detail: "2 files".into() }
    }

    #[test]
    fn readiness_lists_failed_checks() {
        let checks = [
            check("source/manifest", CheckState::Ok),
            check("source/cri", CheckState::Degraded),
            check("listener", CheckState::Failed),
        ];
        assert_eq!(
            report(&checks, false),
            (StatusCode::SERVICE_UNAVAILABLE, "[-]listener failed: 2 files\nreadyz check failed\n".into())
        );
        assert_eq!(report(&checks[..2], false), (StatusCode::OK, "ok\n".into()));
        let text = "[+]source/manifest ok: 2 files\n[+]source/cri degraded: 2 files\nreadyz check passed\n";
        assert_eq!(report(&checks[..2], true), (StatusCode::OK, text.into()));
    }
}
