//! The state of each part of the server, and how much of it a caller sees.

use std::sync::Weak;

use pods_api_proto::podsapi::v1::{Check, StatusResponse, check};
use serde::{Deserialize, Serialize};

use super::admission::Service;
use super::caller::Caller;
use super::refusal::Refusal;

/// Collects the state of all parts of the server.
pub trait ReportStatus: Send + Sync {
    /// Returns the current status.
    fn status(&self) -> ServerStatus;

    /// Returns one check of the status again, with the details that only an unrestricted caller may see.
    fn detailed_check(&self) -> Option<ReadinessCheck> {
        None
    }
}

/// The answer of `/status` and of the call `Status`. `pods-api doctor` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStatus {
    /// The version of pods-api.
    pub version: String,
    /// The commit that the server was built from.
    pub commit: String,
    /// The state of each part of the server.
    pub checks: Vec<ReadinessCheck>,
    /// Whether the server watches the kubelet's Pods API. If not, only the API server has the results of
    /// probes.
    #[serde(rename = "kubeletConnected", default)]
    pub is_kubelet_connected: bool,
}

/// The state of one part of the server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadinessCheck {
    /// The name of the part, such as `source/manifest`.
    pub name: String,
    /// Whether the part works.
    pub state: CheckState,
    /// Details, and what to do about a problem.
    pub detail: String,
}

/// Whether a part of the server works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckState {
    /// It works.
    Ok,
    /// It has a problem, but the server answers calls.
    Degraded,
    /// It has a problem, and the server is not ready.
    Failed,
}

impl ServerStatus {
    /// Returns the check with this name.
    pub fn check(&self, name: &str) -> Option<&ReadinessCheck> {
        self.checks.iter().find(|check| check.name == name)
    }

    /// Replaces the check that has the same name, if there is one.
    pub fn replace_check(&mut self, new: ReadinessCheck) {
        if let Some(old) = self.checks.iter_mut().find(|old| old.name == new.name) {
            *old = new;
        }
    }
}

impl CheckState {
    /// The name of the state in all outputs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Degraded => "degraded",
            Self::Failed => "failed",
        }
    }
}

impl Service {
    /// Returns the status of the server, also before it is ready. A caller with restrictions gets no details,
    /// because they name files and static pods.
    ///
    /// # Errors
    /// The policy refuses the call, or the server starts or stops at this moment.
    pub fn status(&self, caller: &Caller) -> Result<ServerStatus, Refusal> {
        let grant = self.grant(caller)?;
        let reporter = self.reporter.get().ok_or_else(|| Refusal::NotReady(vec!["its workers"]))?;
        let reporter = Weak::upgrade(reporter).ok_or(Refusal::ShuttingDown)?;
        let mut status = reporter.status();
        if let Some(detailed) = reporter.detailed_check() {
            status.replace_check(detailed);
        }
        if !grant.is_unrestricted() {
            for check in &mut status.checks {
                check.detail.clear();
            }
        }
        Ok(status)
    }
}

impl From<ServerStatus> for StatusResponse {
    fn from(status: ServerStatus) -> Self {
        let convert = |ReadinessCheck { name, state, detail }| {
            let state = match state {
                CheckState::Ok => check::State::Ok,
                CheckState::Degraded => check::State::Degraded,
                CheckState::Failed => check::State::Failed,
            };
            Check { name, state: state.into(), detail }
        };
        Self {
            version: status.version,
            commit: status.commit,
            checks: status.checks.into_iter().map(convert).collect(),
            kubelet_connected: status.is_kubelet_connected,
        }
    }
}

impl From<StatusResponse> for ServerStatus {
    fn from(response: StatusResponse) -> Self {
        let convert = |check: Check| {
            let state = match check.state() {
                check::State::Ok => CheckState::Ok,
                // A newer server can have more states.
                check::State::Degraded | check::State::Unspecified => CheckState::Degraded,
                check::State::Failed => CheckState::Failed,
            };
            ReadinessCheck { name: check.name, state, detail: check.detail }
        };
        Self {
            version: response.version,
            commit: response.commit,
            checks: response.checks.into_iter().map(convert).collect(),
            is_kubelet_connected: response.kubelet_connected,
        }
    }
}
