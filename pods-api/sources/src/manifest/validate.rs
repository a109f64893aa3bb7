//! Validates static pods.
//!
//! The server must serve every pod that the kubelet runs. So this module rejects only pods that every kubelet
//! rejects, and checks less than the API server. If only some kubelets reject a pod, the pod is accepted with
//! a notice.
//!
//! [`encode_pod`](pods_api_wire::encode_pod) has already checked the types of all values.

mod container;
mod syntax;
mod volume;

use std::collections::HashSet;

use pods_api_wire::{TreeNode, Value};

use super::problem::{FieldPath, Problems};
use syntax::Syntax;

/// The API's limit for the total size of all annotations.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

/// The result of a validation.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Why the pod is invalid.
    pub(super) problems: Problems,
    /// Problems for which only some kubelets reject the pod.
    pub(super) notices: Problems,
}

/// Validates a pod after defaults and the fields of this node were set.
pub(super) fn validate(pod: &TreeNode) -> Findings {
    const IS_SET: &str = "`place_on_node` has set this field";
    let mut validator = Validator::default();
    validator.check_metadata(pod.get("metadata").expect(IS_SET), &FieldPath::root("metadata"));
    validator.check_spec(pod.get("spec").expect(IS_SET), &FieldPath::root("spec"));
    validator.findings
}

#[derive(Default)]
struct Validator {
    findings: Findings,
}

impl Validator {
    fn add_problem(&mut self, node: &TreeNode, at: &FieldPath<'_>, reason: impl Into<String>) {
        self.findings.problems.add(node.line, at, reason);
    }

    fn check_metadata(&mut self, metadata: &TreeNode, at: &FieldPath<'_>) {
        self.check_required(metadata, "name", at, syntax::DNS_SUBDOMAIN);
        self.check_required(metadata, "namespace", at, syntax::DNS_LABEL);
        self.check_labels(metadata, "labels", at);

        let at = at.field("annotations");
        let mut bytes = 0;
        for (key, value) in entries(metadata, "annotations") {
            // The API converts annotation keys to lower case before it checks them.
            self.check_key_syntax(&key.to_lowercase(), value, &at.key(key), syntax::QUALIFIED_NAME);
            bytes += key.len() + value.as_str().map_or(0, str::len);
        }
        if bytes > MAX_ANNOTATION_BYTES {
            self.add_problem(
                metadata.get("annotations").unwrap_or(metadata),
                &at,
                format!("must have at most {MAX_ANNOTATION_BYTES} bytes in total, but has {bytes}"),
            );
        }
    }

    fn check_spec(&mut self, spec: &TreeNode, at: &FieldPath<'_>) {
        let volumes = self.check_volumes(spec, at);
        self.check_containers(spec, &volumes, at);

        self.check_one_of(spec, "restartPolicy", at, &["Always", "OnFailure", "Never"]);
        self.check_one_of(
            spec,
            "dnsPolicy",
            at,
            &["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"],
        );
        self.check_labels(spec, "nodeSelector", at);
        self.check_optional(spec, "serviceAccountName", at, syntax::DNS_SUBDOMAIN);
        self.check_optional(spec, "hostname", at, syntax::DNS_LABEL);
        self.check_optional(spec, "subdomain", at, syntax::DNS_LABEL);
        self.check_range(spec, "terminationGracePeriodSeconds", at, 0..=i64::MAX);
        self.check_range(spec, "activeDeadlineSeconds", at, 1..=i64::from(i32::MAX));
        self.check_tolerations(spec, at);

        if let Some(claims) = spec.get("resourceClaims").filter(|claims| !claims.items().is_empty()) {
            self.add_problem(claims, &at.field("resourceClaims"), "a static pod cannot use resource claims");
        }

        // A kubelet rejects these only if a feature gate is on.
        for field in ["serviceAccountName", "imagePullSecrets"] {
            let Some(value) = spec.get(field) else { continue };
            let is_set = !value.items().is_empty() || value.as_str().is_some();
            if is_set {
                self.add_notice(value, &at.field(field));
            }
        }
    }

    /// Adds a notice about a reference to an API object.
    fn add_notice(&mut self, node: &TreeNode, at: &FieldPath<'_>) {
        self.findings.notices.add(
            node.line,
            at,
            "refers to an API object, which some kubelets reject in a static pod",
        );
    }

    fn check_tolerations(&mut self, spec: &TreeNode, at: &FieldPath<'_>) {
        let at = at.field("tolerations");
        for (toleration, at) in items(spec, "tolerations", &at) {
            let operator = text(toleration, "operator");
            let effect = text(toleration, "effect");
            self.check_optional(toleration, "key", &at, syntax::QUALIFIED_NAME);
            self.check_one_of(toleration, "operator", &at, &["", "Exists", "Equal", "Lt", "Gt"]);
            self.check_one_of(
                toleration,
                "effect",
                &at,
                &["", "NoSchedule", "PreferNoSchedule", "NoExecute"],
            );

            if text(toleration, "key").is_empty() && operator != "Exists" {
                self.add_problem(toleration, &at.field("operator"), "must be Exists if the key is empty");
            }
            if operator == "Exists" && !text(toleration, "value").is_empty() {
                self.add_problem(toleration, &at.field("value"), "must be empty if the operator is Exists");
            }
            if toleration.get("tolerationSeconds").is_some() && effect != "NoExecute" {
                self.add_problem(
                    toleration,
                    &at.field("effect"),
                    "must be NoExecute if tolerationSeconds is set",
                );
            }
        }
    }

    /// Checks a map of labels.
    fn check_labels(&mut self, message: &TreeNode, field: &str, at: &FieldPath<'_>) {
        let at = at.field(field);
        for (key, value) in entries(message, field) {
            let at = at.key(key);
            self.check_key_syntax(key, value, &at, syntax::QUALIFIED_NAME);
            self.check_syntax(value.as_str().unwrap_or_default(), value, &at, syntax::LABEL_VALUE);
        }
    }

    /// Checks the syntax of a text.
    fn check_syntax(&mut self, text: &str, node: &TreeNode, at: &FieldPath<'_>, syntax: Syntax) {
        if !(syntax.is_valid)(text) {
            self.add_problem(node, at, format!("must be {}", syntax.expected));
        }
    }

    /// Like [`Validator::check_syntax`], for the key of a map entry.
    fn check_key_syntax(&mut self, key: &str, node: &TreeNode, at: &FieldPath<'_>, syntax: Syntax) {
        if !(syntax.is_valid)(key) {
            self.add_problem(node, at, format!("the key must be {}", syntax.expected));
        }
    }

    /// Checks a string field that must not be missing or empty.
    fn check_required(&mut self, message: &TreeNode, field: &str, at: &FieldPath<'_>, syntax: Syntax) {
        if let Some(node) = message.get(field)
            && let Some(text) = node.as_str()
            && !text.is_empty()
        {
            self.check_syntax(text, node, &at.field(field), syntax);
        } else {
            self.add_problem(message, &at.field(field), "is required");
        }
    }

    /// Checks a string field that can be missing or empty.
    fn check_optional(&mut self, message: &TreeNode, field: &str, at: &FieldPath<'_>, syntax: Syntax) {
        if let Some(node) = message.get(field)
            && let Some(text) = node.as_str().filter(|text| !text.is_empty())
        {
            self.check_syntax(text, node, &at.field(field), syntax);
        }
    }

    /// Checks that a string field has one of the allowed values. A missing field counts as an empty string.
    fn check_one_of(&mut self, message: &TreeNode, field: &str, at: &FieldPath<'_>, allowed: &[&str]) {
        if !allowed.contains(&text(message, field)) {
            let node = message.get(field).unwrap_or(message);
            let values: Vec<_> = allowed.iter().copied().filter(|text| !text.is_empty()).collect();
            self.add_problem(node, &at.field(field), format!("must be one of {}", values.join(", ")));
        }
    }

    /// Checks that an integer field is in range, unless it is missing.
    fn check_range(
        &mut self,
        message: &TreeNode,
        field: &str,
        at: &FieldPath<'_>,
        allowed: std::ops::RangeInclusive<i64>,
    ) {
        let Some(node) = message.get(field) else { return };
        let Some(value) = number(node) else { return };
        if !allowed.contains(&value) {
            let low = allowed.start();
            let high = allowed.end();
            let expected =
                if *high == i64::MAX { format!("at least {low}") } else { format!("from {low} to {high}") };
            self.add_problem(node, &at.field(field), format!("must be {expected}"));
        }
    }

    /// Checks that a name is not in `seen`, and adds it.
    fn check_unique<'a>(
        &mut self,
        seen: &mut HashSet<&'a str>,
        name: &'a str,
        node: &TreeNode,
        at: &FieldPath<'_>,
    ) {
        if !name.is_empty() && !seen.insert(name) {
            self.add_problem(node, at, "is used twice");
        }
    }
}

/// Iterates over the elements of a list field. `at` is the path of the list; each element gets its own.
fn items<'node, 'path>(
    message: &'node TreeNode,
    field: &str,
    at: &'path FieldPath<'path>,
) -> impl Iterator<Item = (&'node TreeNode, FieldPath<'path>)> {
    let items = message.get(field).map(TreeNode::items).unwrap_or_default();
    items.iter().enumerate().map(|(index, item)| (item, at.index(index)))
}

/// Iterates over the entries of a map field.
fn entries<'a>(message: &'a TreeNode, field: &str) -> impl Iterator<Item = (&'a str, &'a TreeNode)> {
    message.get(field).into_iter().flat_map(TreeNode::entries)
}

fn number(node: &TreeNode) -> Option<i64> {
    match &node.value {
        Value::Number(text) => text.parse().ok(),
        _ => None,
    }
}

/// Returns the text of a string field. Empty if the field is missing.
pub(super) fn text<'a>(message: &'a TreeNode, field: &str) -> &'a str {
    message.get(field).and_then(TreeNode::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests;
