//! The pods that the store has from this source. No I/O.
//!
//! The store ignores a pod that has not changed, so the source can send a pod again at any time.

use std::collections::HashMap;

use imbl::OrdSet;
use pods_api_core::pod::{Namespace, PodUid, SourceId, SourcePod, Update, has_kubelet_status};
use pods_api_wire::PodView;

use super::api_pod::{ApiObject, ApiPod};

/// The pods in the store, by the UID that they were sent with.
#[derive(Debug, Default)]
pub(super) struct SentApiPods {
    pods: HashMap<PodUid, ApiObject>,
    namespaces: NamespaceCounts,
}

/// The namespaces of the pods. The cost of a change does not depend on the number of pods.
#[derive(Debug, Default)]
struct NamespaceCounts {
    pods: HashMap<Namespace, usize>,
    /// The keys of `pods`. Clones share its memory.
    names: OrdSet<Namespace>,
    /// Whether the names may have changed since they were last taken.
    is_due: bool,
}

impl NamespaceCounts {
    fn add(&mut self, namespace: &Namespace) {
        let pods = self.pods.entry(namespace.clone()).or_default();
        *pods += 1;
        if *pods == 1 {
            self.names.insert(namespace.clone());
            self.is_due = true;
        }
    }

    fn remove(&mut self, namespace: &Namespace) {
        let Some(pods) = self.pods.get_mut(namespace) else { return };
        *pods -= 1;
        if *pods == 0 {
            self.pods.remove(namespace);
            self.names.remove(namespace);
            self.is_due = true;
        }
    }
}

impl SentApiPods {
    pub(super) fn len(&self) -> usize {
        self.pods.len()
    }

    /// Returns the namespaces of the pods, or `None` if they cannot have changed since the last call.
    pub(super) fn take_namespaces(&mut self) -> Option<OrdSet<Namespace>> {
        let is_due = std::mem::take(&mut self.namespaces.is_due);
        is_due.then(|| self.namespaces.names.clone())
    }

    /// Starts with pods that an earlier process saved. Their namespaces do not count, because a list comes
    /// before any change.
    pub(super) fn restore(&mut self, pods: Vec<SourcePod>) -> Update {
        for pod in &pods {
            // An unreadable pod has no annotations. The store rejects and reports it.
            let view = PodView::parse(&pod.pod).unwrap_or_default();
            let object = ApiObject {
                // Wrong for a mirror pod, whose own UID is not saved. The first list corrects it.
                uid: pod.uid.clone(),
                is_mirror: view.is_static(),
                has_kubelet_status: has_kubelet_status(&pod.pod),
                namespace: pod.namespace.clone(),
                name: pod.name.clone(),
            };
            self.pods.insert(pod.uid.clone(), object);
        }
        Update::Saved { pods }
    }

    /// Handles a new or changed pod.
    pub(super) fn change(&mut self, pod: &ApiPod) -> Option<Update> {
        let pod = self.accept(pod)?;
        Some(Update::Changes { source: SourceId::ApiServer, pods: vec![pod], gone: Vec::new() })
    }

    /// Handles the deletion of a pod.
    pub(super) fn delete(&mut self, pod: &ApiPod) -> Option<Update> {
        // The kubelet may already have replaced a deleted mirror pod. Then the static pod stays.
        if self.pods.get(&pod.uid)?.uid != pod.object.uid {
            return None;
        }
        let deleted = self.pods.remove(&pod.uid)?;
        self.namespaces.remove(&deleted.namespace);
        Some(Update::Changes { source: SourceId::ApiServer, pods: Vec::new(), gone: vec![pod.uid.clone()] })
    }

    /// Replaces all pods with those of a list.
    pub(super) fn replace(&mut self, mut pods: Vec<ApiPod>) -> Update {
        let before = std::mem::take(&mut self.pods);
        self.namespaces = NamespaceCounts { is_due: true, ..NamespaceCounts::default() };
        // If several pods have the same UID, the first one is accepted. So pods of the API server come before
        // mirror pods, then those with a status of the kubelet, and then those that were accepted before.
        pods.sort_by_cached_key(|pod| {
            let is_new = before.get(&pod.uid).is_none_or(|sent| !sent.has_same_name(&pod.object));
            (pod.object.is_mirror, !pod.object.has_kubelet_status, is_new)
        });

        let mut accepted = Vec::new();
        for pod in &pods {
            if let Some(source_pod) = self.accept(pod) {
                accepted.push(source_pod);
            }
        }
        Update::Set { source: SourceId::ApiServer, pods: accepted }
    }

    /// Records a pod and returns it for the store. Returns `None` for a mirror pod with the UID of another
    /// pod.
    ///
    /// Every user who may create pods can create a mirror pod, with the UID of any other pod in its
    /// annotation. Only the kubelet writes the status. So a mirror pod never replaces a pod of the API
    /// server, and replaces a mirror pod with another name only if it has a status and the other one does
    /// not.
    fn accept(&mut self, pod: &ApiPod) -> Option<SourcePod> {
        if pod.object.is_mirror
            && let Some(sent) = self.pods.get(&pod.uid)
        {
            let is_proven = pod.object.has_kubelet_status && !sent.has_kubelet_status;
            let may_replace = sent.is_mirror && (sent.has_same_name(&pod.object) || is_proven);
            if !may_replace {
                return None;
            }
        }
        self.namespaces.add(&pod.object.namespace);
        if let Some(replaced) = self.pods.insert(pod.uid.clone(), pod.object.clone()) {
            self.namespaces.remove(&replaced.namespace);
        }
        Some(pod.to_source_pod())
    }
}

#[cfg(test)]
mod tests {
    use pods_api_proto::k8s::io::api::core::v1::Pod;
    use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;
    use prost::Message as _;

    use super::*;

    fn pod(uid: &str, namespace: &str) -> ApiPod {
        let metadata = ObjectMeta {
            uid: Some(uid.to_owned()),
            name: Some(uid.to_owned()),
            namespace: Some(namespace.to_owned()),
            resource_version: Some("1".to_owned()),
            ..ObjectMeta::default()
        };
        ApiPod::read(&Pod { metadata: Some(metadata), ..Pod::default() }.encode_to_vec().into()).unwrap()
    }

    fn taken(sent: &mut SentApiPods) -> Option<String> {
        Some(sent.take_namespaces()?.iter().map(Namespace::as_str).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn namespaces_are_due_only_after_their_first_and_their_last_pod() {
        let mut sent = SentApiPods::default();
        sent.replace(vec![pod("a", "shop")]);
        assert_eq!(taken(&mut sent).as_deref(), Some("shop"));

        sent.change(&pod("b", "shop"));
        sent.change(&pod("b", "shop"));
        sent.delete(&pod("a", "shop"));
        assert_eq!(taken(&mut sent), None);

        sent.change(&pod("c", "batch"));
        assert_eq!(taken(&mut sent).as_deref(), Some("batch shop"));
        sent.delete(&pod("b", "shop"));
        assert_eq!(taken(&mut sent).as_deref(), Some("batch"));
        sent.replace(Vec::new());
        assert_eq!(taken(&mut sent).as_deref(), Some(""));
    }
}
