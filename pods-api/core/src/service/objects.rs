//! Decides which of the namespaces and the Node a caller may read as whole objects.
//!
//! No rule hides a part of such an object. An agent can send it to the API server as an update, which would
//! remove that part. And an annotation that is a copy of the object has nothing that the object does not show.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use pods_api_process::lock;

use super::admission::Service;
use super::caller::Caller;
use super::refusal::Refusal;
use crate::access::{AccountName, ClusterResource, Grant};
use crate::objects::{ObjectCache, ObjectKind, ObjectsByName};
use crate::pod::{Namespace, Revision};

/// What a caller sees of the objects of one kind. The default is everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VisibleObjects {
    /// `None` for all objects.
    names: Option<BTreeSet<Namespace>>,
    /// Whether the errors of the API server are left out. They can name addresses and files of the node.
    pub hides_errors: bool,
}

/// Makes an informer of namespaces list again when its grant may have changed.
///
/// Another grant can show other namespaces, and no event says so. The resource versions are those of the API
/// server, so they do not show under which grant a client has got them. A watch can therefore resume only
/// under a grant under which this server has answered a list, or a get of the watched name.
///
/// Only the thread `http` locks it.
#[derive(Debug, Default)]
pub struct NamespaceAnswers(Mutex<Vec<GrantAnswers>>);

/// What this server has answered under one grant.
#[derive(Debug)]
struct GrantAnswers {
    grant: Arc<Grant>,
    /// The account of the entry, and the revision of the store at the last answer. `None` for a rule.
    entry: Option<(AccountName, Revision)>,
    has_list: bool,
    /// The names of the successful gets before the first list.
    gets: BTreeSet<Box<str>>,
}

impl NamespaceAnswers {
    /// Records that a caller with this grant gets a list of namespaces.
    pub fn record_list(&self, service: &Service, caller: &Caller, grant: &Arc<Grant>) {
        self.record(service, caller, grant, |answers| {
            answers.has_list = true;
            answers.gets.clear();
        });
    }

    /// Records that a caller with this grant gets one of the namespaces in `cache`.
    pub fn record_get(
        &self,
        service: &Service,
        caller: &Caller,
        grant: &Arc<Grant>,
        name: &str,
        cache: &ObjectCache,
    ) {
        let namespaces = cache.borrow().objects.clone();
        self.record(service, caller, grant, |answers| answers.add_get(name, &namespaces));
    }

    pub fn has_list(&self, service: &Service, grant: &Grant) -> bool {
        lock(&self.0).iter().any(|answers| answers.has_list && answers.are_of(service, grant))
    }

    pub fn has_get(&self, service: &Service, grant: &Grant, name: &str) -> bool {
        lock(&self.0).iter().any(|answers| answers.gets.contains(name) && answers.are_of(service, grant))
    }

    fn record(
        &self,
        service: &Service,
        caller: &Caller,
        grant: &Arc<Grant>,
        add: impl FnOnce(&mut GrantAnswers),
    ) {
        let account = caller.decision().and_then(|decision| decision.entry()?.account.clone());
        let mut all = lock(&self.0);
        all.retain(|answers| answers.is_current(service));
        let mut answers = match all.iter().position(|answers| answers.grant == *grant) {
            Some(index) => all.swap_remove(index),
            None => GrantAnswers::new(grant.clone()),
        };
        answers.entry = account.map(|account| (account, service.store.load().revision()));
        add(&mut answers);
        all.push(answers);
    }
}

impl GrantAnswers {
    fn new(grant: Arc<Grant>) -> Self {
        Self { grant, entry: None, has_list: false, gets: BTreeSet::new() }
    }

    /// Forgets the names of deleted namespaces once they outnumber the others.
    fn add_get(&mut self, name: &str, namespaces: &ObjectsByName) {
        if !self.has_list {
            self.gets.insert(name.into());
        }
        if self.gets.len() > 2 * namespaces.len() {
            self.gets.retain(|name| namespaces.contains_key(name));
        }
    }

    fn are_of(&self, service: &Service, grant: &Grant) -> bool {
        *self.grant == *grant && self.is_current(service)
    }

    /// An entry can have changed and changed back, and its agent can have listed in between.
    fn is_current(&self, service: &Service) -> bool {
        let entries = service.policy.entries();
        self.entry.as_ref().is_none_or(|(account, revision)| !entries.has_expired(account, *revision))
    }
}

impl Service {
    /// Returns the grant of a caller that reads a kind. `is_get` is whether it asks for a single object.
    ///
    /// # Errors
    /// Its rule or entry does not have that resource.
    pub fn grant_of_objects(
        &self,
        caller: &Caller,
        kind: ObjectKind,
        is_get: bool,
    ) -> Result<Arc<Grant>, Refusal> {
        let grant = self.grant(caller)?;
        let resource = match kind {
            ObjectKind::Node => ClusterResource::Nodes,
            ObjectKind::Namespace => ClusterResource::Namespaces,
        };
        if !grant.resources.contains(&resource) {
            let reason = format!("{} (seen as: {})", how_to_allow(caller, grant, resource), caller.peer);
            let refusal = Refusal::Forbidden(reason);
            // kubectl gets the namespace of each pod that it does not find, so a get must raise no alert.
            return Err(if is_get { refusal } else { self.refuse(caller, refusal) });
        }
        Ok(Arc::clone(grant))
    }
}

impl VisibleObjects {
    pub fn of(grant: &Grant, kind: ObjectKind) -> Self {
        Self {
            names: if kind == ObjectKind::Namespace { grant.namespaces.clone() } else { None },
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::objects::ClusterObject;

    #[test]
    fn gets_of_deleted_namespaces_are_forgotten() {
        let named = |name: &str| {
            let object = json!({"metadata": {"name": name, "resourceVersion": "7"}});
            (
                Box::<str>::from(name),
                Arc::new(ClusterObject::read(serde_json::from_value(object).unwrap()).unwrap()),
            )
        };
        let mut answers = GrantAnswers::new(Arc::new(Grant::of_everything("uid=0")));
        answers.add_get("shop", &ObjectsByName::from_iter([named("shop")]));
        for name in (0..100).map(|number| format!("job-{number}")) {
            answers.add_get(&name, &ObjectsByName::from_iter([named("shop"), named(&name)]));
            assert!(
                answers.gets.len() <= 4 && answers.gets.contains("shop") && answers.gets.contains(&*name)
            );
        }
    }
}
