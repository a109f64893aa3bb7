//! Finds the pods and pod templates in a document, and checks what the objects around them say about them.

use std::collections::HashSet;

use serde_json::Value;

use super::documents::Budget;
use super::pod::{self, Change, Finding, LABEL};

/// The kinds that have a pod, and where they have it.
const KINDS: [(&str, &str); 9] = [
    ("Pod", ""),
    ("PodTemplate", "/template"),
    ("ReplicationController", "/spec/template"),
    ("DaemonSet", "/spec/template"),
    ("Deployment", "/spec/template"),
    ("ReplicaSet", "/spec/template"),
    ("StatefulSet", "/spec/template"),
    ("Job", "/spec/template"),
    ("CronJob", "/spec/jobTemplate/spec/template"),
];

/// The API groups of these kinds. Custom resources in other groups can have the same names.
const GROUPS: [&str; 2] = ["apps", "batch"];

const ACCOUNT: &str = "ServiceAccount";

/// An object with a pod.
pub(super) struct Workload<'a> {
    object: &'a Value,
    kind: &'a str,
    /// The JSON pointer of the pod in the document.
    pod: String,
}

/// The service accounts in the input that give pods no token.
pub(super) struct Accounts<'a> {
    /// Their namespaces and names.
    qualified: HashSet<(Option<&'a str>, &'a str)>,
    names: HashSet<&'a str>,
}

impl Workload<'_> {
    /// Changes the pod in `document`, which is a copy of the one that has this workload. Returns a note if the pod
    /// cannot be moved and stays as it is.
    pub(super) fn change(
        &self,
        document: &mut Value,
        change: Change,
        accounts: &Accounts<'_>,
        budget: &mut Budget,
    ) -> Result<Option<Finding>, Finding> {
        let place = |finding: Finding| {
            let name = self.object["metadata"]["name"].as_str().map(|name| format!(" {name:?}"));
            let message = format!("{}{}: {}", self.kind, name.unwrap_or_default(), finding.message);
            Finding::new(format!("{}{}", self.pod, finding.pointer), message)
        };
        let mut missing = Value::Null;
        let pod = document.pointer_mut(&self.pod).unwrap_or(&mut missing);
        let account =
            ["serviceAccountName", "serviceAccount"].iter().find_map(|key| pod["spec"][key].as_str());
        let namespace = self.object["metadata"]["namespace"].as_str();
        let account_has_token = accounts.gives_token(namespace, account.unwrap_or("default"));
        let note = pod::change(pod, change, account_has_token, budget).map_err(place)?;

        let selector = &self.object["spec"]["selector"];
        let selected = selector.get("matchLabels").unwrap_or(selector).get(LABEL);
        if selected.is_some_and(|view| *view != pod["metadata"]["labels"][LABEL]) {
            let message = format!("the selector would no longer match the pods; take {LABEL} out of it");
            return Err(place(Finding::new("/metadata/labels", message)));
        }
        Ok(note.map(place))
    }
}

impl<'a> Accounts<'a> {
    pub(super) fn of(documents: impl Iterator<Item = &'a Value>) -> Self {
        let mut qualified = HashSet::new();
        for document in documents {
            visit(document, "", None, &mut |object, kind, _| {
                if kind == ACCOUNT && object["automountServiceAccountToken"] == false {
                    let metadata = &object["metadata"];
                    qualified
                        .extend(metadata["name"].as_str().map(|name| (metadata["namespace"].as_str(), name)));
                }
            });
        }
        Self { names: qualified.iter().map(|&(_, name)| name).collect(), qualified }
    }

    /// An object without a namespace can be created in any.
    fn gives_token(&self, namespace: Option<&str>, name: &str) -> bool {
        match namespace {
            Some(_) => {
                ![namespace, None].iter().any(|&namespace| self.qualified.contains(&(namespace, name)))
            }
            None => !self.names.contains(name),
        }
    }
}

/// Whether a document of this kind can have a pod or a service account.
pub(super) fn can_matter(kind: &str) -> bool {
    kind == ACCOUNT || kind.ends_with("List") || KINDS.iter().any(|&(name, _)| name == kind)
}

/// Returns the workloads of a document, in order.
pub(super) fn find(document: &Value) -> Vec<Workload<'_>> {
    let mut workloads = Vec::new();
    visit(document, "", None, &mut |object, kind, pointer| {
        let path = KINDS.iter().find(|&&(name, _)| name == kind);
        workloads.extend(path.map(|(_, path)| Workload { object, kind, pod: format!("{pointer}{path}") }));
    });
    workloads
}

/// Calls `found` with each object of the known groups, its kind and its JSON pointer. `kind` is for the items of a list
/// such as a `PodList`, which the API server sends without one.
fn visit<'a>(
    value: &'a Value,
    pointer: &str,
    kind: Option<&'a str>,
    found: &mut impl FnMut(&'a Value, &'a str, &str),
) {
    if let Value::Array(items) = value {
        for (index, item) in items.iter().enumerate() {
            visit(item, &format!("{pointer}/{index}"), kind, found);
        }
        return;
    }
    let group = value["apiVersion"].as_str().and_then(|version| version.split_once('/'));
    let is_known = group.is_none_or(|(group, _)| GROUPS.contains(&group));
    let Some(kind) = value["kind"].as_str().or(kind).filter(|_| is_known) else { return };
    match (kind.strip_suffix("List"), value.get("items")) {
        (Some(kind), Some(items)) => visit(items, &format!("{pointer}/items"), Some(kind), found),
        _ => found(value, kind, pointer),
    }
}
