//! Finds the fields of a manifest that are misspelled, or newer than the schema.
//! [`encode_pod`](super::encode_pod) ignores them.

use pods_api_proto::markers::KUBERNETES_VERSION;

use super::encode::{FieldError, PathSegment, SHOWN_CHARS, clip};
use super::schema::{self, Cardinality, FieldSchema, MessageSchema};
use super::tree::{TreeNode, Value};

/// Returns an error for each member that is not a field of a Pod.
pub fn unknown_fields(pod: &TreeNode) -> Vec<FieldError> {
    let mut errors = unknown_members(schema::pod(), pod);
    errors.retain(|error| !["apiVersion", "kind"].contains(&&*error.path));
    errors
}

fn unknown_members(message: &'static MessageSchema, node: &TreeNode) -> Vec<FieldError> {
    let Value::Object(members) = &node.value else { return Vec::new() };
    let errors = members.iter().flat_map(|member| {
        let field = message.json_members().map(|(_, field)| field).find(|field| field.name == member.key);
        let errors = match field {
            Some(field) => unknown_in_value(field, &member.value),
            None => {
                let reason = format!("is not a field in Kubernetes {KUBERNETES_VERSION}, so it is left out");
                vec![FieldError::new(&member.value, reason)]
            }
        };
        let name = clip(&member.key, SHOWN_CHARS);
        errors.into_iter().map(move |error| error.within(&PathSegment::Field(&name)))
    });
    errors.collect()
}

fn unknown_in_value(field: &FieldSchema, node: &TreeNode) -> Vec<FieldError> {
    let Some(message) = field.message().filter(|message| message.leaf.is_none()) else { return Vec::new() };
    match field.cardinality {
        Cardinality::Repeated => {
            let elements = node.items().iter().enumerate();
            let errors = elements.flat_map(|(index, element)| {
                let errors = unknown_members(message, element).into_iter();
                errors.map(move |error| error.within(&PathSegment::Index(index)))
            });
            errors.collect()
        }
        // No map of a Pod has messages with fields as its values.
        Cardinality::Singular | Cardinality::Map => unknown_members(message, node),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_yaml;

    #[test]
    fn misspelled_fields_have_their_line_and_path() {
        let pod = "apiVersion: v1
kind: Pod
metadata: {name: web, lables: {a: b}, labels: {anything: c}}
spec:
  containers:
  - {name: main, resources: {limits: {example.com/gpu: 1}}, ports: [{containerPort: 80, port: 1}]}
  - name: second
    comand: [sh]
  volumes: [{name: v, hostPath: {path: /a}}]
  restartpolicy: Never
";
        let errors = unknown_fields(&parse_yaml(pod.as_bytes()).unwrap());
        let found: Vec<_> = errors.iter().map(|error| (error.line, &*error.path)).collect();
        let expected = [
            (3, "metadata.lables"),
            (6, "spec.containers[0].ports[0].port"),
            (8, "spec.containers[1].comand"),
            (10, "spec.restartpolicy"),
        ];
        assert_eq!(found, expected);
    }
}
