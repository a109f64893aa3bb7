//! Tests of the pods in the store after lists and events.

use pods_api_core::apiserver::RestartReason;
use pods_api_wire::varint::put_length_field;
use serde_json::json;

use super::*;

pub(super) fn mirror(uid: &str, static_uid: &str) -> Object {
    let mut pod = Object::pod(uid);
    pod.json["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "Node", "name": NODE, "uid": "n"}]);
    pod.json["metadata"]["annotations"] = json!({
        "kubernetes.io/config.hash": static_uid, "kubernetes.io/config.mirror": static_uid,
        "kubernetes.io/config.seen": "2026-01-02T03:04:05Z", "kubernetes.io/config.source": "file",
    });
    pod
}

#[tokio::test(start_paused = true)]
async fn node_without_pods_has_an_empty_set() {
    let fixture = Fixture::start(|_| {});
    fixture.eventually_equal().await;
    assert_eq!(fixture.store().changes, 1);
}

#[tokio::test(start_paused = true)]
async fn pods_of_this_node_are_requested_from_the_cache() {
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    fixture.eventually_equal().await;
    let cluster = fixture.server.cluster();
    let pods: Vec<_> = cluster.requests.iter().filter(|it| it.target.contains("/pods")).collect();
    assert_eq!(pods.len(), 1);
    for part in ["fieldSelector=spec.nodeName%3Dnode-1&", "resourceVersion=0", "sendInitialEvents=true"] {
        assert!(pods[0].target.contains(part), "{pods:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn invisible_changes_do_not_change_the_store() {
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| cluster.create("b"));
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| cluster.label("a", "new"));
    fixture.eventually_equal().await;
    // Only the version and the managed fields change.
    fixture.server.change(|cluster| cluster.label("a", "new"));
    fixture.server.change(|cluster| cluster.delete("pods", "b"));
    fixture.eventually_equal().await;
    let store = fixture.store();
    assert_eq!(store.changes, 4, "the first set, the new pod, its removal, and one label");
    assert_eq!(store.removed, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn protobuf_keeps_unknown_fields() {
    let mut pod = Object::pod("a");
    put_length_field(&mut pod.unknown, 200, b"newer");
    let fixture = Fixture::start(|cluster| drop(cluster.put("pods", pod.clone())));
    fixture.eventually_equal().await;
    assert!(fixture.store().pods["a"].pod.ends_with(b"newer"));
}

#[tokio::test(start_paused = true)]
async fn json_is_accepted() {
    let fixture = Fixture::start(|cluster| {
        cluster.speaks_json_only = true;
        cluster.put("pods", mirror("m", "0123"));
        cluster.create("a");
    });
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| cluster.label("a", "new"));
    fixture.server.change(Cluster::bookmark);
    fixture.eventually_equal().await;
}

#[tokio::test(start_paused = true)]
async fn servers_without_streaming_lists_are_listed_in_pages() {
    for has_old_etcd in [false, true] {
        let fixture = Fixture::start(|cluster| {
            cluster.has_old_etcd = has_old_etcd;
            cluster.no_streaming_lists = !has_old_etcd;
            cluster.speaks_json_only = has_old_etcd;
            (0..1001).for_each(|pod| cluster.create(&format!("pod-{pod}")));
        });
        fixture.eventually_equal().await;
        // The pods need three pages of 500.
        assert_eq!(fixture.server.count("&continue="), 2);
        fixture.server.change(|cluster| cluster.create("later"));
        fixture.eventually_equal().await;
    }
}

#[tokio::test(start_paused = true)]
async fn expired_page_causes_a_new_list() {
    let fixture = Fixture::start(|cluster| {
        cluster.no_streaming_lists = true;
        (0..501).for_each(|pod| cluster.create(&format!("pod-{pod}")));
        cluster.refuse("&continue=", 410, "Expired");
    });
    fixture.eventually_equal().await;
    assert_eq!(fixture.report().restarts(RestartReason::Expired), 1);
}

#[tokio::test(start_paused = true)]
async fn streaming_list_that_does_not_end_is_replaced_by_pages() {
    // Some proxies drop the bookmark that ends the initial events.
    let fixture = Fixture::start(|cluster| {
        cluster.drops_initial_bookmark = true;
        cluster.create("a");
    });
    fixture.eventually_equal().await;
    assert_eq!(fixture.server.count("&limit="), 1);
}

#[tokio::test(start_paused = true)]
async fn mirror_pod_is_sent_as_its_static_pod() {
    let fixture = Fixture::start(|cluster| {
        cluster.put("pods", mirror("mirror-1", "0123"));
        cluster.create("a");
    });
    fixture.eventually_equal().await;
    assert!(fixture.store().pods.contains_key("0123"));
    // The kubelet creates a new mirror pod after a user deleted it.
    fixture.server.change(|cluster| cluster.delete("pods", "mirror-1"));
    fixture.eventually_equal().await;
    assert_eq!(fixture.store().removed, ["0123"]);
    fixture.server.change(|cluster| cluster.put("pods", mirror("mirror-2", "0123")));
    fixture.eventually_equal().await;
    // If this happens while the source is not connected, the store does not change.
    let changes = fixture.store().changes;
    fixture.server.change(|cluster| {
        cluster.delete("pods", "mirror-2");
        let mut pod = mirror("mirror-3", "0123");
        pod.json["metadata"]["name"] = json!("pod-mirror-2");
        cluster.put("pods", pod);
        cluster.compact();
        cluster.disrupt(Disruption::Cut);
    });
    fixture.eventually("a new list", |fixture| fixture.report().lists == 2).await;
    fixture.eventually_equal().await;
    assert_eq!(fixture.store().changes, changes);
}

#[tokio::test(start_paused = true)]
async fn mirror_pod_of_the_kubelet_replaces_a_forged_one() {
    let name = |fixture: &Fixture| fixture.name_of("0123");
    let started = |uid: &str| {
        let mut pod = mirror(uid, "0123");
        pod.json["status"] = json!({"phase": "Running", "startTime": "2026-01-02T03:04:05Z"});
        pod
    };
    // The order does not matter, neither in events nor in a list.
    let fixture = Fixture::start(|cluster| drop(cluster.put("pods", mirror("0-forged", "0123"))));
    fixture.eventually("the pods", |fixture| name(fixture).as_deref() == Some("pod-0-forged")).await;
    fixture.server.change(|cluster| cluster.put("pods", started("real")));
    fixture.eventually("the real pod", |fixture| name(fixture).as_deref() == Some("pod-real")).await;
    fixture.server.change(|cluster| cluster.put("pods", mirror("1-forged", "0123")));
    fixture.server.change(|cluster| cluster.create("last"));
    fixture.eventually("the last pod", |fixture| fixture.store().pods.contains_key("last")).await;
    assert_eq!(name(&fixture).as_deref(), Some("pod-real"));

    let fixture = Fixture::start(|cluster| {
        cluster.put("pods", mirror("0-forged", "0123"));
        cluster.put("pods", started("real"));
        cluster.put("pods", mirror("z-forged", "0123"));
    });
    fixture.eventually("the pods", |fixture| fixture.store().has_set).await;
    assert_eq!(name(&fixture).as_deref(), Some("pod-real"));
}

#[tokio::test(start_paused = true)]
async fn namespaces_follow_a_mirror_pod_that_replaces_a_forged_one() {
    let fixture = Fixture::start(|cluster| drop(cluster.put("pods", mirror("forged", "0123"))));
    fixture.eventually_equal().await;

    let mut real = mirror("real", "0123");
    real.json["metadata"]["namespace"] = json!("kube-system");
    real.json["status"] = json!({"phase": "Running", "startTime": "2026-01-02T03:04:05Z"});
    fixture.server.change(|cluster| cluster.put("pods", real));
    fixture
        .eventually("the real pod", |fixture| fixture.name_of("0123").as_deref() == Some("pod-real"))
        .await;

    let namespaces = fixture.facts.borrow().namespaces.clone();
    assert_eq!(namespaces, Some(imbl::OrdSet::unit("kube-system".into())));
}

#[tokio::test(start_paused = true)]
async fn forged_mirror_pod_does_not_replace_an_api_pod() {
    let fixture = Fixture::start(|cluster| {
        cluster.put("pods", mirror("0-forged", "victim"));
        cluster.create("victim");
    });
    let name = |fixture: &Fixture| fixture.name_of("victim");
    fixture.eventually("the pods", |fixture| fixture.store().has_set).await;
    assert_eq!(name(&fixture).as_deref(), Some("pod-victim"));
    fixture.server.change(|cluster| cluster.put("pods", mirror("1-forged", "victim")));
    fixture.server.change(|cluster| cluster.delete("pods", "1-forged"));
    fixture.server.change(|cluster| cluster.create("last"));
    fixture.eventually("the last pod", |fixture| fixture.store().pods.contains_key("last")).await;
    assert_eq!(name(&fixture).as_deref(), Some("pod-victim"));
}

#[tokio::test(start_paused = true)]
async fn listed_pod_that_has_not_changed_takes_no_new_memory() {
    for no_streaming_lists in [false, true] {
        let fixture = Fixture::start(|cluster| {
            cluster.no_streaming_lists = no_streaming_lists;
            cluster.create("a");
        });
        fixture.eventually_equal().await;
        let first = fixture.store().pods["a"].pod.clone();

        fixture.server.cluster().disrupt(Disruption::Expire);
        fixture.eventually("a second list", |fixture| fixture.report().lists == 2).await;
        assert_eq!(fixture.store().pods["a"].pod.as_ptr(), first.as_ptr(), "{no_streaming_lists}");
    }
}
