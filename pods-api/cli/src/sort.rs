//! `--sort-by PATH`: sorts objects by one of their fields.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use pods_api_wire::Quantity;
use serde_json::Value;

use super::error::ClientError;
use super::json_path::JsonPath;
use super::output::Printable;
use super::template::plain;

/// Sorts objects by the first value at `path`. Objects without a value come first.
///
/// Fails if no object has a value and the field is not in the schema. Static pods, for example, lack a
/// `creationTimestamp`, and all pods of a node can be static.
pub(super) fn sort_by<T: Printable>(
    objects: Vec<T>,
    path: &JsonPath,
    is_in_schema: bool,
) -> Result<Vec<T>, ClientError> {
    let mut keyed = Vec::with_capacity(objects.len());
    for object in objects {
        let key = path.find(&object.json()?).first().copied().cloned();
        keyed.push((key, object));
    }
    if !keyed.is_empty() && keyed.iter().all(|(key, _)| key.is_none()) && !is_in_schema {
        return Err(ClientError::SortField(top_fields(keyed.iter().map(|(_, object)| object))?));
    }
    keyed.sort_by(|(a, _), (b, _)| match (a, b) {
        (Some(a), Some(b)) => compare(a, b),
        (a, b) => a.is_some().cmp(&b.is_some()),
    });
    Ok(keyed.into_iter().map(|(_, object)| object).collect())
}

/// Returns the paths of the fields that any of the objects has at its top level.
fn top_fields<'a, T: Printable + 'a>(
    objects: impl Iterator<Item = &'a T>,
) -> Result<Vec<String>, ClientError> {
    let mut paths = BTreeSet::new();
    for object in objects {
        if let Value::Object(fields) = object.json()? {
            paths.extend(fields.keys().map(|name| format!(".{name}")));
        }
    }
    Ok(paths.into_iter().collect())
}

/// Compares numbers and quantities by value, and any other text character by character, as kubectl does.
fn compare(a: &Value, b: &Value) -> Ordering {
    let a = plain(a);
    let b = plain(b);
    match (Quantity::parse(&a), Quantity::parse(&b)) {
        (Ok(a), Ok(b)) => a.cmp(&b),
        _ => a.cmp(&b),
    }
}

#[cfg(test)]
mod tests {
    use pods_api_wire::Mask;
    use serde_json::json;

    use super::*;
    use crate::pods::ShownPod;

    #[test]
    fn unset_field_keeps_the_order_and_unknown_field_is_rejected() {
        let sort = |path: &str| {
            let pod = ShownPod::new(Default::default(), Default::default(), &Mask::All);
            let path = JsonPath::parse_relaxed(path).unwrap();
            sort_by(vec![pod], &path, path.is_pod_field()).map(|pods| pods.len())
        };
        for path in [".metadata.creationTimestamp", "{.metadata.creationTimestamp}", "status.podIP"] {
            assert!(matches!(sort(path), Ok(1)), "{path}");
        }
        assert!(sort("spec.nope").unwrap_err().to_string().contains(".kind"));
    }

    #[test]
    fn numbers_and_quantities_are_compared_by_value() {
        for (smaller, larger) in [
            (json!(9), json!(10)),
            (json!("500m"), json!("1")),
            (json!("900Mi"), json!("1Gi")),
            (json!("10.0.0.10"), json!("10.0.0.9")),
            (json!("web"), json!("web-1")),
            (json!("2026-01-02T03:04:05Z"), json!("2026-01-02T03:04:06Z")),
            (json!("Pending"), json!("Running")),
        ] {
            assert_eq!(compare(&smaller, &larger), Ordering::Less, "{smaller} {larger}");
            assert_eq!(compare(&larger, &smaller), Ordering::Greater, "{larger} {smaller}");
            assert_eq!(compare(&larger, &larger), Ordering::Equal, "{larger}");
        }
    }
}
