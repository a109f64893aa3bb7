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

/// How long a permission holds while its reviews fail, although the API server is there. An agent can cause
/// such failures itself. A watch of client-go at the API server outlasts its permission by up to the same
/// time.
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
    verb: &'static str,
    #[serde(skip)]
    subresource: &'static str,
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

    /// Whether the last decision about exactly these attributes has allowed them. `None` if there is none.
    fn last(&self, wanted: &Attributes) -> Option<bool> {
        self.decisions.get(&wanted.key()).map(|known| known.is_allowed)
    }

    /// Returns the next read of the resource of `wanted` that has no stored decision, or `None` if all have
    /// one. The caller reviews that read and calls again, so that an outage later finds a decision for each.
    ///
    /// These reads are get, list and watch in the whole cluster. If a Role allows `wanted`, they are also the
    /// same three in its namespace.
    pub(super) fn to_learn(&self, wanted: &Attributes) -> Option<Attributes> {
        // The review of a token is about no resource.
        if wanted.resource.is_empty() {
            return None;
        }
        let reads_in = |namespace: &str| {
            READ_VERBS.map(|verb| Attributes {
                verb,
                resource: wanted.resource,
                namespace: namespace.to_owned(),
                ..Attributes::default()
            })
        };

        // For a subresource, they are the list of the resource, and the same verb on that subresource.
        let mut reads = if wanted.subresource.is_empty() {
            reads_in("").to_vec()
        } else {
            vec![wanted.of_everything(), wanted.broad()]
        };

        let is_denied_in_cluster = || self.last(&wanted.broad()) == Some(false);
        let is_allowed = || self.last(wanted) == Some(true);
        let is_from_role = !wanted.namespace.is_empty() && is_denied_in_cluster() && is_allowed();
        if is_from_role {
            reads.extend(reads_in(&wanted.namespace));
        }
        reads.into_iter().find(|read| self.last(read).is_none())
    }

    /// Returns the one access review that a request for `wanted` needs, or `None` if recent decisions allow
    /// it. A denial is never reused, so that a new role works at once. Neither is any decision unless
    /// `is_token_valid`, which says that the API server has recently accepted the request's token.
    ///
    /// Suppose that an account may get and list pods in the whole cluster, and gets one pod after another.
    /// The first get needs a review of its own pod. The second renews the permission to list all pods, and
    /// the third that to get any pod. While those two are recent, further gets need no review.
    pub(super) fn to_renew(&self, wanted: &Attributes, is_token_valid: bool) -> Option<Attributes> {
        let is_recent_grant = |decision: &AccessDecision| {
            is_token_valid && decision.is_allowed && decision.asked.is_some_and(|at| at.elapsed() < LIFETIME)
        };
        let is_recently_allowed =
            |attributes: &Attributes| self.decisions.get(&attributes.key()).is_some_and(is_recent_grant);
        if is_recently_allowed(wanted) {
            return None;
        }
        // Unless the account may read all objects anyway, an authorizer can deny a single one.
        if !self.reads_all(wanted) {
            return Some(wanted.clone());
        }

        // Two decisions together serve for every name. `broad` is the same verb in the whole cluster.
        // `everything` is the read that returns all objects at once, which is a list for a get.
        let broad = wanted.broad();
        let everything = wanted.of_everything();
        if is_recently_allowed(&everything) {
            return if is_recently_allowed(&broad) { None } else { Some(broad) };
        }
        // For a list or a watch, the two are the same, so one review renews both.
        if everything == broad {
            return Some(everything);
        }

        // A single get is reviewed as it is. If a get was allowed a moment ago, more are likely to follow, so
        // begin to renew the two decisions that serve for all of them.
        let continues_series =
            self.decisions.values().any(|decision| decision.has_verb_of(wanted) && is_recent_grant(decision));
        if continues_series { Some(everything) } else { Some(wanted.clone()) }
    }

    /// Stores the result of an access review that began at `asked`, and drops the decisions that it calls
    /// into question. Returns whether there is something new to save.
    pub(super) fn record(&mut self, wanted: &Attributes, is_allowed: bool, asked: Instant) -> bool {
        // Any decision shows that the API server accepts the token.
        let is_token_new = self.insert(&Attributes::TOKEN, true, asked);

        let grants_resource = |known: &AccessDecision| known.is_allowed && known.resource == wanted.resource;
        let is_first_grant = is_allowed && !self.decisions.values().any(grants_resource);
        // The request is denied, although the stored decision that counts for it has allowed it.
        let is_withdrawal = !is_allowed && self.last(&self.deciding(wanted)) == Some(true);
        let mut is_restriction_new = false;
        if is_first_grant {
            // The account has its first permission for this resource. The new role can allow the other verbs,
            // too. So drop the denials for the whole cluster, which are then reviewed again.
            for key in broad_keys(wanted.resource) {
                self.decisions.remove(&key);
            }
        } else if is_withdrawal {
            // The account may have lost a whole role. Drop all its permissions for this resource, so that
            // none of them serves in an outage.
            self.decisions.retain(|_, known| !grants_resource(known));
        } else if !is_allowed && self.is_allowed_in_general(wanted) {
            // The verb is allowed in the cluster or the namespace, but an authorizer denies this request. So
            // in an outage, the general permission must not serve for requests without a decision.
            is_restriction_new = self.restricted.insert(wanted.resource.to_owned());
        }

        let is_denial_over = is_allowed && self.last(wanted) == Some(false);
        let is_decision_new = self.insert(wanted, is_allowed, asked);
        if is_denial_over && !self.may_have_narrow_denial(wanted.resource) {
            // The denial had another cause, such as a binding that was missing for a moment.
            self.restricted.remove(wanted.resource);
        }
        is_token_new || is_restriction_new || is_decision_new
    }

    /// Whether a part of the resource is denied, or such a decision may have been evicted.
    fn may_have_narrow_denial(&self, resource: &'static str) -> bool {
        let broad = broad_keys(resource);
        let mut denials = self.decisions.iter().filter(|(_, it)| !it.is_allowed && it.resource == resource);
        self.decisions.len() >= MAX_DECISIONS || denials.any(|(key, _)| !broad.contains(key))
    }

    /// The resources for which only a decision about the very request serves in an outage.
    pub(super) fn restricted(&self) -> impl Iterator<Item = &str> {
        self.restricted.iter().map(String::as_str)
    }

    /// Whether release 0.2.0 has saved that the API server rejects a token of the account, and none has
    /// worked since.
    pub(super) fn has_saved_rejection(&self) -> bool {
        self.last(&Attributes::TOKEN) == Some(false)
    }

    /// The decision while the API server is unreachable. Only then does a broad decision serve for every
    /// account.
    pub(super) fn in_outage(&self, wanted: &Attributes) -> Option<bool> {
        if let Some(is_allowed) = self.last(&self.deciding(wanted)) {
            return Some(is_allowed);
        }
        let is_covered = self.is_allowed_in_general(wanted) && !self.restricted.contains(wanted.resource);
        if is_covered { Some(true) } else { None }
    }

    /// The decision while reviews fail although the API server is reachable. A denial holds for any time, and
    /// a permission for [`GRACE`] from its first such use. The grace begins again after an outage.
    pub(super) fn in_grace(
        &mut self,
        wanted: &Attributes,
        last_unreachable: Option<Instant>,
        now: Instant,
    ) -> Option<bool> {
        let key = self.deciding(wanted).key();
        let known = self.decisions.get_mut(&key)?;
        let kept_since = *known.kept_since.get_or_insert(now);
        if !known.is_allowed {
            return Some(false);
        }
        let grace_start = last_unreachable.map_or(kept_since, |at| at.max(kept_since));
        if now < grace_start + GRACE { Some(true) } else { None }
    }

    /// The attributes whose decision counts for these.
    pub(super) fn deciding(&self, wanted: &Attributes) -> Attributes {
        if self.reads_all(wanted) { wanted.broad() } else { wanted.clone() }
    }

    /// Whether the account may read every object of the resource at once, and use this verb on all of them.
    fn reads_all(&self, wanted: &Attributes) -> bool {
        [wanted.of_everything(), wanted.broad()].iter().all(|it| self.last(it) == Some(true))
    }

    /// Whether the verb is allowed in the whole cluster, or in the whole namespace.
    fn is_allowed_in_general(&self, wanted: &Attributes) -> bool {
        let in_namespace = Attributes { namespace: wanted.namespace.clone(), ..wanted.broad() };
        [wanted.broad(), in_namespace].iter().any(|it| self.last(it) == Some(true))
    }

    /// Stores a decision. Returns whether it is the first about these attributes, or differs from the last.
    fn insert(&mut self, wanted: &Attributes, is_allowed: bool, asked: Instant) -> bool {
        let decision = AccessDecision {
            resource: wanted.resource.to_owned(),
            verb: wanted.verb,
            subresource: wanted.subresource,
            is_allowed,
            asked: Some(asked),
            kept_since: None,
        };
        let last = self.decisions.insert(wanted.key(), decision);
        if self.decisions.len() > MAX_DECISIONS {
            self.evict_one(wanted.resource, asked);
        }
        last.is_none_or(|last| last.is_allowed != is_allowed)
    }

    /// Makes room for a decision about `resource`, whose review began at `asked`.
    ///
    /// Many names of one resource must not evict the broad decisions, or those about another resource.
    fn evict_one(&mut self, resource: &'static str, asked: Instant) {
        let broad = broad_keys(resource);
        // Each of these properties protects a decision more than the next. Among equals, the oldest goes.
        let least_needed = self.decisions.iter().min_by_key(|(key, known)| {
            let is_of_this_review = known.asked == Some(asked);
            let is_broad = broad.contains(key);
            let is_of_other_resource = known.resource != resource;
            (is_of_this_review, is_broad, is_of_other_resource, known.asked)
        });
        if let Some((key, _)) = least_needed {
            let key = key.clone();
            self.decisions.remove(&key);
        }
    }
}

impl AccessDecision {
    /// Whether this is about the same verb, resource and subresource.
    fn has_verb_of(&self, wanted: &Attributes) -> bool {
        self.resource == wanted.resource && self.verb == wanted.verb && self.subresource == wanted.subresource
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
    fn broad_get_serves_again_when_the_last_denial_has_ended() {
        let mut permissions = permissions(&[
            ("get pods", true),
            ("list pods", false),
            ("get pods a", false),
            ("get pods b", false),
            ("get pods a", true),
        ]);
        assert_eq!(permissions.in_outage(&attributes("get pods web")), None);
        permissions.record(&attributes("get pods b"), true, Instant::now());
        assert_eq!(permissions.in_outage(&attributes("get pods web")), Some(true));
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
