//! What is known about an agent that decides where it reads pods. No I/O.
//!
//! Pods from the cache have the resource versions of this server, and an earlier status. An update of such a
//! pod conflicts, and a request for the log of its new container can get that of the previous one. So an
//! agent that acts on pods reads them at the API server (*pass-through*), for the life of its pod.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::plan::{AgentState, Mode};
use super::restart::AgentRun;

/// The annotation with which a pod chooses its mode.
pub(super) const MODE_ANNOTATION: &str = "pods-api/mode";

/// How long after a 410 an informer lists again, at the latest. client-go waits for up to a minute.
const RELIST_TIME: Duration = Duration::from_secs(120);

/// How long after a list its watch begins, at the latest.
const WATCH_TIME: Duration = Duration::from_secs(10);

/// What the mode of one agent depends on.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct AgentMode {
    /// Why the agent needs pass-through, in words for `pods-api doctor`.
    pub(super) reason: Option<String>,
    /// The namespaces in which its RBAC rules are known.
    pub(super) reviewed: BTreeSet<String>,
    /// The namespaces whose rules are under review, each with the time until which reads wait for that.
    #[serde(skip)]
    pub(super) reviewing: BTreeMap<String, Instant>,
    #[serde(skip)]
    pub(super) annotation: ModeAnnotation,
    /// Whether it has sent a list that the cache cannot answer. Its watches then continue such lists at the
    /// API server.
    #[serde(skip)]
    pub(super) lists_at_api_server: bool,
    /// When the API server has last answered its list.
    #[serde(skip)]
    pub(super) listed_at: Option<Instant>,
    /// See [`AgentState::is_ahead`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_ahead: bool,
    /// The run that has last got newer pods. Its successors have not seen those.
    #[serde(flatten)]
    pub(super) run_ahead: AgentRun,
    /// See [`AgentState::has_restarted`].
    #[serde(skip)]
    pub(super) has_restarted: bool,
    /// When a watch last got 410 to bring the agent back to the cache.
    #[serde(skip)]
    pub(super) recalled_at: Option<Instant>,
}

/// The value of [`MODE_ANNOTATION`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ModeAnnotation {
    #[default]
    Missing,
    Cache,
    PassThrough,
    Invalid,
}

impl ModeAnnotation {
    pub(super) fn parse(value: Option<&str>) -> Self {
        match value {
            None => Self::Missing,
            Some("cache") => Self::Cache,
            Some("pass-through") => Self::PassThrough,
            Some(_) => Self::Invalid,
        }
    }
}

impl AgentMode {
    /// Whether the agent's permissions and requests can still change its mode.
    pub(super) fn is_open(&self) -> bool {
        self.reason.is_none() && matches!(self.annotation, ModeAnnotation::Missing | ModeAnnotation::Invalid)
    }

    pub(super) fn state(&self) -> AgentState {
        let is_within = |at: Option<Instant>, time| at.is_some_and(|at| at.elapsed() <= time);
        AgentState {
            mode: self.mode().0,
            is_ahead: self.is_ahead,
            has_restarted: self.has_restarted,
            continues_list: self.lists_at_api_server || is_within(self.listed_at, WATCH_TIME),
            is_recalled: is_within(self.recalled_at, RELIST_TIME),
        }
    }

    /// Returns the mode, and its reason.
    pub(super) fn mode(&self) -> (Mode, &str) {
        match (self.annotation, &self.reason) {
            (ModeAnnotation::Cache, _) => (Mode::PinnedToCache, "its annotation says so"),
            (ModeAnnotation::PassThrough, _) => (Mode::PassThrough, "its annotation says so"),
            (_, Some(reason)) => (Mode::PassThrough, reason),
            _ if self.reviewed.is_empty() => (Mode::Cache, "it has not acted on pods"),
            _ => (Mode::Cache, "it only reads pods"),
        }
    }
}
