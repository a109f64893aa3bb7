//! What an access rule allows its callers.
//!
//! # What a call needs
//!
//! - To distinguish pods, a watch needs `metadata.name`, `metadata.namespace` and `metadata.uid`.
//!   `/Pods/WatchPods` also needs `metadata.deletionTimestamp`.
//! - A selector or a lookup needs the field that it compares, because the result would reveal it. Lookups by
//!   UID, process or cgroup need no visible field.
//! - `Lookup` names the container only if `status.containerStatuses.containerID` and `.name` are visible.
//! - A watch of containers needs the method `watch`, the field `metadata.uid`, and `containerID` in all three
//!   lists of container statuses. It has images only if `image` is visible in all three lists of the spec.
//! - `Watchers` needs `watch`. A restricted caller sees only its own watches there, and no details in
//!   `Status`.
//! - `WhoAmI`, health checks and reflection need no rule.
//!
//! # What stays visible
//!
//! Revisions show that something has changed. A selector on `spec.nodeName` confirms the node name. The
//! creation time of a static pod follows from its other times. `Lookup` names init and ephemeral containers
//! like other containers, and says whether a pod has released its IP. Its errors can contain a pod UID, and
//! can say that a pod uses the host network.

use std::collections::BTreeSet;
use std::sync::Arc;

use pods_api_wire::Mask;

use crate::pod::{Namespace, Selector};

/// An operation that a rule can allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// ListPods.
    List,
    /// GetPod.
    Get,
    /// WatchPods and Watchers.
    Watch,
    /// Lookup.
    Lookup,
    /// The watch of namespaces and the Node.
    Metadata,
}

/// A resource beside the pods that a rule can allow at the Kubernetes API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterResource {
    /// The namespaces of the cluster.
    Namespaces,
    /// The own Node.
    Nodes,
}

/// What a rule allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The grant as the text of a rule, for people and for the libraries. The server only prints it.
    pub rule: Box<str>,
    /// The allowed operations.
    pub operations: BTreeSet<Operation>,
    /// The fields of a pod that the caller can see.
    pub visible_fields: Mask,
    /// The namespaces whose pods are visible. `None` for all.
    pub namespaces: Option<BTreeSet<Namespace>>,
    /// What the caller can read at the Kubernetes API beside the pods.
    pub resources: BTreeSet<ClusterResource>,
}

/// The fields that identify a pod.
const IDENTITY: [&str; 3] = ["metadata.uid", "metadata.namespace", "metadata.name"];

impl Operation {
    /// Every operation.
    pub const ALL: [Self; 5] = [Self::List, Self::Get, Self::Watch, Self::Lookup, Self::Metadata];

    /// The operations that show pods.
    pub(crate) const ON_PODS: [Self; 4] = [Self::List, Self::Get, Self::Watch, Self::Lookup];

    /// The name of the operation in rules.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Get => "get",
            Self::Watch => "watch",
            Self::Lookup => "lookup",
            Self::Metadata => "metadata",
        }
    }
}

impl ClusterResource {
    /// Every resource.
    pub const ALL: [Self; 2] = [Self::Namespaces, Self::Nodes];

    /// The name of the resource in rules.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Namespaces => "namespaces",
            Self::Nodes => "nodes",
        }
    }
}

impl Grant {
    /// Allows every operation, and shows every field of every pod. It has no other resource.
    pub fn of_everything(rule: &str) -> Self {
        Self {
            rule: rule.into(),
            operations: Operation::ALL.into(),
            visible_fields: Mask::All,
            namespaces: None,
            resources: BTreeSet::new(),
        }
    }

    /// Whether an operation is allowed.
    pub fn allows(&self, operation: Operation) -> bool {
        self.operations.contains(&operation)
    }

    /// Whether the pods of a namespace are visible.
    pub fn shows_namespace(&self, namespace: &Namespace) -> bool {
        self.namespaces.as_ref().is_none_or(|shown| shown.contains(namespace))
    }

    /// Whether every operation on pods is allowed, and every field of every pod is visible.
    pub(crate) fn is_unrestricted(&self) -> bool {
        Operation::ON_PODS.into_iter().all(|operation| self.allows(operation))
            && self.visible_fields.is_all()
            && self.namespaces.is_none()
    }

    /// Checks whether all of these fields are visible.
    ///
    /// # Errors
    /// The first hidden field.
    pub fn require_visible<P: AsRef<str>>(&self, paths: impl IntoIterator<Item = P>) -> Result<(), P> {
        if self.visible_fields.is_all() {
            return Ok(());
        }
        match paths.into_iter().find(|path| !self.visible_fields.contains(path.as_ref())) {
            Some(hidden) => Err(hidden),
            None => Ok(()),
        }
    }

    /// Like [`Grant::require_visible`], for a field of each kind of container status. A container appears
    /// before its kind is known.
    pub(crate) fn require_of_containers(&self, field: &str) -> Result<(), String> {
        let kinds = ["container", "initContainer", "ephemeralContainer"];
        self.require_visible(kinds.map(|kind| format!("status.{kind}Statuses.{field}")))
    }

    /// Requires the fields that the stream of containers reveals.
    pub fn require_container_ids(&self) -> Result<(), String> {
        self.require_of_containers("containerID")?;
        self.require_visible(["metadata.uid".to_owned()])
    }

    /// Returns a field that identifies pods and that this rule hides in watches. `None` if there is none.
    pub fn hidden_identity(&self) -> Option<&'static str> {
        if !self.allows(Operation::Watch) {
            return None;
        }
        self.require_visible(IDENTITY).err()
    }

    /// Restricts a selector to the visible pods. `None` selects all pods.
    ///
    /// # Errors
    /// The first hidden field that the selector uses, because the result would reveal its value.
    pub fn selection(&self, selector: Option<Selector>) -> Result<Option<Selector>, String> {
        if let Some(selector) = &selector {
            let namespace = selector.namespace().map(|_| "metadata.namespace".to_owned());
            let labels = selector.keys().map(|key| format!("metadata.labels.`{key}`"));
            let fields = selector.fields().paths().map(str::to_owned);
            self.require_visible(namespace.into_iter().chain(labels).chain(fields))?;
        }

        let Some(namespaces) = &self.namespaces else { return Ok(selector) };
        let shown: Arc<[Namespace]> = namespaces.iter().cloned().collect();
        Ok(Some(selector.unwrap_or_default().within(shown)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::rule::Rule;
    use super::*;
    use crate::pod::FieldSelector;

    fn grant(options: &str) -> Grant {
        Grant::clone(&format!("uid=1,{options}").parse::<Rule>().unwrap().grant)
    }

    fn selector(namespace: Option<&str>, labels: &str) -> Option<Selector> {
        Some(Selector::parse(labels).unwrap().in_namespace(namespace.map(Namespace::from)))
    }

    #[test]
    fn selector_can_only_use_visible_fields() {
        let grant = grant("fields=metadata.name+metadata.labels.`app`");
        assert_eq!(grant.selection(None), Ok(None));
        assert_eq!(grant.selection(selector(None, "app=web")), Ok(selector(None, "app=web")));
        assert_eq!(grant.selection(selector(None, "app=web,!tier")), Err("metadata.labels.`tier`".into()));
        assert_eq!(grant.selection(selector(Some("shop"), "")), Err("metadata.namespace".into()));
        let by_fields =
            |text: &str| Some(Selector::default().with_fields(FieldSelector::parse(text).unwrap()));
        let visible = by_fields("metadata.name=web,spec.nodeName=n1");
        assert_eq!(grant.selection(visible.clone()), Ok(visible));
        assert_eq!(grant.selection(by_fields("status.phase=Running")), Err("status.phase".into()));
        let whole = Grant::of_everything("uid=1");
        assert_eq!(whole.selection(selector(Some("shop"), "!tier")), Ok(selector(Some("shop"), "!tier")));
    }

    #[test]
    fn hidden_identity_is_reported_only_for_watches() {
        assert_eq!(grant("fields=metadata.name").hidden_identity(), Some("metadata.uid"));
        assert_eq!(grant("fields=metadata.uid+metadata.name").hidden_identity(), Some("metadata.namespace"));
        assert_eq!(grant("fields=metadata.name,methods=list+get").hidden_identity(), None);
        for whole in ["fields=metadata", "profile=no-env", "methods=watch"] {
            assert_eq!(grant(whole).hidden_identity(), None, "{whole}");
        }
    }

    #[test]
    fn selection_is_always_restricted_to_visible_namespaces() {
        let grant = grant("namespaces=shop+web");
        for wanted in [None, selector(None, ""), selector(Some("shop"), "")] {
            let selection = grant.selection(wanted).unwrap().unwrap();
            assert!(selection.matches(&"shop".into(), |_| None));
            assert!(!selection.matches(&"kube-system".into(), |_| None));
            assert!(!selection.is_everything());
        }
        let outside = grant.selection(selector(Some("kube-system"), "")).unwrap().unwrap();
        assert!(
            !outside.matches(&"kube-system".into(), |_| None) && !outside.matches(&"shop".into(), |_| None)
        );
    }
}
