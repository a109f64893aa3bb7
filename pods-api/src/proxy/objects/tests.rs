use axum::body::BodyDataStream;
use futures_util::{FutureExt as _, StreamExt as _};
use serde_json::{Value, json};

use super::*;
use crate::api::kubernetes::options::StartAt;
use crate::apiserver::{Event, ResourceVersion};
use crate::objects::decode;
use crate::pod::Snapshot;

fn namespace(name: &str, version: u64, team: &str) -> Value {
    let metadata = json!({"name": name, "resourceVersion": version.to_string(), "labels": {"team": team}});
    json!({"metadata": metadata, "status": {"phase": "Active"}})
}

fn read(object: &Value) -> Arc<ClusterObject> {
    decode(object.to_string().as_bytes(), &ObjectsByName::new()).unwrap()
}

fn list(cache: &ObjectCache, version: u64, items: &[Value]) {
    cache.apply(
        Event::Listed(items.iter().map(read).collect(), ResourceVersion(version)),
        &Snapshot::default(),
    );
}

fn change(cache: &ObjectCache, kind: &str, object: &Value) {
    cache.apply(
        if kind == "DELETED" { Event::Deleted(read(object)) } else { Event::Changed(read(object)) },
        &Snapshot::default(),
    );
}

/// The namespaces `a` of the team `red` and `b` of the team `blue`, at version 10.
fn cache() -> ObjectCache {
    let cache = ObjectCache::new(ObjectKind::Namespace, None);
    cache.apply(Event::Watching, &Snapshot::default());
    list(&cache, 10, &[namespace("a", 3, "red"), namespace("b", 4, "blue")]);
    cache
}

fn request(query: ObjectQuery, labels: &str) -> ObjectRequest {
    ObjectRequest {
        kind: ObjectKind::Namespace,
        query,
        name: None,
        labels: Selector::parse(labels).unwrap(),
        not_older_than: Revision(0),
        is_only_metadata: false,
        required: BTreeSet::new(),
    }
}

async fn answer(cache: &ObjectCache, request: ObjectRequest) -> Option<Value> {
    let body = request.answer(cache)?;
    Some(serde_json::from_slice(&axum::body::to_bytes(body, usize::MAX).await.unwrap()).unwrap())
}

fn watch(cache: &ObjectCache, start: StartAt, labels: &str) -> BodyDataStream {
    let query = ObjectQuery::Watch(WatchParameters { start, has_bookmarks: true, timeout: None });
    request(query, labels).answer(cache).unwrap().into_data_stream()
}

/// The events that a watch has now: their types with the resource version, or with the code of an error.
fn events(watch: &mut BodyDataStream) -> Vec<String> {
    let describe = |line: Bytes| {
        let event: Value = serde_json::from_slice(&line).unwrap();
        let detail = event["object"].get("code").unwrap_or(&event["object"]["metadata"]["resourceVersion"]);
        format!("{} {detail}", event["type"]).replace('"', "")
    };
    std::iter::from_fn(|| watch.next().now_or_never()?.map(|line| describe(line.unwrap()))).collect()
}

#[tokio::test]
async fn lists_and_gets_have_the_objects_of_the_api_server() {
    let cache = cache();
    let expected = json!({
        "kind": "NamespaceList", "apiVersion": "v1", "metadata": {"resourceVersion": "10"},
        "items": [namespace("a", 3, "red"), namespace("b", 4, "blue")],
    });
    assert_eq!(answer(&cache, request(ObjectQuery::List, "")).await, Some(expected));
    let metadata = ObjectRequest { is_only_metadata: true, ..request(ObjectQuery::List, "team!=red") };
    let item = json!({
        "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
        "metadata": namespace("b", 4, "blue")["metadata"],
    });
    assert_eq!(answer(&cache, metadata).await.unwrap()["items"], json!([item]));

    let get = |name: &str| ObjectRequest { name: Some(name.to_owned()), ..request(ObjectQuery::Get, "") };
    let object = answer(&cache, get("a")).await.unwrap();
    assert_eq!((&object["kind"], &object["status"]["phase"]), (&json!("Namespace"), &json!("Active")));
    assert_eq!(answer(&cache, get("new")).await, None, "the API server answers");
    let newer = ObjectRequest { not_older_than: Revision(11), ..request(ObjectQuery::List, "") };
    assert_eq!(answer(&cache, newer).await, None);
}

#[tokio::test]
async fn watch_follows_objects_into_and_out_of_its_selector() {
    let cache = cache();
    let mut red = watch(&cache, StartAt::AllPods { marks_end: true }, "team=red");
    change(&cache, "MODIFIED", &namespace("b", 11, "red"));
    change(&cache, "MODIFIED", &namespace("b", 12, "red"));
    change(&cache, "MODIFIED", &namespace("a", 13, "blue"));
    change(&cache, "DELETED", &namespace("a", 14, "blue"));
    change(&cache, "DELETED", &namespace("b", 15, "red"));
    assert_eq!(
        events(&mut red),
        ["ADDED 3", "BOOKMARK 10", "ADDED 11", "MODIFIED 12", "DELETED 13", "DELETED 15"]
    );
    assert_eq!(events(&mut watch(&cache, StartAt::After(Revision(13)), "")), ["DELETED 14", "DELETED 15"]);
    assert_eq!(events(&mut watch(&cache, StartAt::After(Revision(9)), "")), ["ERROR 410"]);
}

#[tokio::test]
async fn watch_from_a_newer_version_gets_only_later_changes() {
    let cache = cache();
    let mut ahead = watch(&cache, StartAt::After(Revision(11)), "");
    change(&cache, "ADDED", &namespace("c", 11, "red"));
    change(&cache, "ADDED", &namespace("d", 12, "red"));
    assert_eq!(events(&mut ahead), ["ADDED 12"]);
}

#[tokio::test]
async fn new_list_expires_watches_only_if_they_have_missed_something() {
    let cache = cache();
    let mut open = watch(&cache, StartAt::Newest, "");
    list(&cache, 20, &[namespace("a", 3, "red"), namespace("b", 4, "blue")]);
    change(&cache, "ADDED", &namespace("c", 21, "red"));
    assert_eq!(events(&mut open), ["ADDED 21"]);
    assert_eq!(events(&mut watch(&cache, StartAt::After(Revision(15)), "")), ["ERROR 410"]);
    list(&cache, 30, &[namespace("a", 3, "red")]);
    assert_eq!(events(&mut open), ["ERROR 410"]);
}

#[tokio::test]
async fn watch_that_falls_far_behind_expires() {
    let cache = cache();
    let mut slow = watch(&cache, StartAt::Newest, "");
    for version in 11..20 {
        change(&cache, "MODIFIED", &namespace("a", version, &"x".repeat(1 << 19)));
    }
    assert_eq!(events(&mut slow), ["ERROR 410"]);
}

#[tokio::test]
async fn object_is_watched_from_its_own_version_and_leaves_with_its_last_selected_state() {
    let cache = cache();
    let start = StartAt::After(Revision(3));
    let query = ObjectQuery::Watch(WatchParameters { start, has_bookmarks: false, timeout: None });
    let of_one = ObjectRequest { name: Some("a".to_owned()), ..request(query, "team=red") };
    let mut watch = of_one.answer(&cache).unwrap().into_data_stream();
    change(&cache, "MODIFIED", &namespace("a", 11, "blue"));
    let event: Value = serde_json::from_slice(&watch.next().await.unwrap().unwrap()).unwrap();
    assert_eq!(event["type"], "DELETED");
    assert_eq!(event["object"]["metadata"], namespace("a", 11, "red")["metadata"]);
}
