//! Decides which of the namespaces and the Node a caller may read as whole objects.

use std::collections::BTreeSet;

use super::admission::Service;
use super::caller::Caller;
use super::refusal::Refusal;
use crate::access::{ClusterResource, Grant};
use crate::objects::ObjectKind;
use crate::pod::Namespace;

/// What a caller sees of the objects of one kind. The default is everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct VisibleObjects {
    /// `None` for all objects.
    names: Option<BTreeSet<Namespace>>,
    /// The annotations that are left out.
    pub(crate) hidden_annotations: &'static [&'static str],
    /// Whether the errors of the API server are left out. They can name addresses and files of the node.
    pub(crate) hides_errors: bool,
}

impl Service {
    /// Returns what the rule of a caller shows of a kind.
    ///
    /// # Errors
    /// The rule does not have that resource.
    pub(crate) fn visible_objects(
        &self,
        caller: &Caller,
        kind: ObjectKind,
    ) -> Result<VisibleObjects, Refusal> {
        let grant = self.grant(caller)?;
        let resource = match kind {
            ObjectKind::Node => ClusterResource::Nodes,
            ObjectKind::Namespace => ClusterResource::Namespaces,
        };
        if !grant.resources.contains(&resource) {
            let reason = format!("{} (seen as: {})", how_to_allow(grant, resource), caller.peer);
            return Err(self.refuse(caller, Refusal::Forbidden(reason)));
        }
        Ok(VisibleObjects::of(grant, kind))
    }
}

impl VisibleObjects {
    pub(crate) fn of(grant: &Grant, kind: ObjectKind) -> Self {
        Self {
            names: if kind == ObjectKind::Namespace { grant.namespaces.clone() } else { None },
            hidden_annotations: grant.hidden_copies(),
            hides_errors: !grant.is_unrestricted(),
        }
    }

    /// Whether the object with this name exists for the caller.
    pub(crate) fn shows(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }
}

/// Names the setting that allows a resource, beside those that the rule has.
fn how_to_allow(grant: &Grant, resource: ClusterResource) -> String {
    let wanted =
        ClusterResource::ALL.into_iter().filter(|it| *it == resource || grant.resources.contains(it));
    let names: Vec<_> = wanted.map(ClusterResource::as_str).collect();
    format!(
        "{} is forbidden: the rule for this caller, {:?}, does not have this resource; set resources: [{}] in its \
         entry, or resources={} in its --allow rule",
        resource.as_str(),
        grant.rule,
        names.join(", "),
        names.join("+"),
    )
}
