//! The store, as far as the tests of the sources need it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use pods_api_core::pod::{SourcePod, Update};
use pods_api_wire::PodView;

/// The pods that the store has after the updates of one source.
#[derive(Debug, Default)]
pub(super) struct StoredPods {
    /// The pods by UID.
    pub(super) pods: BTreeMap<String, SourcePod>,
    /// Whether the store has had all pods of the source.
    pub(super) has_set: bool,
    /// The number of updates that changed a pod, including the first set.
    pub(super) changes: usize,
    /// The UIDs of all removed pods, in order.
    pub(super) removed: Vec<String>,
    pub(super) is_connected: bool,
    pub(super) addresses: Vec<Vec<IpAddr>>,
}

impl StoredPods {
    /// Applies an update. Like the store, ignores pods that have not changed.
    pub(super) fn apply(&mut self, update: Update) {
        match update {
            Update::Set { pods, .. } | Update::Saved { pods } => {
                let uids: BTreeSet<_> = pods.iter().map(|pod| pod.uid.as_str()).collect();
                let gone = self.pods.keys().filter(|uid| !uids.contains(uid.as_str())).cloned().collect();
                self.change_pods(pods, gone);
                self.has_set = true;
            }
            Update::Changes { pods, gone, .. } => {
                assert!(self.has_set, "changes before the first set");
                self.change_pods(pods, gone.iter().map(ToString::to_string).collect());
            }
            Update::Connected(_) => self.is_connected = true,
            Update::Disconnected(_) => self.is_connected = false,
            Update::NodeAddresses(addresses) => self.addresses.push(addresses),
            Update::OtherCluster(_) => {}
            other @ (Update::Shown(_)
            | Update::Terminating(_)
            | Update::SkipRevision
            | Update::Live { .. }
            | Update::LiveSet { .. }) => {
                panic!("unexpected: {other:?}")
            }
        }
    }

    /// Removes the pods with the UIDs in `gone`, stores `pods`, and counts the update if it is a change.
    fn change_pods(&mut self, pods: Vec<SourcePod>, gone: Vec<String>) {
        let uids: BTreeSet<_> = pods.iter().map(|pod| pod.uid.as_str()).collect();
        assert_eq!(uids.len(), pods.len(), "an update has a UID twice");

        let is_first_set = !self.has_set;
        let mut is_change = is_first_set || !gone.is_empty();
        for uid in gone {
            assert!(self.pods.remove(&uid).is_some(), "{uid} did not exist");
            self.removed.push(uid);
        }
        for pod in pods {
            let view = PodView::parse(&pod.pod).unwrap();
            let encoded = (&*view.uid, &*view.namespace, &*view.name);
            assert_eq!(encoded, (pod.uid.as_str(), pod.namespace.as_str(), pod.name.as_str()));
            if self.pods.get(pod.uid.as_str()) != Some(&pod) {
                is_change = true;
            }
            self.pods.insert(pod.uid.to_string(), pod);
        }
        self.changes += usize::from(is_change);
    }
}
