//! Finds out before an agent's first read of pods whether RBAC lets it act on them.
//!
//! One `SelfSubjectRulesReview` lists all that the agent may do in a namespace, ClusterRoles included. It can miss the
//! rights from other authorizers and in other namespaces. Such an agent changes its mode when it first acts.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use super::AgentProxy;
use super::accounts::Agent;
use super::availability::until;
use super::health::ApiServerHealth;
use super::question::review_request;
use super::review::REVIEW_TIMEOUT;
use crate::util::dial::retry_delays;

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

const MAX_ANSWER_BYTES: usize = 1 << 20;

/// The delays after which a failed review is repeated.
const FIRST_DELAY: Duration = Duration::from_secs(5);
const MAX_DELAY: Duration = Duration::from_secs(120);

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
        if let Some(deadline) = deadline.filter(|_| !self.link.is_away()) {
            let mut modes = agent.pod.mode.subscribe();
            let _ =
                timeout_at(deadline, until(&mut modes, |it| it.reviewing.get(namespace) != Some(&deadline)))
                    .await;
        }
    }

    /// Repeats the review until the API server answers, so that it also reaches an agent that only holds a watch.
    async fn run_rules_review(self: Arc<Self>, agent: Agent, namespace: String) {
        let mode = &agent.pod.mode;
        for delay in retry_delays(FIRST_DELAY, MAX_DELAY) {
            let answer = timeout(REVIEW_TIMEOUT, self.ask_for_rules(&agent, &namespace)).await;
            let health = if matches!(answer, Ok(Some((403, _)))) {
                self.link.check().await
            } else {
                self.link.health()
            };
            match answer {
                // The agent's next read starts a review with its new token.
                Ok(Some((401, _))) => break,
                // An API server that starts has not read all roles yet.
                Ok(Some((..429, rules))) if health != ApiServerHealth::Starting => {
                    if let Some((verb, resource)) = allowed_action(&rules) {
                        self.require_pass_through(&agent, &format!("RBAC lets it {verb} {resource}"));
                    }
                    mode.send_modify(|mode| mode.reviewed.extend([namespace.clone()]));
                    self.accounts.file.mark_changed();
                    break;
                }
                _ if agent.token_expires <= SystemTime::now() => break,
                _ => mode.send_modify(|mode| mode.reviewing.extend([(namespace.clone(), Instant::now())])),
            }
            self.link.pause(delay).await;
        }
        mode.send_if_modified(|mode| mode.reviewing.remove(&namespace).is_some());
    }

    /// Returns the status of the response, and the rules in it.
    async fn ask_for_rules(&self, agent: &Agent, namespace: &str) -> Option<(u16, Value)> {
        let request =
            review_request("SelfSubjectRulesReview", &json!({"namespace": namespace}), &agent.authorization);
        let (head, body) = self.link.send_shared(agent, request).await.ok()?.into_parts();
        let text = axum::body::to_bytes(body, MAX_ANSWER_BYTES).await.ok()?;
        let answer: Value = serde_json::from_slice(&text).unwrap_or_default();
        Some((head.status.as_u16(), answer["status"]["resourceRules"].clone()))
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
