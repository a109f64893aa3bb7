//! The stage of this process in an upgrade, and the thread `probe`, which answers `pods-api probe` by it.
//!
//! During an upgrade, two pods share the admin port. So a probe finds its own process by an abstract socket
//! that is named after the mount namespace.

use std::io::{self, Write as _};
use std::os::unix::net::UnixListener;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use crossbeam::atomic::AtomicCell;
use pods_api_core::service::{CheckState, ReportStatus};
use pods_api_process::probe;
use pods_api_process::supervisor::spawn_thread;

/// The pause after a failed accept, for example because there are too many open files.
const RETRY: Duration = Duration::from_millis(100);

/// Whether this process has the listening sockets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// It does not accept connections yet.
    #[default]
    Starting,
    /// It has read its sources, and waits for the end of a server that cannot hand over. It counts as ready,
    /// because Kubernetes ends the old server only then.
    Waiting,
    Serving,
    /// It has passed the sockets on. It counts as ready: if this pod is the one that Kubernetes wants to
    /// keep, as after a rollback, Kubernetes must go on and end the other.
    Replaced,
}

/// The control thread writes it, and the threads `probe` and `admin` read it.
#[derive(Default)]
pub(super) struct SharedStage {
    stage: AtomicCell<Stage>,
    pub(super) status: OnceLock<Weak<dyn ReportStatus>>,
}

impl SharedStage {
    pub(super) fn get(&self) -> Stage {
        self.stage.load()
    }

    /// Returns whether the stage has changed.
    pub(super) fn set(&self, stage: Stage) -> bool {
        self.stage.swap(stage) != stage
    }

    /// Starts the thread, which ends with the process. Starts none if another server in this mount namespace
    /// has the address: these servers are in no container, so nothing probes them.
    pub(super) fn answer_probes(self: Arc<Self>) -> io::Result<()> {
        let listener = match probe::address().and_then(|address| UnixListener::bind_addr(&address)) {
            Ok(listener) => listener,
            Err(error) => {
                tracing::debug!(%error, "cannot listen for probes");
                return Ok(());
            }
        };
        spawn_thread("probe", move || self.serve(&listener))?;
        Ok(())
    }

    /// Writes one line to each client of the same user. Never returns.
    fn serve(&self, listener: &UnixListener) {
        for accepted in listener.incoming() {
            let Ok(mut client) = accepted else {
                std::thread::sleep(RETRY);
                continue;
            };
            if probe::is_same_user(&client) {
                // The line fits into the socket's buffer, so this never waits for the client.
                let _ = writeln!(client, "{}", self.answer());
            }
        }
    }

    /// Returns [`probe::READY`], or what keeps the process from being ready.
    fn answer(&self) -> String {
        let status = self.status.get().and_then(Weak::upgrade).map(|view| view.status());
        let checks = status.iter().flat_map(|status| &status.checks);
        let failed: Vec<_> =
            checks.filter(|check| check.state == CheckState::Failed).map(|check| &*check.name).collect();
        match self.get() {
            // The other checks can fail because the running server still has the sockets.
            Stage::Waiting if !failed.iter().any(|name| name.starts_with("source/")) => {
                probe::READY.to_owned()
            }
            Stage::Replaced => probe::READY.to_owned(),
            Stage::Serving if failed.is_empty() => probe::READY.to_owned(),
            Stage::Waiting | Stage::Serving => failed.join(", "),
            Stage::Starting => "its start: it has no sockets yet, and its log shows why".to_owned(),
        }
    }
}
