//! The namespaces, the Node and the cluster's UID of a cache. No I/O and no locks.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use pods_api_proto::podsapi::v1::ObjectKind;
use tokio::sync::watch;

use super::pod_namespaces::{PodNamespaces, Told};
use super::view::MetadataView;
use crate::{Error, ObjectMetadata, Options, Pod, PodExt as _};

const NOT_SENT: &str = "the server has not sent the namespaces and the Node yet";
const UNDECIDED: &str = "the server cannot tell which namespace of this name the pod belongs to";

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
    of_namespaces: Kind,
    of_node: Kind,
    /// The number of the cache's pods in each namespace, with the deleted ones.
    pods: HashMap<String, usize>,
    /// The namespaces that the server has removed, and that stay for these pods.
    removed: HashSet<String>,
    /// The same for the Node, which stays for all pods.
    is_node_removed: bool,
    pub(crate) of_pods: PodNamespaces,
    /// [`UNDECIDED`]. It is made in advance, so that a read allocates nothing.
    undecided: Arc<str>,
    /// Tells the wait for the first sync why it waits. `None` once the server has sent the objects, or has
    /// refused to.
    pub(crate) first_answer: watch::Sender<Option<Error>>,
    /// What each reader knows, by its number.
    pub(super) views: HashMap<u64, MetadataView>,
}

#[derive(Debug, Default)]
struct Kind {
    is_wanted: bool,
    state: KindState,
    /// Why an object is missing. It is made in advance, so that a read allocates nothing.
    reason: Arc<str>,
}

/// What the cache knows about one kind.
#[derive(Debug, Clone, Default)]
pub(crate) enum KindState {
    /// The stream has neither sent a status nor failed.
    #[default]
    Awaited,
    Current,
    /// The server does not follow the API server, or the cache has no stream. The last known objects stay.
    Stale(Error),
    /// The API server refuses the server. The cache has no objects.
    Forbidden(Error),
    /// The server refuses the agent. The cache has no objects.
    Denied(Error),
}

impl MetadataStore {
    pub(crate) fn new(options: &Options) -> Self {
        let kind = |is_wanted, reason: &str| Kind { is_wanted, reason: reason.into(), ..Kind::default() };
        let mut store = Self {
            of_namespaces: kind(options.has_namespaces, "call Options::with_namespaces"),
            of_node: kind(options.has_node, "call Options::with_node"),
            undecided: UNDECIDED.into(),
            ..Self::default()
        };
        store.await_answer();
        store
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.of_namespaces.is_wanted || self.of_node.is_wanted
    }

    pub(crate) fn namespace(&self, name: &str) -> Result<Arc<ObjectMetadata>, Error> {
        self.objects.namespaces.get(name).cloned().ok_or_else(|| self.of_namespaces.not_known())
    }

    /// The namespace that the server has by this name.
    pub(crate) fn at_server(&self, name: &str) -> Option<&Arc<ObjectMetadata>> {
        self.objects.namespaces.get(name).filter(|_| !self.removed.contains(name))
    }

    pub(crate) fn namespace_state(&self) -> &KindState {
        &self.of_namespaces.state
    }

    pub(crate) fn namespace_of(&self, pod: &str) -> Result<Arc<ObjectMetadata>, Error> {
        match (&self.of_namespaces.state, self.of_pods.get(pod)) {
            (KindState::Forbidden(_), _) | (_, Told::Nothing) => Err(self.of_namespaces.not_known()),
            (_, Told::Unknown) => Err(Error::NotKnown(self.undecided.clone())),
            (_, Told::Namespace(namespace)) => Ok(namespace.clone()),
        }
    }

    /// Whether the cache lacks the namespace of a pod, and is about to get it.
    pub(crate) fn expects_namespace_of(&self, pod: &Pod) -> bool {
        match self.of_namespaces.state {
            // The access rule can hide the name.
            _ if pod.namespace().is_empty() => false,
            KindState::Awaited => true,
            KindState::Current => matches!(self.of_pods.get(pod.uid()), Told::Nothing),
            _ => false,
        }
    }

    pub(super) fn node(&self) -> Result<Arc<ObjectMetadata>, Error> {
        self.objects.node.clone().ok_or_else(|| self.of_node.not_known())
    }

    pub(super) fn cluster_uid(&self) -> Result<Arc<str>, Error> {
        self.objects.cluster_uid.clone().ok_or_else(|| self.of_namespaces.not_known())
    }

    pub(super) fn problem(&self) -> Option<Error> {
        let mut wanted = [&self.of_namespaces, &self.of_node].into_iter().filter(|kind| kind.is_wanted);
        wanted.find_map(|kind| kind.state.problem())
    }

    /// Drops the objects of the kind if the state is a refusal.
    pub(super) fn set_state(&mut self, kind: ObjectKind, state: KindState) {
        let own = if kind == ObjectKind::Node { &mut self.of_node } else { &mut self.of_namespaces };
        if !own.is_wanted {
            return;
        }
        own.reason = match state.problem() {
            Some(problem) => problem.to_string().into(),
            None => "the server has not sent this object".into(),
        };
        own.state = state;
        if !matches!(own.state, KindState::Forbidden(_) | KindState::Denied(_)) {
            return;
        }

        if kind == ObjectKind::Node {
            self.objects.node = None;
            self.is_node_removed = false;
        } else {
            for name in self.objects.namespaces.keys().cloned().collect::<Vec<_>>() {
                self.set_namespace(&name, None);
            }
            self.objects.cluster_uid = None;
            self.removed.clear();
            self.of_pods = PodNamespaces::default();
        }
        self.wake_readers();
    }

    pub(crate) fn set_states(&mut self, state: &KindState) {
        self.set_state(ObjectKind::Namespace, state.clone());
        self.set_state(ObjectKind::Node, state.clone());
    }

    /// Notes why the cache has no stream. A refusal ends the wait for the first sync.
    pub(crate) fn fail(&mut self, error: &Error) {
        self.set_states(&KindState::after(error.clone()));
        let keeps_waiting = self.first_answer.borrow().is_some() && !error.is_refusal();
        self.first_answer.send_replace(keeps_waiting.then(|| error.clone()));
    }

    /// After a denial, lets pods and the first sync wait for the next answer, as they do at the start. Returns
    /// whether there was one.
    pub(crate) fn await_after_denial(&mut self) -> bool {
        let is_denied = [&self.of_namespaces, &self.of_node]
            .iter()
            .any(|kind| matches!(kind.state, KindState::Denied(_)));
        if is_denied {
            self.await_answer();
        }
        is_denied
    }

    fn await_answer(&mut self) {
        self.set_states(&KindState::Awaited);
        self.first_answer.send_replace(self.problem());
    }

    pub(crate) fn put(&mut self, kind: ObjectKind, object: ObjectMetadata) {
        if kind == ObjectKind::Node {
            self.is_node_removed = false;
            if self.objects.node.as_deref() != Some(&object) {
                self.objects.node = Some(object.into());
            }
        } else {
            self.removed.remove(&object.name);
            let namespace = match self.objects.namespaces.get(&object.name) {
                Some(known) if **known == object => known.clone(),
                _ => Arc::new(object),
            };
            self.of_pods.update(&namespace);
            self.set_namespace(&namespace.name, Some(&namespace));
        }
        self.wake_readers();
    }

    fn set_namespace(&mut self, name: &str, namespace: Option<&Arc<ObjectMetadata>>) {
        match namespace {
            Some(namespace) => self.objects.namespaces.insert(name.to_owned(), namespace.clone()),
            None => self.objects.namespaces.remove(name),
        };
        for view in self.views.values_mut() {
            view.note(name, namespace);
        }
    }

    /// Removes an object, or marks it if it stays for pods.
    pub(crate) fn remove(&mut self, kind: ObjectKind, name: &str) {
        if kind == ObjectKind::Node {
            self.is_node_removed = !self.pods.is_empty();
            self.objects.node.take_if(|_| !self.is_node_removed);
        } else if self.pods.contains_key(name) {
            self.removed.insert(name.to_owned());
        } else {
            self.set_namespace(name, None);
        }
        self.wake_readers();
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
        self.wake_readers();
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
                if self.is_node_removed {
                    self.remove(ObjectKind::Node, "");
                }
            }
        }
    }

    fn wake_readers(&mut self) {
        for reader in self.views.values_mut().filter_map(|view| view.reader.take()) {
            reader.wake();
        }
    }
}

impl Kind {
    fn not_known(&self) -> Error {
        Error::NotKnown(self.reason.clone())
    }
}

impl KindState {
    /// The state after the stream has ended with an error.
    pub(crate) fn after(error: Error) -> Self {
        if error.is_denial() { Self::Denied(error) } else { Self::Stale(error) }
    }

    /// Why the objects can be outdated, or are not known.
    pub(super) fn problem(&self) -> Option<Error> {
        match self {
            Self::Awaited => Some(Error::MetadataStale(NOT_SENT.into())),
            Self::Current => None,
            Self::Stale(error) | Self::Forbidden(error) | Self::Denied(error) => Some(error.clone()),
        }
    }
}
