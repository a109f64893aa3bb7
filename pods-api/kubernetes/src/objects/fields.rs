//! The field selector of a list or a watch of namespaces or Nodes. No I/O.

use pods_api_core::objects::{ClusterObject, ObjectKind};
use pods_api_core::pod::FieldTerm;
use serde::Deserialize;

use super::super::status::KubernetesStatus;

/// Selects objects by the fields that the API server supports for their kind. The default selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectFields(Vec<ObjectRequirement>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct ObjectRequirement {
    field: ObjectField,
    value: Box<str>,
    is_negated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ObjectField {
    Name,
    Phase,
    Unschedulable,
}

/// The selectable fields beside the name.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SelectableFields {
    spec: SelectableSpec,
    status: SelectableStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SelectableSpec {
    unschedulable: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SelectableStatus {
    phase: String,
}

impl ObjectFields {
    pub(super) fn parse(kind: ObjectKind, text: &str) -> Result<Self, KubernetesStatus> {
        let (own_path, own_field) = match kind {
            ObjectKind::Namespace => ("status.phase", ObjectField::Phase),
            ObjectKind::Node => ("spec.unschedulable", ObjectField::Unschedulable),
        };
        let requirement = |FieldTerm { path, value, is_negated }: FieldTerm<'_>| {
            let field = match path {
                "metadata.name" => ObjectField::Name,
                _ if path == own_path => own_field,
                _ => {
                    return Err(KubernetesStatus::bad_request(format!(
                        "invalid field selector: {} cannot be selected by the field {path:?}, only by \
                         metadata.name, {own_path}",
                        kind.resource()
                    )));
                }
            };
            Ok(ObjectRequirement { field, value, is_negated })
        };
        let terms =
            FieldTerm::parse_all(text).map_err(|error| KubernetesStatus::bad_request(error.to_string()))?;
        // The API server ignores the term `=`.
        let terms = terms.into_iter().filter(|term| !term.path.is_empty() || !term.value.is_empty());
        terms.map(requirement).collect::<Result<_, _>>().map(Self)
    }

    /// The name that every selected object has, if the selector requires one.
    pub(super) fn required_name(&self) -> Option<&str> {
        let required = self.0.iter().find(|it| it.field == ObjectField::Name && !it.is_negated)?;
        Some(&required.value)
    }

    pub(super) fn matches(&self, object: &ClusterObject) -> bool {
        // Few selectors have more than the name, so the cache keeps these fields only as JSON.
        let others = std::cell::LazyCell::new(|| {
            let text = format!(r#"{{"metadata":null{}"#, object.rest);
            serde_json::from_str::<SelectableFields>(&text).unwrap_or_default()
        });
        self.0.iter().all(|ObjectRequirement { field, value, is_negated }| {
            let actual: &str = match field {
                ObjectField::Name => &object.name,
                ObjectField::Phase => &others.status.phase,
                ObjectField::Unschedulable if others.spec.unschedulable => "true",
                ObjectField::Unschedulable => "false",
            };
            (actual == &**value) != *is_negated
        })
    }
}
