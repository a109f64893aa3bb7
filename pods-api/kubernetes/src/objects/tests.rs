use axum::body::BodyDataStream;
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _};
use pods_api_core::access::{Rule, Share, Shares};
use pods_api_core::apiserver::{Event, ResourceVersion};
use pods_api_core::objects::decode;
use pods_api_core::pod::{ByteMeter, Snapshot};
use pods_api_core::service::OpenLists;
use serde_json::{Value, json};

use super::*;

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
        labels: Selector::parse(labels).unwrap(),
        ..ObjectRequest::new(ObjectKind::Namespace, query)
    }
}

/// A request of a caller whose rule has these options.
fn restricted(query: ObjectQuery, options: &str) -> ObjectRequest {
    let grant = format!("uid=7,{options}").parse::<Rule>().unwrap().grant;
    ObjectRequest { visible: VisibleObjects::of(&grant, ObjectKind::Namespace), ..request(query, "") }
}

fn client() -> ListClient {
    let lists = OpenLists::new(ByteMeter::default(), &Shares::default());
    ListClient { lists, share: Share::alone(), report: Arc::new(drop) }
}

fn watch_from(start: StartAt) -> ObjectQuery {
    ObjectQuery::Watch(WatchParameters { start, has_bookmarks: true, timeout: None })
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect()
}

async fn answer(cache: &ObjectCache, request: ObjectRequest) -> Option<Value> {
    let body = request.answer(cache, client())?;
    Some(serde_json::from_slice(&axum::body::to_bytes(body, usize::MAX).await.unwrap()).unwrap())
}

fn watch(cache: &ObjectCache, start: StartAt, labels: &str) -> BodyDataStream {
    request(watch_from(start), labels).answer(cache, client()).unwrap().into_data_stream()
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
    let mut watch = of_one.answer(&cache, client()).unwrap().into_data_stream();
    change(&cache, "MODIFIED", &namespace("a", 11, "blue"));
    let event: Value = serde_json::from_slice(&watch.next().await.unwrap().unwrap()).unwrap();
    assert_eq!(event["type"], "DELETED");
    assert_eq!(event["object"]["metadata"], namespace("a", 11, "red")["metadata"]);
}

#[tokio::test]
async fn watch_from_the_version_of_a_get_has_the_changes_that_came_before_it() {
    let cache = cache();
    change(&cache, "MODIFIED", &namespace("b", 11, "red"));
    change(&cache, "MODIFIED", &namespace("a", 12, "blue"));
    change(&cache, "DELETED", &namespace("a", 13, "blue"));
    let from = |version| {
        let query = watch_from(StartAt::After(Revision(version)));
        let of_a = ObjectRequest { name: Some("a".to_owned()), ..request(query, "") };
        events(&mut of_a.answer(&cache, client()).unwrap().into_data_stream())
    };
    assert_eq!(from(3), ["MODIFIED 12", "DELETED 13"]);
    assert_eq!(from(12), ["DELETED 13"]);
    assert_eq!(from(2), ["ERROR 410"], "the history lacks the change at version 3");
    assert_eq!(from(7), ["ERROR 410"], "the client can have a state that a restore of etcd has undone");
}

#[tokio::test]
async fn hidden_namespace_is_like_one_that_does_not_exist() {
    let cache = cache();
    let only_b = |query| restricted(query, "namespaces=b+c");
    assert_eq!(names(&answer(&cache, only_b(ObjectQuery::List)).await.unwrap()), ["b"]);
    for name in ["a", "missing"] {
        let named = |query| ObjectRequest { name: Some(name.to_owned()), ..only_b(query) };
        assert_eq!(answer(&cache, named(ObjectQuery::Get)).await, None);
        assert_eq!(answer(&cache, named(ObjectQuery::List)).await.unwrap()["items"], json!([]));
        // For a visible object, this version would be no error.
        let old = named(watch_from(StartAt::After(Revision(3))));
        assert_eq!(events(&mut old.answer(&cache, client()).unwrap().into_data_stream()), ["ERROR 410"]);
    }

    let all = only_b(watch_from(StartAt::AllPods { marks_end: false }));
    let mut watch = all.answer(&cache, client()).unwrap().into_data_stream();
    change(&cache, "DELETED", &namespace("a", 11, "red"));
    change(&cache, "ADDED", &namespace("c", 12, "red"));
    assert_eq!(events(&mut watch), ["ADDED 4", "ADDED 12"]);
}

#[tokio::test]
async fn field_selector_has_the_fields_of_its_kind() {
    let cache = cache();
    let mut terminating = namespace("c", 11, "red");
    terminating["status"]["phase"] = json!("Terminating");
    change(&cache, "ADDED", &terminating);
    for (selector, expected) in [
        ("status.phase=Active", &["a", "b"][..]),
        ("status.phase!=Active", &["c"]),
        ("=", &["a", "b", "c"]),
        ("metadata.name!=a,status.phase==Active", &["b"]),
        ("metadata.name=a,metadata.name=b", &[]),
    ] {
        let fields = ObjectFields::parse(ObjectKind::Namespace, selector).unwrap();
        let list = answer(&cache, ObjectRequest { fields, ..request(ObjectQuery::List, "") }).await.unwrap();
        assert_eq!(names(&list), expected, "{selector}");
    }

    let schedulable = ObjectFields::parse(ObjectKind::Node, "spec.unschedulable=false").unwrap();
    let node = |spec: Value| read(&json!({"metadata": {"name": "n", "resourceVersion": "1"}, "spec": spec}));
    assert!(
        schedulable.matches(&node(json!({}))) && !schedulable.matches(&node(json!({"unschedulable": true})))
    );
    for (kind, selector) in [(ObjectKind::Node, "status.phase=Active"), (ObjectKind::Namespace, "a")] {
        assert_eq!(ObjectFields::parse(kind, selector).unwrap_err().code, 400);
    }
}

#[test]
fn long_list_is_sent_in_parts_and_keeps_what_a_new_list_has_replaced() {
    let cache = cache();
    let items: Vec<_> = (1000..2000).map(|number| namespace(&format!("n{number}"), number, "red")).collect();
    list(&cache, 2000, &items);
    let Ok(ObjectAnswer::List(parts)) = request(ObjectQuery::List, "").read(&cache, client()) else {
        panic!("a list")
    };
    let kept = cache.keep_for_list(&cache.borrow().objects["n1000"]);
    assert_eq!(kept.outdated_bytes(), 0);
    list(&cache, 3000, &[]);
    assert_eq!(kept.outdated_bytes(), kept.memory_bytes());

    let parts: Vec<_> = parts.map(Result::unwrap).collect();
    assert!(parts.len() > 1);
    assert_eq!(serde_json::from_slice::<Value>(&parts.concat()).unwrap()["items"], json!(items));
}
