//! What the policy has decided about a caller.

use std::sync::Arc;

use super::account::AccountName;
use super::entry::Entry;
use super::grant::Grant;
use super::usage::UsageMeter;

/// The policy's decision about a caller. Unless it is provisional, only a change of the entries can outdate
/// it.
#[derive(Debug, Clone)]
pub struct Decision {
    /// What the caller may do. `None` if nothing admits it.
    pub grant: Option<Arc<Grant>>,
    /// Counts for the rule or the entry that has decided.
    pub(crate) meter: UsageMeter,
    /// `None` if no entry can ever apply to the caller.
    pub(super) binding: Option<Binding>,
    /// Whether a rule was passed over because the server lacks the caller's pod. Root of the node does not
    /// wait for that pod, but the rule must apply once it has arrived.
    pub(crate) is_provisional: bool,
}

/// What the entries said about a caller in a pod.
#[derive(Debug, Clone)]
pub(super) struct Binding {
    /// `None` if the server did not have the pod.
    pub(super) account: Option<AccountName>,
    pub(super) entry: Option<Arc<Entry>>,
}

/// The server does not know a caller's pod yet. Or it does not know whether the caller runs in a pod, which
/// does not change later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Undecided {
    /// This rule may be about the caller.
    Rule(Arc<Grant>),
    /// An entry may be about the caller.
    Entries,
    /// Nothing admits this root of the node now, but a rule about its pod may. It is denied meanwhile, because it
    /// never waits.
    DeniedForNow,
}

impl Decision {
    /// The caller's service account, if an entry for it would apply.
    pub(crate) fn account(&self) -> Option<&AccountName> {
        self.binding.as_ref()?.account.as_ref()
    }

    /// The entry that has admitted or denied the caller.
    pub(crate) fn entry(&self) -> Option<&Arc<Entry>> {
        self.binding.as_ref()?.entry.as_ref()
    }
}
