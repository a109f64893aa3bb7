//! The state of the standby, for its log, its probes, its metrics and `pods-api doctor`.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use prometheus_client::registry::Registry;

use crate::app::{metrics, own_delays};
use crate::service::{CheckState, ReadinessCheck, ReportStatus, ServerStatus};
use crate::util::commit::commit;
use crate::util::lock;

/// After an installation or a reboot, the server can start this much later than the standby. That needs no warning.
const START_TIME: Duration = Duration::from_secs(60);

/// What the standby does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StandbyState {
    Waiting,
    /// The server does not share its port.
    BesideEarlierServer,
    /// No server listens.
    Serving,
    /// It cannot serve, for this reason.
    Unable(String),
}

/// The last state, and the problems despite which the standby is ready. The main thread writes them, and the thread
/// `probe` reads them, too.
pub(super) struct StandbyStatus {
    last: Mutex<(StandbyState, Vec<String>)>,
    /// The start of the process, until it has seen the server or [`START_TIME`] is over.
    starting_since: Mutex<Option<Instant>>,
}

impl StandbyState {
    fn describe(&self) -> &str {
        match self {
            Self::Waiting => "ready to take over",
            Self::BesideEarlierServer => "the server is older than 0.3.0, so a takeover needs a second",
            Self::Serving => "serving moved agents without the cache",
            Self::Unable(reason) => reason,
        }
    }
}

impl StandbyStatus {
    pub(super) fn set(&self, state: StandbyState, problems: Vec<String>) {
        let mut last = lock(&self.last);
        let mut starting = lock(&self.starting_since);
        let has_started = starting
            .take_if(|since| state == StandbyState::Waiting || since.elapsed() >= START_TIME)
            .is_some();
        match state {
            _ if state == last.0 && !has_started => {}
            StandbyState::Serving | StandbyState::Unable(_) if starting.is_none() => {
                tracing::warn!("{}", state.describe());
            }
            _ => tracing::info!("{}", state.describe()),
        }
        for problem in problems.iter().filter(|problem| has_started || !last.1.contains(problem)) {
            if starting.is_some() {
                tracing::info!("{problem}");
            } else {
                tracing::warn!("{problem}");
            }
        }
        *last = (state, problems);
    }

    pub(super) fn registry(self: Arc<Self>) -> Arc<Registry> {
        let (mut registry, started) = (Registry::default(), Instant::now());
        registry.register_collector(Box::new(metrics::Families(move |scrape: &mut metrics::Scrape<'_>| {
            metrics::process(scrape, started)?;
            metrics::checks(
                scrape,
                self.status().checks.iter().map(|check| (&*check.name, check.state == CheckState::Ok)),
            )
        })));
        Arc::new(registry)
    }
}

impl Default for StandbyStatus {
    fn default() -> Self {
        Self {
            last: Mutex::new((StandbyState::Unable("not started yet".to_owned()), Vec::new())),
            starting_since: Some(Instant::now()).into(),
        }
    }
}

impl ReportStatus for StandbyStatus {
    fn status(&self) -> ServerStatus {
        let (version, (state, problems)) = (env!("CARGO_PKG_VERSION").to_owned(), lock(&self.last).clone());
        let mut checks = vec![ReadinessCheck {
            name: "standby".to_owned(),
            state: match state {
                StandbyState::Unable(_) => CheckState::Failed,
                _ if problems.is_empty() => CheckState::Ok,
                _ => CheckState::Degraded,
            },
            detail: [vec![format!("version {version}; {}", state.describe())], problems]
                .concat()
                .join("\n    "),
        }];
        checks.extend((state == StandbyState::Serving).then(|| ReadinessCheck {
            name: "server".to_owned(),
            state: CheckState::Degraded,
            detail: "it does not listen, so the standby serves; check the pod of the DaemonSet pods-api on this node".to_owned(),
        }));
        checks.extend(own_delays::checks());
        ServerStatus { version, commit: commit().to_owned(), checks, is_kubelet_connected: false }
    }
}
