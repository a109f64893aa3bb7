//! Selects pods by namespace, labels, fields, names and UIDs.

use std::collections::HashSet;
use std::fmt;

use clap::Args;
use pods_api_core::access::Grant;
use pods_api_core::cgroup::path::is_uid;
use pods_api_core::pod::{FieldSelector, Namespace, Selector};
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pods_api_wire::Mask;

use super::completion::namespace;

/// Kinds that can precede the name of a pod, because `get -o name` prints `pod/NAME`.
const KINDS: [&str; 3] = ["pod/", "pods/", "po/"];

/// A pod that the user named.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NamedPod {
    /// By its UID, in any namespace.
    Uid(String),
    /// By its name. Without a namespace, the one of `--namespace` applies.
    Name { namespace: Option<String>, name: String },
}

impl NamedPod {
    /// Parses a UID, `NAME` or `NAMESPACE/NAME`, with or without `pod/` before it.
    pub(super) fn parse(word: &str) -> Self {
        let word = KINDS.iter().find_map(|kind| word.strip_prefix(kind)).unwrap_or(word);
        if is_uid(word) { Self::Uid(word.to_owned()) } else { Self::parse_name(word) }
    }

    /// The name, without the namespace. `None` for a UID.
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Uid(_) => None,
            Self::Name { name, .. } => Some(name),
        }
    }

    /// Parses `NAME` or `NAMESPACE/NAME`.
    pub(super) fn parse_name(text: &str) -> Self {
        match text.split_once('/') {
            Some((namespace, name)) => Self::Name { namespace: Some(namespace.into()), name: name.into() },
            None => Self::Name { namespace: None, name: text.into() },
        }
    }
}

impl fmt::Display for NamedPod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uid(text) | Self::Name { namespace: None, name: text } => f.write_str(text),
            Self::Name { namespace: Some(namespace), name } => write!(f, "{namespace}/{name}"),
        }
    }
}

/// The pods that the user selected.
#[derive(Debug, Default, Args)]
pub(super) struct PodSelection {
    /// Pods of this namespace [default: default]
    #[arg(short, long, overrides_with = "namespace", add = namespace())]
    pub(super) namespace: Option<String>,
    /// Pods of every namespace
    #[arg(short = 'A', long)]
    pub(super) all_namespaces: bool,
    /// Pods whose labels match, e.g. `app=web,tier!=db` or `app in (a,b)`
    #[arg(short = 'l', long, overrides_with = "selector", value_name = "SELECTOR", value_parser = Selector::parse)]
    pub(super) selector: Option<Selector>,
    /// Pods whose fields match, e.g. `status.phase=Running,spec.hostNetwork!=true`
    #[arg(long, value_name = "SELECTOR", value_parser = parse_field_selector)]
    pub(super) field_selector: Option<FieldSelector>,
    /// Empty for all pods.
    #[arg(skip)]
    pub(super) names: Vec<NamedPod>,
}

impl PodSelection {
    /// The namespace of the selected pods. `None` if they can be in several: a UID selects a pod of any
    /// namespace.
    pub(super) fn namespace(&self) -> Option<&str> {
        let own = self.own_namespace();
        let mut namespaces = self.names.iter().map(|name| match name {
            NamedPod::Uid(_) => None,
            NamedPod::Name { namespace, .. } => Some(namespace.as_deref().unwrap_or(own)),
        });
        let first = namespaces.next().unwrap_or(Some(own));
        first.filter(|_| !self.all_namespaces && namespaces.all(|other| other == first))
    }

    /// The selected UIDs. `None` if the selection contains anything else.
    pub(super) fn uids(&self) -> Option<Vec<&String>> {
        let uids = self.names.iter().map(|name| match name {
            NamedPod::Uid(uid) => Some(uid),
            NamedPod::Name { .. } => None,
        });
        uids.collect::<Option<Vec<_>>>().filter(|uids| !uids.is_empty())
    }

    /// Whether a pod is selected. `encoded` is the same pod.
    pub(super) fn matches(&self, pod: &Pod, encoded: &[u8]) -> bool {
        let default = ObjectMeta::default();
        let meta = pod.metadata.as_ref().unwrap_or(&default);
        let is_named = self.names.is_empty() || self.position(meta).is_some();
        let in_namespace = self.namespace().is_none_or(|namespace| namespace == meta.namespace());
        let has_labels = self.selector.as_ref().is_none_or(|selector| {
            selector
                .matches(&Namespace::from(meta.namespace()), |key| meta.labels.get(key).map(String::as_str))
        });
        let has_fields = self.field_selector.as_ref().is_none_or(|selector| selector.matches(encoded));
        is_named && in_namespace && has_labels && has_fields
    }

    /// Returns the index of the first name or UID that selects this pod.
    pub(super) fn position(&self, meta: &ObjectMeta) -> Option<usize> {
        self.names.iter().position(|name| self.is_name_of(name, meta))
    }

    /// Whether a selected name or UID is that of this pod.
    pub(super) fn is_name_of(&self, name: &NamedPod, meta: &ObjectMeta) -> bool {
        match name {
            NamedPod::Uid(uid) => uid == meta.uid(),
            NamedPod::Name { namespace: Some(namespace), name } => {
                name == meta.name() && namespace == meta.namespace()
            }
            NamedPod::Name { namespace: None, name } => {
                name == meta.name() && (self.all_namespaces || self.own_namespace() == meta.namespace())
            }
        }
    }

    /// Returns the UIDs of pods that are being deleted and whose name now stands for another pod, as for
    /// kubectl. This happens when a static pod is edited. Pods that the user named by UID are not among them.
    pub(super) fn replaced<'a>(&self, pods: impl Iterator<Item = &'a ObjectMeta>) -> HashSet<String> {
        let is_by_name = |meta: &ObjectMeta| {
            self.position(meta).is_some_and(|position| matches!(self.names[position], NamedPod::Name { .. }))
        };
        let named = pods.filter(|meta| is_by_name(meta));
        let (ending, current): (Vec<_>, Vec<_>) = named.partition(|meta| meta.deletion_timestamp.is_some());
        let is_replaced = |old: &&ObjectMeta| {
            current.iter().any(|new| new.name == old.name && new.namespace == old.namespace)
        };
        ending.into_iter().filter(is_replaced).map(|meta| meta.uid().to_owned()).collect()
    }

    /// Returns a field that a selector compares and that is not among the `visible` ones.
    pub(super) fn hidden_field(&self, visible: &Mask) -> Option<String> {
        let keys = self.selector.iter().flat_map(Selector::keys);
        let labels = keys.map(|key| format!("metadata.labels.`{key}`"));
        let fields = self.field_selector.iter().flat_map(FieldSelector::compared_paths).map(str::to_owned);
        labels.chain(fields).find(|path| !visible.is_all() && !visible.contains(path))
    }

    /// The message to print if no pod matches and the user named none.
    pub(super) fn describe_empty(&self, resource: &str, grant: &Grant) -> String {
        if let Some(namespace) = self.namespace()
            && let Some(shown) = &grant.namespaces
            && !grant.shows_namespace(&namespace.into())
        {
            let shown = shown.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            return format!(
                "an access rule hides the namespace {namespace} from this caller; it shows {shown}"
            );
        }
        let labels = self.selector.iter().map(ToString::to_string);
        let fields = self.field_selector.iter().map(|_| "--field-selector".to_owned());
        let selectors = labels.chain(fields).collect::<Vec<_>>().join(" and ");
        let matches = if selectors.is_empty() { selectors } else { format!(" match {selectors}") };
        let place = if self.all_namespaces {
            String::new()
        } else {
            format!(" in namespace {}", self.own_namespace())
        };
        let advice = match grant.namespaces {
            Some(_) => "; an access rule hides some namespaces, and pods-api whoami shows the rule",
            None if self.all_namespaces => "",
            None => "; -A shows every namespace",
        };
        format!("no {resource}{place} on this node{matches}{advice}")
    }

    /// The namespace of names without one. As in kubectl, an empty `--namespace` is the default one.
    fn own_namespace(&self) -> &str {
        self.namespace.as_deref().filter(|namespace| !namespace.is_empty()).unwrap_or("default")
    }
}

/// Parses `--field-selector`. Points to `--state` if the user selects containers by their state.
fn parse_field_selector(text: &str) -> Result<FieldSelector, String> {
    let advice =
        if text.contains("state") { "; select containers with --state, such as --state running" } else { "" };
    FieldSelector::parse(text).map_err(|error| format!("{error}{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UID: &str = "7c0f6a52-0000-4000-8000-00000000c001";

    fn pod(namespace: &str, name: &str, uid: &str) -> Pod {
        let metadata = ObjectMeta {
            namespace: Some(namespace.into()),
            name: Some(name.into()),
            uid: Some(uid.into()),
            ..Default::default()
        };
        Pod { metadata: Some(metadata), ..Default::default() }
    }

    fn named(words: &[&str]) -> PodSelection {
        PodSelection { names: words.iter().map(|word| NamedPod::parse(word)).collect(), ..Default::default() }
    }

    #[test]
    fn names_match_in_the_namespace_and_uids_in_all() {
        let mut selection = named(&["web", UID]);
        let matches = |selection: &PodSelection, pod: &Pod| selection.matches(pod, &[]);
        assert!(matches(&selection, &pod("default", "web", "u")));
        assert!(!matches(&selection, &pod("shop", "web", "u")), "the namespace is the default one");
        assert!(matches(&selection, &pod("shop", "db", UID)));
        assert!(!matches(&selection, &pod("default", "db", "u")));
        assert_eq!((selection.namespace(), selection.uids()), (None, None));
        assert_eq!(selection.position(&pod("shop", "db", UID).metadata.unwrap()), Some(1));
        selection.names.pop();
        selection.namespace = Some("shop".into());
        assert!(matches(&selection, &pod("shop", "web", "u")) && selection.namespace() == Some("shop"));
        selection.namespace = Some(String::new());
        assert_eq!(selection.namespace(), Some("default"), "as in kubectl");
    }

    #[test]
    fn name_can_have_a_namespace() {
        for word in ["shop/web", "pod/shop/web"] {
            let selection = named(&[word]);
            assert_eq!(selection.namespace(), Some("shop"));
            assert!(selection.matches(&pod("shop", "web", "u"), &[]));
            assert!(!selection.matches(&pod("default", "web", "u"), &[]));
        }
        assert_eq!(named(&["shop/web", "db"]).namespace(), None);
        assert_eq!(named(&["shop/web", "shop/db"]).namespace(), Some("shop"));
    }

    #[test]
    fn name_stands_for_the_pod_that_replaces_one_that_ends() {
        let deleted = |mut pod: Pod| {
            pod.metadata.as_mut().unwrap().deletion_timestamp = Some(Default::default());
            pod
        };
        let old = deleted(pod("default", "web", UID));
        let pods = [old, pod("default", "web", "new"), deleted(pod("default", "db", "only"))];
        let pods = pods.map(|pod| pod.metadata.unwrap());
        assert_eq!(named(&["web", "db"]).replaced(pods.iter()), HashSet::from([UID.to_owned()]));
        assert_eq!(named(&[UID, "web"]).replaced(pods.iter()), HashSet::new());
        assert_eq!(named(&[]).replaced(pods.iter()), HashSet::new(), "a list has both");
    }

    #[test]
    fn selectors_need_visible_fields() {
        let mut selection = PodSelection {
            selector: Some(Selector::parse("app=web").unwrap()),
            field_selector: Some(FieldSelector::parse("spec.nodeName=n1").unwrap()),
            ..Default::default()
        };
        let visible = Mask::parse("metadata").unwrap();
        assert_eq!(selection.hidden_field(&visible).as_deref(), Some("spec.nodeName"));
        assert_eq!(selection.hidden_field(&Mask::All), None);
        selection.field_selector = None;
        assert_eq!(selection.hidden_field(&visible), None);
        let hidden = selection.hidden_field(&Mask::parse("metadata.name").unwrap());
        assert_eq!(hidden.as_deref(), Some("metadata.labels.`app`"));
    }
}
