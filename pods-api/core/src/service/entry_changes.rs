//! What a change of its entry means for a caller: its connections end, and it must read all pods again.
//!
//! A watch that resumed would keep the pods that the new entry hides, and lack those that it adds. So each
//! revision that the caller can have got under the old entry expires for its account. The store then skips a
//! revision, so that the next list has a valid one even if no pod changes.

use super::admission::Service;
use super::caller::Caller;
use crate::access::{AccountName, Decision};
use crate::pod::{Revision, Update};

impl Service {
    /// Whether a change of the entries has outdated what the policy has decided about a caller. If so, its
    /// connection must send no more pods, and end.
    pub fn check_outdated(&self, caller: &Caller) -> bool {
        let Some(decision) = caller.decision() else { return false };
        let pods = self.store.load();
        if !self.policy.is_outdated(decision, &caller.peer, &pods) {
            return false;
        }
        // The connection can have sent events since the change.
        let pod = caller.peer.pod().and_then(|uid| pods.get_or_deleted(uid.as_str()));
        let account = pod.map(|pod| AccountName::of(pod));
        self.expire_revisions(account.or_else(|| decision.account().cloned()));
        true
    }

    /// Lets all revisions up to the current one expire for these accounts.
    pub fn expire_revisions(&self, accounts: impl IntoIterator<Item = AccountName>) {
        let revision = self.store.load().revision();
        for account in accounts {
            self.policy.entries().expire_revisions(account, revision);
        }
        // If the queue is full, the updates in it advance the revision.
        let _ = self.store.updates().try_send(Update::SkipRevision);
    }

    /// Whether the caller's entry has been the same since a revision.
    pub fn can_resume(&self, caller: &Caller, revision: Revision) -> bool {
        let account = caller.decision().and_then(Decision::account);
        account.is_none_or(|account| !self.policy.entries().has_expired(account, revision))
    }
}
