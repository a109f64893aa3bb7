//! Makes an informer list again when its access rule may have changed.
//!
//! Another rule can show other namespaces and annotations, and no event says so. The resource versions are
//! those of the API server, so they do not show under which rule a client has got them. A watch can therefore
//! resume only under a rule under which this server has sent objects.

use std::sync::{Arc, Mutex, Weak};

use pods_api_base::util::lock;
use pods_api_core::access::Grant;
use pods_api_core::objects::ObjectKind;

/// The rules under which callers have read each kind. A changed entry has a new grant. Only the thread `http`
/// locks it.
#[derive(Debug, Default)]
pub(in crate::api::kubernetes) struct ListedRules(Mutex<Vec<(Weak<Grant>, ObjectKind)>>);

impl ListedRules {
    pub(super) fn insert(&self, grant: &Arc<Grant>, kind: ObjectKind) {
        if !self.contains(grant, kind) {
            let mut rules = lock(&self.0);
            rules.retain(|(known, _)| known.strong_count() > 0);
            rules.push((Arc::downgrade(grant), kind));
        }
    }

    pub(super) fn contains(&self, grant: &Arc<Grant>, kind: ObjectKind) -> bool {
        lock(&self.0).iter().any(|(known, of_kind)| known.as_ptr() == Arc::as_ptr(grant) && *of_kind == kind)
    }
}
