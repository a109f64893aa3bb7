//! Finds out before an agent's first read of pods whether RBAC lets it act on them.
//!
//! One `SelfSubjectRulesReview` lists all that the agent may do in a namespace, ClusterRoles included. It can
//! miss the permissions from other authorizers and in other namespaces. Such an agent changes its mode when
//! it first acts.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use pods_api_core::apiserver::Health;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::AgentProxy;
use super::accounts::Agent;
use super::attributes::review_request;
use super::freshness::until;
use super::mode::AgentMode;
use super::review::{RETRY_DELAY, ReviewError};

/// The verbs and the resources with which an agent acts on pods.
const ACTIONS: [(&str, &str); 5] = [
    ("update", "pods"),
    ("patch", "pods"),
    ("update", "pods/status"),
    ("patch", "pods/status"),
    ("get", "pods/log"),
];

/// How long the first read waits for the review. If the review takes longer, the mode changes later.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The pause after the API server, or a gateway before it, has refused the review. That can last for good.
const REFUSAL_DELAY: Duration = Duration::from_secs(600);

/// How many namespaces are reviewed for one agent, and how long their names can be.
const MAX_NAMESPACES: usize = 16;
const MAX_NAMESPACE_BYTES: usize = 63;

impl AgentProxy {
    /// Puts an agent into pass-through for the life of its pod, unless its annotation decides.
    pub(super) fn require_pass_through(&self, agent: &Agent, reason: &str) {
        if agent.pod.mode.borrow().is_open() {
            tracing::info!(
                account = agent.account.name,
                reason,
                "an agent reads its pods from the API server"
            );
            agent.pod.mode.send_modify(|mode| mode.reason = Some(reason.to_owned()));
            self.accounts.file.mark_changed();
        }
    }

    /// Finds out whether RBAC lets the agent act on pods in a namespace, because it must then read them at
    /// the API server instead of the cache.
    ///
    /// Starts a rules review in a task, if one is needed. Waits for a review that is under way, also for that
    /// of another request, but no longer than [`MAX_WAIT`] from its start.
    pub(super) async fn review_rules(self: &Arc<Self>, agent: &Agent, namespace: &str) {
        let starts_review = agent.pod.mode.send_if_modified(|mode| {
            if !needs_review(mode, namespace) {
                return false;
            }
            mode.reviewing.insert(namespace.to_owned(), Instant::now() + MAX_WAIT);
            true
        });
        if starts_review {
            tokio::spawn(self.clone().run_rules_review(agent.clone(), namespace.to_owned()));
        }

        // `reviewing` has an entry while a review is under way, with the time until which requests wait.
        let Some(deadline) = agent.pod.mode.borrow().reviewing.get(namespace).copied() else { return };
        if self.api_server.is_unreachable() {
            return;
        }
        // The task removes the entry when the review ends, and changes its time when an attempt fails.
        let mut modes = agent.pod.mode.subscribe();
        let attempt_ends = until(&mut modes, |mode| mode.reviewing.get(namespace) != Some(&deadline));
        let _ = timeout_at(deadline, attempt_ends).await;
    }

    /// Asks the API server for the agent's RBAC rules in a namespace, and records whether they let it act on
    /// pods. Then removes the namespace from `reviewing`, which wakes the requests that wait for the result.
    ///
    /// Repeats a failed review for as long as the token is valid. An agent that only holds a watch would send
    /// no other request that could start a new one.
    async fn run_rules_review(self: Arc<Self>, agent: Agent, namespace: String) {
        let mode = &agent.pod.mode;
        loop {
            let request = review_request(
                "SelfSubjectRulesReview",
                &json!({"namespace": namespace}),
                &agent.authorization,
            );
            let mut pause = RETRY_DELAY;
            match self.send_review(&agent, request).await {
                Ok((code, status)) => {
                    // An API server that starts has not read all roles yet, so its answer does not count. A
                    // 403 is a sign of that, so it causes a new health check.
                    let health = if code == StatusCode::FORBIDDEN {
                        self.api_server.check().await
                    } else {
                        self.api_server.health()
                    };
                    match health {
                        Health::Starting => {}
                        _ if !code.is_success() => pause = REFUSAL_DELAY,
                        _ => {
                            self.record_rules(&agent, &namespace, &status["resourceRules"]);
                            break;
                        }
                    }
                }
                // The agent's next read starts a review with its new token.
                Err(ReviewError::TokenRejected) => break,
                Err(ReviewError::Failed(_)) => {}
            }
            if self.has_token_expired(&agent) {
                break;
            }

            // Requests wait for the review until this time. Set it to the present, so that they do not wait
            // for the next attempt.
            mode.send_modify(|mode| {
                mode.reviewing.insert(namespace.clone(), Instant::now());
            });
            self.api_server.pause(pause).await;
        }
        mode.send_if_modified(|mode| mode.reviewing.remove(&namespace).is_some());
    }

    /// Marks a namespace as reviewed. Puts the agent into pass-through if the rules let it act on pods.
    fn record_rules(&self, agent: &Agent, namespace: &str, rules: &Value) {
        if let Some((verb, resource)) = allowed_action(rules) {
            self.require_pass_through(agent, &format!("RBAC lets it {verb} {resource}"));
        }
        agent.pod.mode.send_modify(|mode| {
            mode.reviewed.insert(namespace.to_owned());
        });
        self.accounts.file.mark_changed();
    }
}

/// Whether a review in this namespace is new, within the limits, and can still change the mode.
fn needs_review(mode: &AgentMode, namespace: &str) -> bool {
    mode.is_open()
        && !mode.reviewed.contains(namespace)
        && !mode.reviewing.contains_key(namespace)
        && mode.reviewed.len() + mode.reviewing.len() < MAX_NAMESPACES
        && namespace.len() <= MAX_NAMESPACE_BYTES
}

/// Returns the first of the [`ACTIONS`] that a rule allows, for all pods or for some.
fn allowed_action(rules: &Value) -> Option<(&'static str, &'static str)> {
    let rules = rules.as_array()?;
    ACTIONS.into_iter().find(|(verb, resource)| rules.iter().any(|rule| allows(rule, verb, resource)))
}

/// Whether a rule allows a verb on `pods`, or on a subresource such as `pods/log`.
fn allows(rule: &Value, verb: &str, resource: &str) -> bool {
    let has = |list: &str, name: &str| {
        rule[list].as_array().into_iter().flatten().any(|it| it == name || it == "*")
    };
    // A rule can name a subresource of all resources, as in `*/log`.
    let has_resource = || has("resources", resource) || has("resources", &resource.replace("pods", "*"));
    has("apiGroups", "") && has("verbs", verb) && has_resource()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_count_as_in_rbac() {
        for (group, verb, resource, expected) in [
            ("", "get", "pods", None),
            ("", "delete", "*", None),
            ("", "patch", "nodes", None),
            ("metrics.k8s.io", "*", "pods", None),
            ("", "*", "pods", Some(("update", "pods"))),
            ("*", "get", "*", Some(("get", "pods/log"))),
            ("", "patch", "*/status", Some(("patch", "pods/status"))),
        ] {
            let rules = json!([{}, {"apiGroups": [group], "verbs": ["list", verb], "resources": [resource]}]);
            assert_eq!(allowed_action(&rules), expected, "{rules}");
        }
    }
}
