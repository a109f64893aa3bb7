//! Reads and changes the lists of a pod. For Kubernetes, an empty list means the same as a missing one.

use serde_json::{Value, json};

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

pub(super) fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        _ => *list = Value::Array(vec![item]),
    }
}

/// Removes the matching items from a list, and returns the others.
pub(super) fn remove_items<'a>(
    object: &'a mut Value,
    key: &str,
    matches: fn(&Value) -> bool,
) -> &'a mut [Value] {
    if let Some(Value::Array(items)) = object.get_mut(key) {
        items.retain(|item| !matches(item));
    }
    remove_if_empty(object, key);
    object.get_mut(key).and_then(Value::as_array_mut).map(Vec::as_mut_slice).unwrap_or_default()
}

pub(super) fn remove_if_empty(object: &mut Value, key: &str) {
    if [json!([]), json!({})].contains(&object[key])
        && let Value::Object(members) = object
    {
        members.shift_remove(key);
    }
}
