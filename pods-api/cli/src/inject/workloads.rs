//! Finds the pods and pod templates in a document, and checks what the objects around them say about them.

use std::collections::HashSet;

use serde_json::Value;

use super::documents::Budget;
use super::fields::items;
use super::pod::{self, Change, Finding, LABEL, Surroundings};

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
    /// Whether it is one of [`KINDS`]. The controller of another kind can treat its template in any way.
    is_known: bool,
}

/// The service accounts in the input that give pods no token.
pub(super) struct Accounts<'a> {
    /// Their namespaces and names.
    qualified: HashSet<(Option<&'a str>, &'a str)>,
    names: HashSet<&'a str>,
}

impl Workload<'_> {
    /// Changes the pod in `document`, which is a copy of the one that has this workload. Returns the notes
    /// about it.
    pub(super) fn change(
        &self,
        document: &mut Value,
        change: Change,
        accounts: &Accounts<'_>,
        budget: &mut Budget,
    ) -> Result<Vec<Finding>, Finding> {
        let place = |finding: Finding| {
            let name = self.object["metadata"]["name"].as_str().map(|name| format!(" {name:?}"));
            let message =
                format!("{}{}: {}", self.kind.escape_debug(), name.unwrap_or_default(), finding.message);
            Finding::new(format!("{}{}", self.pod, finding.pointer), message)
        };
        if !self.is_known {
            let message = "stays as it is, because inject does not know this kind in this API group";
            return Ok(vec![place(Finding::new("", message))]);
        }
        let mut missing = Value::Null;
        let pod = document.pointer_mut(&self.pod).unwrap_or(&mut missing);
        let account =
            ["serviceAccountName", "serviceAccount"].iter().find_map(|key| pod["spec"][key].as_str());
        let namespace = self.object["metadata"]["namespace"].as_str();
        let account_has_token = accounts.gives_token(namespace, account.unwrap_or("default"));
        let mut owners = items(&self.object["metadata"]["ownerReferences"]).iter();
        let is_daemon = self.kind == "DaemonSet" || owners.any(|owner| owner["kind"] == "DaemonSet");
        let notes =
            pod::change(pod, change, Surroundings { account_has_token, is_daemon }, budget).map_err(place)?;

        let selector = &self.object["spec"]["selector"];
        let selected = selector.get("matchLabels").unwrap_or(selector).get(LABEL);
        if selected.is_some_and(|view| *view != pod["metadata"]["labels"][LABEL]) {
            let message = format!("the selector would no longer match the pods; take {LABEL} out of it");
            return Err(place(Finding::new("/metadata/labels", message)));
        }
        Ok(notes.into_iter().map(place).collect())
    }
}

impl<'a> Accounts<'a> {
    pub(super) fn of(documents: impl Iterator<Item = &'a Value>) -> Self {
        let mut qualified = HashSet::new();
        for document in documents {
            visit(document, "", None, &mut |object, kind, _| {
                if kind == ACCOUNT
                    && has_known_group(object)
                    && object["automountServiceAccountToken"] == false
                {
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
        let known = KINDS.iter().find(|&&(name, _)| name == kind && has_known_group(object));
        let other = object.pointer("/spec/template/spec/containers").map(|_| "/spec/template");
        if let Some(path) = known.map(|&(_, path)| path).or(other) {
            workloads.push(Workload {
                object,
                kind,
                pod: format!("{pointer}{path}"),
                is_known: known.is_some(),
            });
        }
    });
    workloads
}

fn has_known_group(object: &Value) -> bool {
    let group = object["apiVersion"].as_str().and_then(|version| version.split_once('/'));
    group.is_none_or(|(group, _)| GROUPS.contains(&group))
}

/// Calls `found` with each object, its kind and its JSON pointer. `kind` is for the items of a list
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
    let Some(kind) = value["kind"].as_str().or(kind) else { return };
    match (kind.strip_suffix("List"), value.get("items")) {
        (Some(kind), Some(items)) if has_known_group(value) => {
            visit(items, &format!("{pointer}/items"), Some(kind), found);
        }
        _ => found(value, kind, pointer),
    }
}
