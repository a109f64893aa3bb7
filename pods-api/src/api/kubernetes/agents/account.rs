//! What the server knows about one service account: the decisions of the API server, and its traffic.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::lock;
use crate::api::kubernetes::tokens::TokenAccount;

/// How many decisions about one account are kept.
const MAX_DECISIONS: usize = 256;

/// Identifies a question. It is a digest, so that long selectors take no memory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct QuestionKey(pub(super) String);

/// An answer of the API server to a question.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct AccessDecision {
    pub(super) resource: String,
    pub(super) is_allowed: bool,
    /// When the server must ask again. A saved decision has expired.
    #[serde(skip, default = "Instant::now")]
    pub(super) expires: Instant,
}

/// Who answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnswerPlace {
    Here,
    Forwarded,
}

/// The requests of an account at one [`AnswerPlace`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) requests: u64,
    /// The bytes in the bodies of the responses.
    pub(crate) bytes: u64,
}

/// A service account that has an agent on this node. The counters are independent of other memory, so all accesses are
/// relaxed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Account {
    pub(super) uid: String,
    /// `NAMESPACE/NAME`.
    pub(super) name: String,
    /// Locked for each request, and by the task that saves it.
    decisions: Mutex<BTreeMap<QuestionKey, AccessDecision>>,
    /// Locked while a request asks the API server, so that the others use its answer.
    #[serde(skip)]
    pub(super) asking: tokio::sync::Mutex<()>,
    #[serde(skip)]
    requests: [AtomicU64; 2],
    #[serde(skip)]
    bytes: [AtomicU64; 2],
    /// Each forwarded watch of all pods has a clone.
    #[serde(skip)]
    pub(super) watches_of_all_pods: Arc<()>,
}

impl AnswerPlace {
    pub(crate) const ALL: [Self; 2] = [Self::Here, Self::Forwarded];

    /// The name in metrics.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Here => "here",
            Self::Forwarded => "forwarded",
        }
    }
}

impl Account {
    pub(super) fn new(TokenAccount { uid, name }: &TokenAccount) -> Self {
        Self { uid: uid.clone(), name: name.clone(), ..Self::default() }
    }

    /// The last decision about a question. It may have expired.
    pub(super) fn decision(&self, question: &QuestionKey) -> Option<AccessDecision> {
        lock(&self.decisions).get(question).cloned()
    }

    /// Stores a decision. Returns whether it differs from the last one.
    pub(super) fn record(&self, question: QuestionKey, decision: AccessDecision) -> bool {
        let was_allowed = self.decision(&question).map(|last| last.is_allowed);
        if was_allowed == Some(true) && !decision.is_allowed {
            self.forget_rights(&decision.resource);
        }
        let mut decisions = lock(&self.decisions);
        if was_allowed.is_none() && decisions.len() >= MAX_DECISIONS {
            let evicted = decisions.iter().min_by_key(|(_, known)| (known.is_allowed, known.expires));
            evicted.map(|(key, _)| key.clone()).map(|key| decisions.remove(&key));
        }
        let is_new = was_allowed != Some(decision.is_allowed);
        decisions.insert(question, decision);
        is_new
    }

    /// Drops all that was allowed for a resource. If one right is gone, an outage must not bring back the others.
    pub(super) fn forget_rights(&self, resource: &str) {
        lock(&self.decisions).retain(|_, known| !known.is_allowed || known.resource != resource);
    }

    pub(super) fn count_request(&self, place: AnswerPlace) {
        self.requests[place as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_bytes(&self, place: AnswerPlace, bytes: usize) {
        self.bytes[place as usize].fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn traffic(&self, place: AnswerPlace) -> Traffic {
        let read = |counters: &[AtomicU64; 2]| counters[place as usize].load(Ordering::Relaxed);
        Traffic { requests: read(&self.requests), bytes: read(&self.bytes) }
    }

    /// Whether a watch of all pods of the cluster is open at the API server.
    pub(super) fn watches_all_pods(&self) -> bool {
        Arc::strong_count(&self.watches_of_all_pods) > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> QuestionKey {
        QuestionKey(text.to_owned())
    }

    fn decision(resource: &str, is_allowed: bool) -> AccessDecision {
        AccessDecision { resource: resource.to_owned(), is_allowed, expires: Instant::now() }
    }

    #[test]
    fn withdrawn_right_drops_the_other_rights_to_its_resource() {
        let account = Account::default();
        for (question, resource) in [("list pods", "pods"), ("watch pods", "pods"), ("get nodes", "nodes")] {
            assert!(account.record(key(question), decision(resource, true)));
        }
        assert!(!account.record(key("watch pods"), decision("pods", true)), "nothing new to save");
        account.record(key("get pods"), decision("pods", false));
        assert!(account.decision(&key("list pods")).is_some(), "it never had that right");
        account.record(key("watch pods"), decision("pods", false));
        assert!(account.decision(&key("list pods")).is_none());
        assert!(account.decision(&key("get nodes")).unwrap().is_allowed);
    }

    #[test]
    fn denials_are_evicted_before_rights() {
        let account = Account::default();
        account.record(key("list pods"), decision("pods", true));
        for number in 0..2 * MAX_DECISIONS {
            account.record(key(&number.to_string()), decision("pods", false));
        }
        assert_eq!(lock(&account.decisions).len(), MAX_DECISIONS);
        assert!(account.decision(&key("list pods")).is_some());
    }
}
