//! The service accounts of the deleted pods that may still run. No I/O.
//!
//! A pod that is deleted by force runs until the kubelet stops it, and the store can forget it before that.
//! Without its account, root in such a pod would either wait for good, or be freed from its entry.

use pods_api_base::util::supported_node;
use serde::{Deserialize, Serialize};

use super::entry::AccountName;
use crate::pod::{PodUid, Record};

/// Beyond this, the oldest pods are dropped. Root in them is then asked to retry, as in any unknown pod.
const MAX_PODS: usize = supported_node::PODS;

/// The pods, the oldest first. Usually there are none, because the kubelet stops a pod before it deletes it.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedPods(Vec<DeletedPod>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct DeletedPod {
    uid: Box<str>,
    account: AccountName,
}

impl DeletedPods {
    /// Returns those of these pods, and of the `deleted` ones, that may still run.
    pub fn next<'a>(
        &self,
        deleted: impl IntoIterator<Item = &'a Record>,
        may_run: impl Fn(&PodUid) -> bool,
    ) -> Self {
        let mut next = Self(self.0.clone());
        next.0.retain(|pod| may_run(&PodUid::from(&*pod.uid)));
        for pod in deleted {
            if may_run(pod.uid()) && next.account_of(pod.uid()).is_none() {
                next.0.push(DeletedPod { uid: pod.uid().as_str().into(), account: AccountName::of(pod) });
            }
        }

        let excess = next.0.len().saturating_sub(MAX_PODS);
        next.0.drain(..excess);
        next
    }

    pub(super) fn account_of(&self, uid: &PodUid) -> Option<&AccountName> {
        self.0.iter().find(|pod| *pod.uid == *uid.as_str()).map(|pod| &pod.account)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::pod::testing::{PodSketch, record_of};

    fn pod(uid: &str) -> Arc<Record> {
        record_of(&PodSketch::new(uid).namespace("shop").service_account("web").source_pod(), 1)
    }

    #[test]
    fn pod_is_kept_once_and_only_while_it_may_run() {
        let [running, stopped] = [pod("running"), pod("stopped")];
        let pods = DeletedPods::default().next([&*running, &*stopped, &*running], |uid| uid == running.uid());
        assert_eq!(serde_json::to_string(&pods).unwrap(), r#"[{"uid":"running","account":"shop/web"}]"#);
        assert_eq!(pods.next([], |_| false), DeletedPods::default());
    }

    #[test]
    fn oldest_pod_makes_room() {
        let deleted: Vec<_> = (0..=MAX_PODS).map(|number| pod(&number.to_string())).collect();
        let pods = DeletedPods::default().next(deleted.iter().map(Arc::as_ref), |_| true);
        assert_eq!(pods.0.len(), MAX_PODS);
        assert!(pods.account_of(&"0".into()).is_none() && pods.account_of(&"1".into()).is_some());
    }
}
