//! The state of the standby, for its log, its probes, its metrics and `pods-api doctor`.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pods_api_core::apiserver::ApiUser;
use pods_api_core::service::{CheckState, ReadinessCheck, ReportStatus, ServerStatus};
use pods_api_process::commit::commit;
use pods_api_process::lock;
use prometheus_client::registry::Registry;

use crate::app::{metrics, own_delays};

/// After an installation or a reboot, the server can start this much later than the standby. That needs no
/// warning.
const START_TIME: Duration = Duration::from_secs(60);

/// What the standby does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StandbyState {
    Waiting,
    /// No server listens.
    Serving,
    /// It cannot serve, for this reason.
    Unable(String),
}

/// The last state, and the problems despite which the standby is ready. The main thread writes them, and the
/// thread `probe` reads them, too.
pub(super) struct StandbyStatus {
    /// As whom the standby reads pods.
    identity: ApiUser,
    last: Mutex<LastCheck>,
    /// The start of the process, until it has seen the server or [`START_TIME`] is over.
    starting_since: Mutex<Option<Instant>>,
}

#[derive(Clone)]
struct LastCheck {
    state: StandbyState,
    problems: Vec<String>,
}

impl StandbyState {
    fn describe(&self) -> &str {
        match self {
            Self::Waiting => "ready to take over",
            Self::Serving => "serving moved agents without the cache",
            Self::Unable(reason) => reason,
        }
    }
}

impl StandbyStatus {
    pub(super) fn new(identity: ApiUser) -> Self {
        let state = StandbyState::Unable("not started yet".to_owned());
        Self {
            identity,
            last: Mutex::new(LastCheck { state, problems: Vec::new() }),
            starting_since: Some(Instant::now()).into(),
        }
    }

    /// Records the result of a check, and logs what is new in it. Nothing is a warning during the start. When
    /// the start ends, everything counts as new, so that what remains gets its warning.
    pub(super) fn set(&self, state: StandbyState, problems: Vec<String>) {
        let mut last = lock(&self.last);
        let mut starting_since = lock(&self.starting_since);
        let ends_start = starting_since
            .is_some_and(|since| state == StandbyState::Waiting || since.elapsed() >= START_TIME);
        if ends_start {
            *starting_since = None;
        }
        let is_starting = starting_since.is_some();

        if ends_start || state != last.state {
            let needs_attention = matches!(state, StandbyState::Serving | StandbyState::Unable(_));
            if needs_attention && !is_starting {
                tracing::warn!("{}", state.describe());
            } else {
                tracing::info!("{}", state.describe());
            }
        }
        let new_problems = problems.iter().filter(|problem| ends_start || !last.problems.contains(problem));
        for problem in new_problems {
            if is_starting {
                tracing::info!("{problem}");
            } else {
                tracing::warn!("{problem}");
            }
        }

        *last = LastCheck { state, problems };
    }

    pub(super) fn registry(self: Arc<Self>) -> Arc<Registry> {
        let mut registry = Registry::default();
        let started = Instant::now();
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

impl ReportStatus for StandbyStatus {
    fn status(&self) -> ServerStatus {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let last = lock(&self.last).clone();

        let state = match last.state {
            StandbyState::Unable(_) => CheckState::Failed,
            _ if last.problems.is_empty() => CheckState::Ok,
            _ => CheckState::Degraded,
        };
        let mut detail =
            format!("version {version}; {}; {}", last.state.describe(), self.identity.describe());
        for problem in &last.problems {
            detail += &format!("\n    {problem}");
        }

        let mut checks = vec![ReadinessCheck { name: "standby".to_owned(), state, detail }];
        if last.state == StandbyState::Serving {
            checks.push(ReadinessCheck {
                name: "server".to_owned(),
                state: CheckState::Degraded,
                detail: "it does not listen, so the standby serves; check the pod of the DaemonSet pods-api on this node".to_owned(),
            });
        }
        checks.extend(own_delays::checks());
        ServerStatus { version, commit: commit().to_owned(), checks, is_kubelet_connected: false }
    }
}
