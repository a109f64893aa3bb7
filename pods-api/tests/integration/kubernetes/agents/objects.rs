//! The objects of the [`FakeApiServer`](super::api_server::FakeApiServer).

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;

use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct Objects(watch::Sender<History>);

#[derive(Default)]
struct History {
    /// The resource, the type and the object of each event. Its position is its resource version, from 1.
    events: Vec<(String, &'static str, Value)>,
    are_events_held: bool,
}

impl Objects {
    /// Appends an event, and returns its object.
    pub(super) fn change(&self, resource: &str, kind: &'static str, mut object: Value) -> Value {
        self.0.send_modify(|History { events, .. }| {
            object["metadata"]["resourceVersion"] = (events.len() + 1).to_string().into();
            events.push((resource.to_owned(), kind, object.clone()));
        });
        object
    }

    /// Adds a namespace with the fields that `kubectl create namespace` gives it. Returns its size.
    pub(super) fn add_namespace(&self, name: &str) -> usize {
        let time = "2026-01-01T00:00:00Z";
        let managed = json!({
            "manager": "kubectl-create", "operation": "Update", "apiVersion": "v1", "time": time,
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:labels": {".": {}, "f:kubernetes.io/metadata.name": {}}}},
        });
        let metadata = json!({
            "name": name, "uid": "7c0f6a52-0000-4000-8000-000000000001", "creationTimestamp": time,
            "labels": {"kubernetes.io/metadata.name": name}, "managedFields": [managed],
        });
        let namespace = json!({"metadata": metadata, "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}});
        self.change("namespaces", "ADDED", namespace).to_string().len()
    }

    /// While this is set, watches get no events.
    pub(super) fn hold_events(&self, are_held: bool) {
        self.0.send_modify(|history| history.are_events_held = are_held);
    }

    pub(super) fn get(&self, resource: &str, name: &str) -> Option<Value> {
        self.0.borrow().current(resource).remove(name).cloned()
    }

    pub(super) fn list(&self, resource: &str, query: &HashMap<String, String>) -> Response {
        let history = self.0.borrow();
        let all = history.current(resource);
        let start = query.get("continue").map_or(0, |token| token.parse().unwrap());
        let end = query.get("limit").map_or(all.len(), |limit| start + limit.parse::<usize>().unwrap());
        let next = if end < all.len() { end.to_string() } else { String::new() };
        let metadata = json!({"resourceVersion": history.events.len().to_string(), "continue": next});
        Json(json!({"metadata": metadata, "items": all.values().take(end).skip(start).collect::<Vec<_>>()}))
            .into_response()
    }

    pub(super) fn watch(&self, resource: &str, version: usize) -> Response {
        let events = stream::unfold((self.0.subscribe(), version), async |(mut history, sent)| {
            let is_due = |history: &History| !history.are_events_held && history.events.len() > sent;
            let event = history.wait_for(is_due).await.ok()?.events[sent].clone();
            Some((event, (history, sent + 1)))
        });
        let resource = resource.to_owned();
        let lines =
            events.filter(move |event| std::future::ready(event.0 == resource)).map(|(_, kind, object)| {
                Ok::<_, Infallible>(format!("{}\n", json!({"type": kind, "object": object})))
            });
        ([("content-type", "application/json")], Body::from_stream(lines)).into_response()
    }
}

impl History {
    fn current(&self, resource: &str) -> BTreeMap<&str, &Value> {
        let mut objects = BTreeMap::new();
        for (_, kind, object) in self.events.iter().filter(|event| event.0 == resource) {
            let name = object["metadata"]["name"].as_str().unwrap();
            if *kind == "DELETED" {
                objects.remove(name);
            } else {
                objects.insert(name, object);
            }
        }
        objects
    }
}
