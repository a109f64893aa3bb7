//! Validates volumes.

use std::collections::HashSet;

use pods_api_wire::volume_sources;
use pods_api_wire::{Quantity, TreeNode, Value};

use super::super::problem::FieldPath;
use super::{Validator, items, syntax, text};

/// Volume sources that refer to an API object. Some kubelets reject them in a static pod.
const API_SOURCES: [&str; 4] = ["secret", "configMap", "persistentVolumeClaim", "ephemeral"];

impl Validator {
    /// Validates the volumes of a pod spec. Returns their names.
    pub(super) fn check_volumes<'a>(&mut self, spec: &'a TreeNode, at: &FieldPath<'_>) -> HashSet<&'a str> {
        let mut names = HashSet::new();
        let at = at.field("volumes");
        for (volume, at) in items(spec, "volumes", &at) {
            self.check_required(volume, "name", &at, syntax::DNS_LABEL);
            self.check_unique(&mut names, text(volume, "name"), volume, &at.field("name"));
            self.check_source(volume, &at);
        }
        names
    }

    /// Checks that a volume has at most one source, and the fields of that source.
    fn check_source(&mut self, volume: &TreeNode, at: &FieldPath<'_>) {
        let mut sources: Vec<_> = volume_sources().filter(|source| volume.get(source).is_some()).collect();
        sources.sort_unstable();
        if let [first, second, ..] = sources[..] {
            self.add_problem(volume, at, format!("has two sources, {first} and {second}"));
        }

        if let Some(path) = volume.get("hostPath") {
            self.check_path(path, "path", &at.field("hostPath"));
        }
        if let Some(limit) = volume.get("emptyDir").and_then(|source| source.get("sizeLimit")) {
            self.check_quantity(limit, &at.field("emptyDir").field("sizeLimit"));
        }

        for source in API_SOURCES {
            if let Some(node) = volume.get(source) {
                self.add_notice(node, &at.field(source));
            }
        }
        if let Some(projected) = volume.get("projected") {
            self.check_projected(projected, &at.field("projected"));
        }
    }

    fn check_projected(&mut self, projected: &TreeNode, at: &FieldPath<'_>) {
        let at = at.field("sources");
        for (source, at) in items(projected, "sources", &at) {
            if let Some(bundle) = source.get("clusterTrustBundle") {
                let reason = "a static pod cannot use cluster trust bundles";
                self.add_problem(bundle, &at.field("clusterTrustBundle"), reason);
            }
            for field in ["secret", "configMap", "serviceAccountToken"] {
                if let Some(node) = source.get(field) {
                    self.add_notice(node, &at.field(field));
                }
            }
        }
    }

    /// Checks a field that must contain a path without `..`.
    pub(super) fn check_path(&mut self, message: &TreeNode, field: &str, at: &FieldPath<'_>) {
        let path = text(message, field);
        let node = message.get(field).unwrap_or(message);
        if path.is_empty() {
            self.add_problem(node, &at.field(field), "is required");
        }
        self.check_no_parent_directory(node, path, &at.field(field));
    }

    pub(super) fn check_no_parent_directory(&mut self, node: &TreeNode, path: &str, at: &FieldPath<'_>) {
        if path.split('/').any(|part| part == "..") {
            self.add_problem(node, at, "must not contain '..'");
        }
    }

    /// Checks that a quantity is valid and not negative. Returns it if it is valid.
    pub(super) fn check_quantity(&mut self, node: &TreeNode, at: &FieldPath<'_>) -> Option<Quantity> {
        let (Value::String(text) | Value::Number(text)) = &node.value else { return None };
        match Quantity::parse(text) {
            Ok(quantity) => {
                if quantity.is_negative() {
                    self.add_problem(node, at, "must not be negative");
                }
                Some(quantity)
            }
            Err(error) => {
                self.add_problem(node, at, error.to_string());
                None
            }
        }
    }
}
