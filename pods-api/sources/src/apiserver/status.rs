//! The status of the source, for `/readyz`, metrics and tests.

use std::time::{Instant, SystemTime};

use pods_api_core::apiserver::{ApiUser, RestartReason};
use pods_api_process::durations::{describe_next_attempt, format_age};

/// The first minor version of Kubernetes that has constrained impersonation by default.
const FIRST_WITH_IMPERSONATION: u32 = 36;

/// The state of the source at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct ApiServerReport {
    /// As whom the source reads the pods and the Node.
    pub identity: ApiUser,
    /// The number of pods in the store.
    pub pods: usize,
    /// Whether the API server has ever sent a pod. This proves that the node's name is correct.
    pub has_had_pods: bool,
    /// When an earlier process saved these pods. `None` if they come from the API server.
    pub saved_at: Option<SystemTime>,
    /// Whether a watch is open, or ended normally and is being reopened.
    pub is_connected: bool,
    /// When `is_connected` last changed.
    pub since: Instant,
    /// When the API server last sent a list, or a message of the watch.
    pub last_response: Option<Instant>,
    /// If connected, why the API server sends no changes. Else why there is no connection, and how to fix it.
    pub problem: Option<String>,
    /// Whether that problem is a list that does not fit into the memory.
    pub is_list_refused: bool,
    /// Whether the last attempt to read the pods has ended with the status 403.
    pub is_forbidden: bool,
    /// When the next attempt to connect begins. `None` before the first one has failed.
    pub next_attempt: Option<Instant>,
    /// The message to show if the server cannot get the Node object.
    pub restriction: Option<String>,
    /// The minor version of the node's kubelet, by its Node. The API server is at least as new.
    pub kubelet_minor_version: Option<u32>,
    /// The number of lists.
    pub lists: u64,
    /// The number of opened watches.
    pub watches: u64,
    /// The number of ended connections by reason, in the order of [`RestartReason::ALL`].
    pub restarts: [u64; RestartReason::ALL.len()],
}

impl ApiServerReport {
    /// The report before the first connection.
    pub(super) fn new(identity: ApiUser, now: Instant) -> Self {
        Self {
            identity,
            pods: 0,
            has_had_pods: false,
            saved_at: None,
            is_connected: false,
            since: now,
            last_response: None,
            problem: None,
            is_list_refused: false,
            is_forbidden: false,
            next_attempt: None,
            restriction: None,
            kubelet_minor_version: None,
            lists: 0,
            watches: 0,
            restarts: [0; RestartReason::ALL.len()],
        }
    }

    /// The number of connections that ended for one reason.
    pub fn restarts(&self, reason: RestartReason) -> u64 {
        self.restarts[reason as usize]
    }

    /// Whether the store has all pods of the node, from the API server or from an earlier process.
    pub fn is_synced(&self) -> bool {
        self.lists > 0 || self.saved_at.is_some()
    }

    /// Whether the source receives the pods of this node.
    pub fn works(&self) -> bool {
        self.is_connected && self.problem.is_none() && !self.may_have_wrong_node_name()
    }

    /// Whether the API server has never let the source read as its node, and still refuses that.
    ///
    /// The server is then not ready, so that a rollout stops in a cluster without constrained impersonation.
    /// Saved pods prove nothing here, because each upgrade has them.
    pub fn is_impersonation_refused(&self) -> bool {
        self.identity.is_node() && self.is_forbidden && self.lists == 0
    }

    /// Whether the source reads as itself, although the cluster is new enough to let it read as its node.
    pub fn could_impersonate_node(&self) -> bool {
        let is_new_enough = self.kubelet_minor_version.is_some_and(|minor| minor >= FIRST_WITH_IMPERSONATION);
        is_new_enough && !self.identity.is_node()
    }

    /// Without the Node object, an empty list is the only sign of a wrong name. But a token can impersonate
    /// only the node of its pod.
    fn may_have_wrong_node_name(&self) -> bool {
        self.is_connected && !self.has_had_pods && self.restriction.is_some() && !self.identity.is_node()
    }

    /// Describes the source in one line.
    pub fn summary(&self, now: Instant) -> String {
        let connection = if self.is_connected { "connected" } else { "not connected" };
        let mut text = format!("{} pods, {connection} for {}", self.pods, format_age(self.since, now));
        if let Some(age) = self.saved_at.and_then(|saved_at| saved_at.elapsed().ok()) {
            text = format!("{text}, saved {} ago", format_age(now, now + age));
        }
        if let Some(last) = self.last_response {
            text = format!("{text}, last response {} ago", format_age(last, now));
        }
        if !self.is_connected {
            text = format!("{text}, {}", describe_next_attempt(self.next_attempt, now));
        }
        text = format!("{text}, {}", self.identity.describe());
        for detail in self.problem.iter().chain(&self.restriction) {
            text = format!("{text}; {detail}");
        }
        if self.may_have_wrong_node_name() {
            text += "; the node has no pods, so its name may be wrong: check --node-name";
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn next_attempt_is_shown_only_without_a_connection() {
        let now = Instant::now();
        let mut report = ApiServerReport::new(ApiUser::Own, now);
        assert_eq!(report.summary(now), "0 pods, not connected for 0s, trying now, reads as itself");
        report.next_attempt = Some(now + Duration::from_secs(7));
        report.problem = Some("no route".to_owned());
        assert_eq!(
            report.summary(now),
            "0 pods, not connected for 0s, next attempt in 7s, reads as itself; no route"
        );
        (report.is_connected, report.problem) = (true, None);
        assert_eq!(
            report.summary(now + Duration::from_secs(612)),
            "0 pods, connected for 10m, reads as itself"
        );
    }
}
