//! Decides which of the namespaces and the Node a caller may read as whole objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::admission::Service;
use super::caller::Caller;
use super::refusal::Refusal;
use crate::access::{ClusterResource, Grant};
use crate::objects::ObjectKind;
use crate::pod::Namespace;

/// What a caller sees of the objects of one kind. The default is everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VisibleObjects {
    /// `None` for all objects.
    names: Option<BTreeSet<Namespace>>,
    /// The annotations that are left out.
    pub hidden_annotations: &'static [&'static str],
    /// Whether the errors of the API server are left out. They can name addresses and files of the node.
    pub hides_errors: bool,
}

impl Service {
    /// Returns the grant of a caller that reads a kind.
    ///
    /// # Errors
    /// Its rule or entry does not have that resource.
    pub fn grant_of_objects(&self, caller: &Caller, kind: ObjectKind) -> Result<Arc<Grant>, Refusal> {
        let grant = self.grant(caller)?;
        let resource = match kind {
            ObjectKind::Node => ClusterResource::Nodes,
            ObjectKind::Namespace => ClusterResource::Namespaces,
        };
        if !grant.resources.contains(&resource) {
            let reason = format!("{} (seen as: {})", how_to_allow(caller, grant, resource), caller.peer);
            // kubectl asks for the namespace of each pod that it does not find, so this must raise no alert.
            return Err(Refusal::Forbidden(reason));
        }
        Ok(Arc::clone(grant))
    }
}

impl VisibleObjects {
    pub fn of(grant: &Grant, kind: ObjectKind) -> Self {
        Self {
            names: if kind == ObjectKind::Namespace { grant.namespaces.clone() } else { None },
            hidden_annotations: grant.hidden_copies(),
            hides_errors: !grant.is_unrestricted(),
        }
    }

    /// Whether the object with this name exists for the caller.
    pub fn shows(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }
}

/// Names the setting that allows a resource, beside those that the rule has.
fn how_to_allow(caller: &Caller, grant: &Grant, resource: ClusterResource) -> String {
    let wanted =
        ClusterResource::ALL.into_iter().filter(|it| *it == resource || grant.resources.contains(it));
    let names: Vec<_> = wanted.map(ClusterResource::as_str).collect();
    let resource = resource.as_str();
    match caller.decision().and_then(|decision| decision.entry()) {
        Some(entry) => format!(
            "{resource} is forbidden: the entry {:?} does not have this resource; set resources: [{}] there",
            entry.name,
            names.join(", ")
        ),
        None => format!(
            "{resource} is forbidden: the rule for this caller, --allow {:?}, does not have this resource; give it \
             the option resources={}",
            grant.rule,
            names.join("+")
        ),
    }
}
