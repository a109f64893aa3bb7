//! Reports the state of the server to systemd, and to clients through the gRPC health service.

use sd_notify::NotifyState;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use tracing::warn;

/// The services of the health service. The empty name stands for the whole server.
const SERVICES: [&str; 4] = ["", "v1alpha1.Pods", "Pods", "podsapi.v1.Node"];

/// Reports each change of the server's state.
pub(super) struct Health(HealthReporter);

impl Health {
    /// Sets all services to not serving.
    pub(super) async fn new(reporter: HealthReporter) -> Self {
        let health = Self(reporter);
        health.set(ServingStatus::NotServing).await;
        health
    }

    /// Reports that clients can connect. This completes the start for systemd. The boot waits for it, so it
    /// must not depend on an API server or a container runtime that is down.
    pub(super) fn report_listening(&self) {
        notify_systemd(&[
            NotifyState::Ready,
            NotifyState::Status("listening; not ready yet, see pods-api doctor"),
        ]);
    }

    /// Reports that the required sources have been read, so the server answers calls.
    pub(super) async fn report_ready(&self) {
        self.set_serving().await;
        notify_systemd(&[NotifyState::Status("ready")]);
    }

    pub(super) async fn set_serving(&self) {
        self.set(ServingStatus::Serving).await;
    }

    pub(super) fn report_stopping(&self) {
        notify_systemd(&[NotifyState::Stopping]);
    }

    pub(super) async fn set_not_serving(&self) {
        self.set(ServingStatus::NotServing).await;
    }

    async fn set(&self, status: ServingStatus) {
        for service in SERVICES {
            self.0.set_service_status(service, status).await;
        }
    }
}

/// Whether systemd has started this process, and starts it again if it fails.
pub(super) fn is_service_of_systemd() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Does nothing if systemd did not start this process.
fn notify_systemd(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        warn!(%error, "cannot notify systemd");
    }
}
