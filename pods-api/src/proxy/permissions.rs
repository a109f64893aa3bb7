//! What the API server has decided about one service account. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::attributes::{Attributes, AttributesKey};

/// For how long new requests use a permission without a review. The API server accepts a token for as long.
pub(super) const LIFETIME: Duration = Duration::from_secs(10);

const READ_VERBS: [&str; 3] = ["get", "list", "watch"];

/// How many decisions are kept.
const MAX_DECISIONS: usize = 256;

/// How long a permission holds while its reviews fail, although the API server is there. An agent can cause such failures
/// itself. A watch of client-go at the API server outlasts its permission by up to the same time.
const GRACE: Duration = Duration::from_secs(600);

/// The decisions.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Permissions {
    decisions: BTreeMap<AttributesKey, AccessDecision>,
    /// The resources of which an authorizer has denied a part, although it allows the verb in general.
    #[serde(default)]
    restricted: BTreeSet<String>,
    /// Whether the API server has allowed a forwarded request that needs a role.
    #[serde(skip)]
    pub(super) has_forwarded_permission: bool,
}

/// The result of an access review.
#[derive(Debug, Serialize, Deserialize)]
struct AccessDecision {
    resource: String,
    is_allowed: bool,
    #[serde(skip)]
    verb: (&'static str, &'static str),
    /// `None` for a saved decision.
    #[serde(skip)]
    asked: Option<Instant>,
    /// When the decision has first served instead of a failed review.
    #[serde(skip)]
    kept_since: Option<Instant>,
}

impl Permissions {
    /// Whether the account has shown a permission that an account without roles lacks.
    pub(super) fn has_any(&self) -> bool {
        self.has_forwarded_permission
            || self.decisions.values().any(|it| it.is_allowed && !it.resource.is_empty())
    }

    fn last(&self, wanted: &Attributes) -> Option<bool> {
        self.decisions.get(&wanted.key()).map(|known| known.is_allowed)
    }

    /// A verb that has no decision yet: in the whole cluster, and in the namespace of a permission from a Role.
    pub(super) fn to_learn(&self, wanted: &Attributes) -> Option<Attributes> {
        let reads = |namespace: &str| {
            READ_VERBS.map(|verb| Attributes {
                verb,
                resource: wanted.resource,
                namespace: namespace.to_owned(),
                ..Attributes::default()
            })
        };
        let mut all = match (wanted.resource, wanted.subresource) {
            ("", _) => return None,
            (_, "") => reads("").to_vec(),
            _ => vec![wanted.of_everything(), wanted.broad()],
        };
        if !wanted.namespace.is_empty()
            && self.last(&wanted.broad()) == Some(false)
            && self.last(wanted) == Some(true)
        {
            all.extend(reads(&wanted.namespace));
        }
        all.into_iter().find(|attributes| self.last(attributes).is_none())
    }

    /// The one review that a request needs. `None` if recent decisions allow it. A denial is never reused, so that a new
    /// role works at once.
    ///
    /// The broad decision serves for a get only together with that about a list. So a series of gets begins with a review
    /// of its own pod, the next two renew one of these each, and the others need none.
    pub(super) fn to_renew(&self, wanted: &Attributes, is_token_valid: bool) -> Option<Attributes> {
        let is_recent = |it: &AccessDecision| {
            is_token_valid && it.is_allowed && it.asked.is_some_and(|at| at.elapsed() < LIFETIME)
        };
        let is_renewed =
            |attributes: &Attributes| self.decisions.get(&attributes.key()).is_some_and(is_recent);
        let has_verb = |it: &AccessDecision| {
            it.resource == wanted.resource && it.verb == (wanted.verb, wanted.subresource)
        };
        let (broad, everything) = (wanted.broad(), wanted.of_everything());
        match self.reads_all(wanted) {
            _ if is_renewed(wanted) => None,
            true if is_renewed(&everything) => Some(broad).filter(|broad| !is_renewed(broad)),
            true if everything == broad
                || self.decisions.values().any(|it| has_verb(it) && is_recent(it)) =>
            {
                Some(everything)
            }
            _ => Some(wanted.clone()),
        }
    }

    /// Stores a decision, which also shows that the token works. Returns whether there is something new to save.
    pub(super) fn record(&mut self, wanted: &Attributes, is_allowed: bool, asked: Instant) -> bool {
        let mut is_new = self.insert(&Attributes::TOKEN, true, asked);
        let is_granted = |known: &AccessDecision| known.is_allowed && known.resource == wanted.resource;
        if is_allowed && !self.decisions.values().any(is_granted) {
            // The role is new, and can have the other verbs, too.
            for key in broad_keys(wanted.resource) {
                self.decisions.remove(&key);
            }
        } else if !is_allowed && self.last(&self.deciding(wanted)) == Some(true) {
            // If one permission is gone, an outage must not bring back the others.
            self.decisions.retain(|_, known| !is_granted(known));
        } else if !is_allowed && self.is_allowed_in_general(wanted) {
            is_new |= self.restricted.insert(wanted.resource.to_owned());
        }
        self.insert(wanted, is_allowed, asked) || is_new
    }

    /// Whether release 0.2.0 has saved that the API server rejects a token of the account, and none has worked since.
    pub(super) fn has_saved_rejection(&self) -> bool {
        self.last(&Attributes::TOKEN) == Some(false)
    }

    /// The decision while the API server is unreachable. Only then does a broad decision serve for every account.
    pub(super) fn in_outage(&self, wanted: &Attributes) -> Option<bool> {
        let in_general = || self.is_allowed_in_general(wanted) && !self.restricted.contains(wanted.resource);
        self.last(&self.deciding(wanted)).or_else(|| in_general().then_some(true))
    }

    /// The decision while reviews fail for another reason. The grace begins again after an outage.
    pub(super) fn in_grace(
        &mut self,
        wanted: &Attributes,
        last_unreachable: Option<Instant>,
        now: Instant,
    ) -> Option<bool> {
        let key = self.deciding(wanted).key();
        let known = self.decisions.get_mut(&key)?;
        let kept_since = *known.kept_since.get_or_insert(now);
        let start = last_unreachable.map_or(kept_since, |at| at.max(kept_since));
        (!known.is_allowed || now < start + GRACE).then_some(known.is_allowed)
    }

    /// The attributes whose decision counts for these.
    pub(super) fn deciding(&self, wanted: &Attributes) -> Attributes {
        if self.reads_all(wanted) { wanted.broad() } else { wanted.clone() }
    }

    fn reads_all(&self, wanted: &Attributes) -> bool {
        [wanted.of_everything(), wanted.broad()].iter().all(|it| self.last(it) == Some(true))
    }

    /// Whether the verb is allowed in the whole cluster, or in the whole namespace.
    fn is_allowed_in_general(&self, wanted: &Attributes) -> bool {
        let in_namespace = Attributes { namespace: wanted.namespace.clone(), ..wanted.broad() };
        [wanted.broad(), in_namespace].iter().any(|it| self.last(it) == Some(true))
    }

    fn insert(&mut self, wanted: &Attributes, is_allowed: bool, asked: Instant) -> bool {
        let (resource, verb) = (wanted.resource.to_owned(), (wanted.verb, wanted.subresource));
        let decision = AccessDecision { resource, verb, is_allowed, asked: Some(asked), kept_since: None };
        let last = self.decisions.insert(wanted.key(), decision);
        if self.decisions.len() > MAX_DECISIONS {
            // Many names of one resource must not evict the broad decisions, or those about another resource.
            let broad = broad_keys(wanted.resource);
            let oldest = self.decisions.iter().min_by_key(|(key, known)| {
                (
                    known.asked == Some(asked),
                    broad.contains(key),
                    known.resource != wanted.resource,
                    known.asked,
                )
            });
            oldest.map(|(key, _)| key.clone()).map(|key| self.decisions.remove(&key));
        }
        last.is_none_or(|last| last.is_allowed != is_allowed)
    }
}

fn broad_keys(resource: &'static str) -> [AttributesKey; 3] {
    READ_VERBS.map(|verb| Attributes { verb, resource, ..Attributes::default() }.key())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `VERB RESOURCE`, with an optional name.
    fn attributes(text: &'static str) -> Attributes {
        let mut words = text.split(' ');
        let [verb, resource, name] = [(); 3].map(|()| words.next().unwrap_or_default());
        Attributes { verb, resource, name: name.to_owned(), ..Attributes::default() }
    }

    fn permissions(decisions: &[(&'static str, bool)]) -> Permissions {
        let mut permissions = Permissions::default();
        for (text, is_allowed) in decisions {
            permissions.record(&attributes(text), *is_allowed, Instant::now());
        }
        permissions
    }

    #[test]
    fn withdrawn_permission_drops_the_other_permissions_to_its_resource() {
        let mut permissions = permissions(&[
            ("list pods", true),
            ("watch pods", true),
            ("get nodes", true),
            ("get pods", false),
        ]);
        assert!(!permissions.record(&attributes("watch pods"), true, Instant::now()), "nothing new to save");
        assert_eq!(
            permissions.in_outage(&attributes("list pods")),
            Some(true),
            "it never had the denied permission"
        );
        permissions.record(&attributes("watch pods"), false, Instant::now());
        assert_eq!(permissions.in_outage(&attributes("list pods")), None);
        assert_eq!(permissions.in_outage(&attributes("get nodes")), Some(true));
    }

    #[test]
    fn broad_get_serves_only_in_an_outage_and_never_after_a_denial() {
        let mut permissions = permissions(&[("list nodes", true), ("get pods", true), ("list pods", false)]);
        assert_eq!(permissions.in_outage(&attributes("get pods web")), Some(true));
        assert_eq!(permissions.in_grace(&attributes("get pods web"), None, Instant::now()), None);
        permissions.record(&attributes("get pods guarded"), false, Instant::now());
        for number in 0..2 * MAX_DECISIONS {
            permissions.record(
                &Attributes { name: number.to_string(), ..attributes("get pods") },
                true,
                Instant::now(),
            );
        }
        permissions.record(&attributes("get pods"), true, Instant::now());
        assert_eq!(permissions.decisions.len(), MAX_DECISIONS);
        assert_eq!(
            permissions.in_outage(&attributes("get pods guarded")),
            None,
            "although the denial is evicted"
        );
        assert_eq!(permissions.in_outage(&attributes("list nodes")), Some(true));
    }

    #[test]
    fn failing_reviews_keep_a_permission_only_for_the_grace() {
        let (mut permissions, start) = (permissions(&[("watch pods", true)]), Instant::now());
        assert_eq!(permissions.in_grace(&attributes("watch pods a"), None, start), Some(true));
        assert_eq!(permissions.in_grace(&attributes("watch pods b"), None, start + GRACE), None);
        assert_eq!(
            permissions.in_grace(&attributes("watch pods b"), Some(start + GRACE / 2), start + GRACE),
            Some(true)
        );
    }
}
