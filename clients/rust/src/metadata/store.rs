//! The namespaces, the Node and the cluster's UID of a cache. No I/O and no locks.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use pods_api_proto::podsapi::v1::ObjectKind;
use tokio::sync::watch;

use crate::{Error, ObjectMetadata, Options};

const NOT_SENT: &str = "the server has not sent the namespaces and the Node yet";

/// An equal object is never replaced, so pointers show changes.
#[derive(Debug, Default)]
pub(super) struct Objects {
    pub(super) namespaces: HashMap<String, Arc<ObjectMetadata>>,
    pub(super) node: Option<Arc<ObjectMetadata>>,
    pub(super) cluster_uid: Option<Arc<str>>,
}

#[derive(Debug, Default)]
pub(crate) struct MetadataStore {
    pub(super) objects: Objects,
    of_namespaces: KindState,
    of_node: KindState,
    /// The number of the cache's pods in each namespace, with the deleted ones.
    pods: HashMap<String, usize>,
    /// The namespaces that the server has removed, and that stay for these pods.
    removed: HashSet<String>,
    /// Tells the wait for the first sync why it waits. `None` once the server has sent the objects, or has
    /// refused to.
    pub(crate) first_answer: watch::Sender<Option<Error>>,
    /// Notifies the readers of changes.
    pub(super) changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct KindState {
    is_wanted: bool,
    /// Why the objects can be outdated, or are not known.
    problem: Option<Error>,
    /// Why an object is missing. It is made in advance, so that a read allocates nothing.
    reason: Arc<str>,
}

impl MetadataStore {
    pub(crate) fn new(options: &Options) -> Self {
        let state = |is_wanted, reason: &str| KindState { is_wanted, problem: None, reason: reason.into() };
        let mut store = Self {
            of_namespaces: state(options.has_namespaces, "call Options::with_namespaces"),
            of_node: state(options.has_node, "call Options::with_node"),
            ..Self::default()
        };
        if options.has_namespaces || options.has_node {
            let problem = Error::MetadataStale(NOT_SENT.into());
            store.first_answer.send_replace(Some(problem.clone()));
            store.fail(&problem);
        }
        store
    }

    pub(crate) fn namespace(&self, name: &str) -> Result<Arc<ObjectMetadata>, Error> {
        self.objects.namespaces.get(name).cloned().ok_or_else(|| self.of_namespaces.not_known())
    }

    pub(super) fn node(&self) -> Result<Arc<ObjectMetadata>, Error> {
        self.objects.node.clone().ok_or_else(|| self.of_node.not_known())
    }

    pub(super) fn cluster_uid(&self) -> Result<Arc<str>, Error> {
        self.objects.cluster_uid.clone().ok_or_else(|| self.of_namespaces.not_known())
    }

    pub(super) fn problem(&self) -> Option<Error> {
        self.of_namespaces.problem.as_ref().or(self.of_node.problem.as_ref()).cloned()
    }

    pub(crate) fn set_problem(&mut self, kind: ObjectKind, problem: Option<Error>) {
        let state = if kind == ObjectKind::Node { &mut self.of_node } else { &mut self.of_namespaces };
        if state.is_wanted {
            state.reason = match &problem {
                Some(problem) => problem.to_string().into(),
                None => "the server has not sent this object".into(),
            };
            state.problem = problem;
        }
    }

    /// Notes why the cache has no stream. A refusal ends the wait for the first sync.
    pub(super) fn fail(&mut self, error: &Error) {
        self.set_problem(ObjectKind::Namespace, Some(error.clone()));
        self.set_problem(ObjectKind::Node, Some(error.clone()));
        let keeps_waiting = self.first_answer.borrow().is_some() && !error.is_refusal();
        self.first_answer.send_replace(keeps_waiting.then(|| error.clone()));
    }

    pub(crate) fn put(&mut self, kind: ObjectKind, object: ObjectMetadata) {
        if kind == ObjectKind::Node {
            if self.objects.node.as_deref() != Some(&object) {
                self.objects.node = Some(object.into());
            }
        } else {
            self.removed.remove(&object.name);
            if self.objects.namespaces.get(&object.name).map(Arc::as_ref) != Some(&object) {
                self.objects.namespaces.insert(object.name.clone(), object.into());
            }
        }
        self.changed.send_replace(());
    }

    pub(crate) fn remove(&mut self, kind: ObjectKind, name: &str) {
        if kind == ObjectKind::Node {
            self.objects.node = None;
        } else if self.pods.contains_key(name) {
            self.removed.insert(name.to_owned());
        } else {
            self.objects.namespaces.remove(name);
        }
        self.changed.send_replace(());
    }

    /// Makes these the objects of a kind, by their names.
    pub(super) fn replace(&mut self, kind: ObjectKind, listed: HashMap<String, ObjectMetadata>) {
        let names: Vec<_> = if kind == ObjectKind::Node {
            self.objects.node.iter().map(|node| node.name.clone()).collect()
        } else {
            self.objects.namespaces.keys().cloned().collect()
        };
        for name in names.iter().filter(|name| !listed.contains_key(*name)) {
            self.remove(kind, name);
        }
        for object in listed.into_values() {
            self.put(kind, object);
        }
    }

    /// An empty UID is not known.
    pub(crate) fn set_cluster_uid(&mut self, uid: &str) {
        self.objects.cluster_uid = (!uid.is_empty()).then(|| uid.into());
        self.changed.send_replace(());
    }

    /// Notes that the cache has one pod more or less in a namespace.
    pub(crate) fn count_pod(&mut self, namespace: &str, is_added: bool) {
        match (self.pods.get_mut(namespace), is_added) {
            (None, true) => {
                self.pods.insert(namespace.to_owned(), 1);
            }
            (Some(count), true) => *count += 1,
            (Some(count @ 2..), false) => *count -= 1,
            (_, false) => {
                self.pods.remove(namespace);
                if self.removed.remove(namespace) {
                    self.remove(ObjectKind::Namespace, namespace);
                }
            }
        }
    }
}

impl KindState {
    fn not_known(&self) -> Error {
        Error::NotKnown(self.reason.clone())
    }
}
