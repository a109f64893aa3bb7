//! Whether an agent gets the pods of this node from the cache, or from the API server (*pass-through*). No I/O.
//!
//! Pods from the cache have the resource versions of this server, and an earlier status. An update of such a pod
//! conflicts, and a request for the log of its new container can get that of the previous one. So an agent that acts on
//! pods is in pass-through. It stays there for the life of its pod, except in an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::account::AnswerPlace;
use super::availability::Availability;
use super::route::PodScope;
use super::target::{RequestTarget, VersionOrigin};

/// The annotation with which a pod chooses its mode.
pub(super) const MODE_ANNOTATION: &str = "pods-api/mode";

/// How long after a 410 an informer lists again, at the latest. client-go waits for up to a minute.
const RELIST_TIME: Duration = Duration::from_secs(120);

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
    /// Whether it has sent a list that the cache cannot answer. Its watches then continue such lists at the API server.
    #[serde(skip)]
    pub(super) lists_at_api_server: bool,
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
    /// Whether the agent's rights and requests can still change its mode.
    pub(super) fn is_open(&self) -> bool {
        self.reason.is_none() && matches!(self.annotation, ModeAnnotation::Missing | ModeAnnotation::Invalid)
    }

    /// Returns who answers the agent's reads of pods, and why.
    pub(super) fn place(&self, availability: Availability) -> (AnswerPlace, &str) {
        use AnswerPlace::{Forwarded, Here};
        match (self.annotation, &self.reason) {
            _ if availability.is_outage => (Here, "the API server is unhealthy or unreachable"),
            _ if availability.is_cache_stale => (Forwarded, "the cache is stale"),
            (ModeAnnotation::Cache, _) => (Here, "its annotation says so"),
            (ModeAnnotation::PassThrough, _) => (Forwarded, "its annotation says so"),
            (_, Some(reason)) => (Forwarded, reason),
            _ if self.reviewed.is_empty() => (Here, "it has not acted on pods"),
            _ => (Here, "it only reads pods"),
        }
    }

    /// Whether a read of pods needs the API server, whatever the agent's mode.
    pub(super) fn needs_api_server(&self, target: &RequestTarget, scope: PodScope) -> bool {
        if !target.is_understood {
            // Such an agent lists from the cache again after each 410, so its watch would never begin.
            return !(self.annotation == ModeAnnotation::Cache && target.needs_own_history());
        }
        target.version == VersionOrigin::ApiServer
            && match (scope, target.is_watch) {
                (PodScope::Unlimited | PodScope::Name, _) => true,
                // Otherwise, the watch gets 410, which brings an informer back to the cache.
                (_, true) => self.lists_at_api_server && target.needs_history(),
                // That informer then lists with its last version.
                (_, false) => {
                    target.needs_history() || self.recalled_at.is_none_or(|at| at.elapsed() > RELIST_TIME)
                }
            }
    }
}
