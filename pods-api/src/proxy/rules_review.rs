//! Finds out before an agent's first read of pods whether RBAC lets it act on them.
//!
//! One `SelfSubjectRulesReview` lists all that the agent may do in a namespace, ClusterRoles included. It can miss the
//! permissions from other authorizers and in other namespaces. Such an agent changes its mode when it first acts.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::AgentProxy;
use super::accounts::Agent;
use super::attributes::review_request;
use super::freshness::until;
use super::review::{RETRY_DELAY, ReviewError};
use crate::apiserver::Health;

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

    /// Reviews the agent's rules in a namespace unless they are known, and waits a while for the result.
    pub(super) async fn review_rules(self: &Arc<Self>, agent: &Agent, namespace: &str) {
        let starts = agent.pod.mode.send_if_modified(|mode| {
            let is_new = mode.is_open()
                && !mode.reviewed.contains(namespace)
                && !mode.reviewing.contains_key(namespace)
                && mode.reviewed.len() + mode.reviewing.len() < MAX_NAMESPACES
                && namespace.len() <= MAX_NAMESPACE_BYTES;
            is_new && mode.reviewing.insert(namespace.to_owned(), Instant::now() + MAX_WAIT).is_none()
        });
        if starts {
            tokio::spawn(self.clone().run_rules_review(agent.clone(), namespace.to_owned()));
        }
        let deadline = agent.pod.mode.borrow().reviewing.get(namespace).copied();
        if let Some(deadline) = deadline.filter(|_| !self.api_server.is_unreachable()) {
            let mut modes = agent.pod.mode.subscribe();
            let _ =
                timeout_at(deadline, until(&mut modes, |it| it.reviewing.get(namespace) != Some(&deadline)))
                    .await;
        }
    }

    /// Repeats the review until the API server answers, so that it also reaches an agent that only holds a watch.
    async fn run_rules_review(self: Arc<Self>, agent: Agent, namespace: String) {
        let mode = &agent.pod.mode;
        loop {
            let request = review_request(
                "SelfSubjectRulesReview",
                &json!({"namespace": namespace}),
                &agent.authorization,
            );
            let answer = self.send_review(&agent, request).await;
            let health = if matches!(answer, Ok((StatusCode::FORBIDDEN, _))) {
                self.api_server.check().await
            } else {
                self.api_server.health()
            };
            match answer {
                // The agent's next read starts a review with its new token.
                Err(ReviewError::TokenRejected) => break,
                // An API server that starts has not read all roles yet.
                Ok((_, status)) if health != Health::Starting => {
                    if let Some((verb, resource)) = allowed_action(&status["resourceRules"]) {
                        self.require_pass_through(&agent, &format!("RBAC lets it {verb} {resource}"));
                    }
                    mode.send_modify(|mode| mode.reviewed.extend([namespace.clone()]));
                    self.accounts.file.mark_changed();
                    break;
                }
                _ if self.has_token_expired(&agent) => break,
                _ => mode.send_modify(|mode| mode.reviewing.extend([(namespace.clone(), Instant::now())])),
            }
            self.api_server.pause(RETRY_DELAY).await;
        }
        mode.send_if_modified(|mode| mode.reviewing.remove(&namespace).is_some());
    }
}

/// Returns the first of the [`ACTIONS`] that a rule allows, for all pods or for some.
fn allowed_action(rules: &Value) -> Option<(&'static str, &'static str)> {
    let has =
        |list: &Value, name: &str| list.as_array().into_iter().flatten().any(|it| it == name || it == "*");
    ACTIONS.into_iter().find(|(verb, resource)| {
        rules.as_array().into_iter().flatten().any(|rule| {
            has(&rule["apiGroups"], "")
                && has(&rule["verbs"], verb)
                && (has(&rule["resources"], resource)
                    || has(&rule["resources"], &resource.replace("pods", "*")))
        })
    })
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
