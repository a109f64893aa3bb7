//! What the API server has decided about one service account. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::question::{Question, QuestionKey};

/// How many decisions are kept.
const MAX_DECISIONS: usize = 256;

/// How long a right holds while its reviews fail, although the API server is there. An agent can cause such failures
/// itself. A watch of client-go at the API server outlasts its right by up to the same time.
const GRACE: Duration = Duration::from_secs(600);

/// The decisions.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Rights {
    decisions: BTreeMap<QuestionKey, AccessDecision>,
    /// The resources of which an authorizer has denied a part, although it allows the broad question.
    #[serde(default)]
    restricted: BTreeSet<String>,
    /// Whether the API server has allowed a forwarded request that needs a role.
    #[serde(skip)]
    pub(super) has_forwarded_right: bool,
}

/// An answer of the API server to a question.
#[derive(Debug, Serialize, Deserialize)]
struct AccessDecision {
    resource: String,
    is_allowed: bool,
    /// `None` for a saved decision.
    #[serde(skip)]
    asked: Option<Instant>,
    /// When the decision has first served instead of a failed review.
    #[serde(skip)]
    doubted: Option<Instant>,
}

impl Rights {
    /// Whether the account has shown a right that an account without roles lacks.
    pub(super) fn has_any(&self) -> bool {
        self.has_forwarded_right || self.decisions.values().any(|it| it.is_allowed && !it.resource.is_empty())
    }

    /// The last decision about a question.
    fn last(&self, question: &Question) -> Option<bool> {
        self.decisions.get(&question.key()).map(|known| known.is_allowed)
    }

    /// The last decision and its age. `None` if this process has not asked.
    pub(super) fn with_age(&self, question: &Question) -> Option<(bool, Duration)> {
        let known = self.decisions.get(&question.key())?;
        Some((known.is_allowed, known.asked?.elapsed()))
    }

    /// Stores a decision, which also shows that the token works. Returns whether there is something new to save.
    pub(super) fn record(&mut self, question: &Question, is_allowed: bool, asked: Instant) -> bool {
        let mut is_new = self.insert(&Question::TOKEN, true, asked);
        if !is_allowed {
            if *question != question.broad() && self.last(&question.broad()) == Some(true) {
                is_new |= self.restricted.insert(question.resource.to_owned());
            }
            // If one right is gone, an outage must not bring back the others.
            if self.last(question) == Some(true) {
                self.decisions.retain(|_, known| !known.is_allowed || known.resource != question.resource);
            }
        }
        self.insert(question, is_allowed, asked) || is_new
    }

    /// Whether release 0.2.0 has saved that the API server rejects a token of the account, and none has worked since.
    pub(super) fn has_saved_rejection(&self) -> bool {
        self.last(&Question::TOKEN) == Some(false)
    }

    /// The decision while the API server is away. Only then does a broad decision serve for every account.
    pub(super) fn in_outage(&self, question: &Question) -> Option<bool> {
        let broad =
            || self.last(&question.broad()).filter(|it| *it && !self.restricted.contains(question.resource));
        self.last(&self.deciding(question)).or_else(broad)
    }

    /// The decision while reviews fail for another reason. The grace begins again after an outage.
    pub(super) fn in_grace(
        &mut self,
        question: &Question,
        last_away: Option<Instant>,
        now: Instant,
    ) -> Option<bool> {
        let key = self.deciding(question).key();
        let known = self.decisions.get_mut(&key)?;
        let doubted = *known.doubted.get_or_insert(now);
        let start = last_away.map_or(doubted, |away| away.max(doubted));
        (!known.is_allowed || now < start + GRACE).then_some(known.is_allowed)
    }

    /// The question whose decision counts for this one.
    pub(super) fn deciding(&self, question: &Question) -> Question {
        let reads_all =
            [question.of_everything(), question.broad()].iter().all(|it| self.last(it) == Some(true));
        if reads_all { question.broad() } else { question.clone() }
    }

    fn insert(&mut self, question: &Question, is_allowed: bool, asked: Instant) -> bool {
        let resource = question.resource.to_owned();
        let decision = AccessDecision { resource, is_allowed, asked: Some(asked), doubted: None };
        let last = self.decisions.insert(question.key(), decision);
        if self.decisions.len() > MAX_DECISIONS {
            // Many names of one resource must not evict the decisions about another.
            let oldest = self.decisions.iter().min_by_key(|(_, known)| {
                (known.asked == Some(asked), known.resource != question.resource, known.asked)
            });
            oldest.map(|(key, _)| key.clone()).map(|key| self.decisions.remove(&key));
        }
        last.is_none_or(|last| last.is_allowed != is_allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `VERB RESOURCE`, with an optional name.
    fn question(text: &'static str) -> Question {
        let mut words = text.split(' ');
        let [verb, resource, name] = [(); 3].map(|()| words.next().unwrap_or_default());
        Question { verb, resource, name: name.to_owned(), ..Question::default() }
    }

    fn rights(decisions: &[(&'static str, bool)]) -> Rights {
        let mut rights = Rights::default();
        for (text, is_allowed) in decisions {
            rights.record(&question(text), *is_allowed, Instant::now());
        }
        rights
    }

    #[test]
    fn withdrawn_right_drops_the_other_rights_to_its_resource() {
        let mut rights =
            rights(&[("list pods", true), ("watch pods", true), ("get nodes", true), ("get pods", false)]);
        assert!(!rights.record(&question("watch pods"), true, Instant::now()), "nothing new to save");
        assert_eq!(rights.in_outage(&question("list pods")), Some(true), "it never had the denied right");
        rights.record(&question("watch pods"), false, Instant::now());
        assert_eq!(rights.in_outage(&question("list pods")), None);
        assert_eq!(rights.in_outage(&question("get nodes")), Some(true));
    }

    #[test]
    fn broad_get_serves_only_in_an_outage_and_never_after_a_denial() {
        let mut rights = rights(&[("list nodes", true), ("list pods", false), ("get pods", true)]);
        assert_eq!(rights.in_outage(&question("get pods web")), Some(true));
        assert_eq!(rights.in_grace(&question("get pods web"), None, Instant::now()), None);
        rights.record(&question("get pods guarded"), false, Instant::now());
        for number in 0..2 * MAX_DECISIONS {
            rights.record(
                &Question { name: number.to_string(), ..question("get pods") },
                true,
                Instant::now(),
            );
        }
        rights.record(&question("get pods"), true, Instant::now());
        assert_eq!(rights.decisions.len(), MAX_DECISIONS);
        assert_eq!(rights.in_outage(&question("get pods guarded")), None, "although the denial is evicted");
        assert_eq!(rights.in_outage(&question("list nodes")), Some(true));
    }

    #[test]
    fn failing_reviews_keep_a_right_only_for_the_grace() {
        let (mut rights, start) = (rights(&[("watch pods", true)]), Instant::now());
        assert_eq!(rights.in_grace(&question("watch pods a"), None, start), Some(true));
        assert_eq!(rights.in_grace(&question("watch pods b"), None, start + GRACE), None);
        assert_eq!(
            rights.in_grace(&question("watch pods b"), Some(start + GRACE / 2), start + GRACE),
            Some(true)
        );
    }
}
