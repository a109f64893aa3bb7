//! What the server knows about one service account: the decisions of the API server, and its traffic.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use super::lock;
use super::permissions::Permissions;
use super::review::AccessReviews;
use pods_api_kubernetes::tokens::TokenAccount;

/// How many forwarded resources the report names for one account, and how long a name can be.
const MAX_RESOURCES: usize = 32;
const MAX_RESOURCE_BYTES: usize = 128;

/// Who answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnswerPlace {
    Here,
    Forwarded,
}

/// The requests of an account at one [`AnswerPlace`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Traffic {
    pub requests: u64,
    /// The bytes in the bodies of the responses.
    pub bytes: u64,
}

/// A service account that has an agent on this node. The counters are independent of other memory, so all
/// accesses are relaxed.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Account {
    pub(super) uid: String,
    /// `NAMESPACE/NAME`.
    pub(super) name: String,
    /// Locked for each request, and by the task that saves it.
    #[serde(flatten)]
    pub(super) permissions: Mutex<Permissions>,
    #[serde(skip)]
    pub(super) reviews: AccessReviews,
    /// Locked for each forwarded request, and for a report.
    #[serde(skip)]
    forwarded_resources: Mutex<BTreeSet<String>>,
    #[serde(skip)]
    requests: [AtomicU64; 2],
    #[serde(skip)]
    bytes: [AtomicU64; 2],
    /// Each forwarded watch of all pods has a clone.
    #[serde(skip)]
    pub(super) watches_of_all_pods: Arc<()>,
}

impl AnswerPlace {
    pub const ALL: [Self; 2] = [Self::Here, Self::Forwarded];

    /// The name in metrics.
    pub fn as_str(self) -> &'static str {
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

    /// Records that a request for a resource was forwarded. The caller has chosen the name.
    pub(super) fn note_forwarded(&self, resource: &str) {
        let mut known = lock(&self.forwarded_resources);
        let is_name = (1..=MAX_RESOURCE_BYTES).contains(&resource.len())
            && resource.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-./".contains(&byte));
        if is_name && known.len() < MAX_RESOURCES && !known.contains(resource) {
            known.insert(resource.to_owned());
        }
    }

    pub(super) fn forwarded_resources(&self) -> Vec<String> {
        lock(&self.forwarded_resources).iter().cloned().collect()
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
    use serde_json::json;

    use super::*;

    #[test]
    fn account_in_the_first_format_is_read_and_written() {
        let mut saved = json!({"uid": "u", "name": "shop/agent", "decisions": {"k": {"resource": "pods", "is_allowed": true}}});
        let account: Account = serde_json::from_str(&saved.to_string()).unwrap();
        assert!(lock(&account.permissions).has_any());
        saved["restricted"] = json!([]);
        assert_eq!(json!(account), saved);
    }
}
