//! Where a caller runs, as far as the rules and the entries depend on that. No I/O.

use std::sync::OnceLock;

use super::account::AccountName;
use super::identity::Identity;
use super::peer::Peer;
use crate::pod::{PodUid, Snapshot};

/// The pods of the server itself.
#[derive(Debug, Default)]
pub(super) struct OwnPods {
    /// The pod in which this process runs. There, `doctor` must work when no list succeeds. In a node that runs
    /// in a pod, every process seems to be in that pod, which never arrives.
    pub(super) uid: OnceLock<PodUid>,
    /// With these, the pod of a second server counts, too, as in an upgrade without downtime.
    pub(super) accounts: Vec<AccountName>,
}

/// Where a caller runs.
#[derive(Debug)]
pub(super) enum Place<'a> {
    Host,
    Pod(PodOfCaller<'a>),
    Unknown,
}

/// What the server knows about the pod of a caller.
#[derive(Debug)]
pub(super) struct PodOfCaller<'a> {
    pub(super) uid: &'a PodUid,
    /// `None` if the server has not received the pod, or has forgotten it after its deletion.
    pub(super) account: Option<AccountName>,
    /// Whether the pod is in the store, and not deleted.
    pub(super) exists: bool,
    /// Whether the caller is root, and this is a static pod or a pod of the server.
    pub(super) is_node_root: bool,
}

impl<'a> Place<'a> {
    /// Reads the caller's pod. Do that once for all rules, because a pod can have a megabyte of labels.
    pub(super) fn of(peer: &'a Peer, pods: &Snapshot, own: &OwnPods) -> Self {
        let uid = match &peer.identity {
            Identity::Host => return Self::Host,
            Identity::Unknown => return Self::Unknown,
            Identity::Pod { uid, .. } => uid,
        };
        let record = pods.get_or_deleted(uid.as_str());
        let is_own = own.uid.get() == Some(uid);
        let account = match record {
            Some(record) => Some(AccountName::of(record)),
            None if is_own && peer.uid == 0 => own.accounts.first().cloned(),
            None => None,
        };

        let has_own_account = account.as_ref().is_some_and(|account| own.accounts.contains(account));
        let is_static = || is_static_uid(uid) || record.is_some_and(|record| record.is_static());
        let is_node_root = peer.uid == 0 && (is_own || has_own_account || is_static());
        Self::Pod(PodOfCaller { uid, account, exists: pods.get(uid.as_str()).is_some(), is_node_root })
    }
}

/// The API server gives each pod a UUID. Only the kubelet makes such a hash, for a static pod whose manifest has
/// no UID.
fn is_static_uid(uid: &PodUid) -> bool {
    uid.as_str().len() == 32 && uid.as_str().bytes().all(|byte| byte.is_ascii_hexdigit())
}
