//! The cache answers only where that is safe.

use super::*;

#[tokio::test(start_paused = true)]
async fn agent_that_may_act_on_pods_reads_them_at_the_api_server() {
    for permission in ["update pods", "patch pods/status", "get pods/log"] {
        let mut node = Node::start(&[permission]);
        assert_eq!(
            node.get(LIST).await.forwarded.unwrap(),
            "/api/v1/pods?fieldSelector=spec%2EnodeName%3Dnode%2D1"
        );
        assert_eq!(node.list_and_watch(LIST, WATCH).await.within(600).await, "stays");
        node.restart().await;
        assert_eq!(node.source(POD).await, "API server");
        assert_eq!(node.server.count("rulesreviews"), 1);
        node.assert_reports(&format!(
            "shop/web has the mode pass-through, because RBAC lets it {permission}"
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn refused_rules_review_is_repeated() {
    let node = Node::start(&["patch pods"]);
    node.server.cluster().refuse("rulesreviews", 404, "NotFound");
    assert_eq!(node.source(LIST).await, "cache");
    sleep(601 * SECOND).await;
    assert_eq!(node.source(LIST).await, "API server");
}

#[tokio::test(start_paused = true)]
async fn role_counts_in_the_namespace_that_the_agent_lists() {
    let mut node = Node::start(&["patch pods team"]);
    assert_eq!(node.source(LIST).await, "cache");
    node.restart().await;
    assert_eq!((&*node.source(POD).await, node.server.count("rulesreviews")), ("cache", 1));
    node.assert_reports("shop/web has the mode cache, because it only reads pods");
    assert_eq!(node.source("/api/v1/namespaces/team/pods").await, "API server");
}

#[tokio::test(start_paused = true)]
async fn attempt_to_act_ends_the_watches_at_the_cache() {
    for (method, part) in [("PUT", ""), ("PATCH", "/status"), ("GET", "/log")] {
        let node = Node::start(&[]);
        let mut watch = node.list_and_watch(LIST, WATCH).await;
        node.send("PATCH", "/api/v1/nodes/node-1").await;
        assert_eq!(watch.within(60).await, "stays");
        node.send(method, &format!("{POD}{part}")).await;
        assert_eq!((watch.within(1).await, watch.within(1).await), ("expires", "ends"));
        assert_eq!(node.source(LIST).await, "API server");
    }
}

#[tokio::test(start_paused = true)]
async fn annotation_and_access_rule_keep_the_cache() {
    let mut node = Node::start(&["patch pods"]);
    for (pod, reason) in [("pinned", "its annotation"), ("ruled", "an access rule")] {
        node.token = token_of(pod);
        node.send("PATCH", POD).await;
        assert_eq!(node.source(LIST).await, "cache");
        node.assert_reports(&format!("shop/{pod} has the mode cache, because {reason}"));
    }
    node.reject_source().await;
    sleep(60 * SECOND).await;
    for target in [LIST, "/api/v1/namespaces//pods", "/api/v1/pods?unknown=1&resourceVersion=7", "/pods"] {
        let list = node.get(target).await.json().await.to_string();
        assert!(list.contains("pinned") && !list.contains("secret"), "{target}: {list}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_review_of_the_rules_is_repeated_for_an_open_watch() {
    let mut node = Node::start(&["patch pods"]);
    node.get(WATCH).await;
    node.server.set_unreachable(true);
    node.token = token_of("old");
    let mut watch = node.get(WATCH).await;
    assert_eq!(watch.within(300).await, "stays");
    node.server.set_unreachable(false);
    assert_eq!(watch.within(30).await, "expires");
}

#[tokio::test(start_paused = true)]
async fn agent_in_pass_through_gets_the_cache_only_while_an_outage_lasts() {
    let mut node = Node::start(&["patch pods"]);
    let mut watch = node.list_and_watch(LIST, WATCH).await;
    let resumed = format!("{WATCH}&resourceVersion=7");
    node.server.set_unreachable(true);
    assert_eq!(watch.within(1).await, "breaks");
    node.restart().await;
    assert_eq!(node.source(LIST).await, "cache");
    assert_eq!(node.get(&resumed).await.code, 429, "a short failure causes no list");
    sleep(10 * SECOND).await;
    assert_eq!(node.get(&resumed).await.within(1).await, "expires");

    let mut watch = node.list_and_watch("/api/v1/pods?resourceVersion=7", WATCH).await;
    for is_unreachable in [true, false].repeat(10) {
        node.server.set_unreachable(is_unreachable);
        assert_eq!(watch.within(5).await, "stays", "an API server that comes and goes causes no list");
    }
    assert_eq!(watch.within(20).await, "expires");
    assert_eq!(node.source(LIST).await, "API server");
}

#[tokio::test(start_paused = true)]
async fn only_a_pod_on_a_forwarded_watch_keeps_the_agent_from_the_cache() {
    for (has_change, expected) in [(false, "cache"), (true, "503")] {
        let node = Node::start(&["patch pods"]);
        let mut watch = node.list_and_watch(LIST, "/api/v1/pods?watch=1&allowWatchBookmarks=true").await;
        node.set_feed(PodFeed::Failed);
        node.server.change(|cluster| if has_change { cluster.create("new") } else { cluster.bookmark() });
        assert_eq!(watch.within(1).await, "sends");
        node.server.set_unreachable(true);
        sleep(10 * SECOND).await;
        assert_eq!(node.source(LIST).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_agent_keeps_the_cache_unless_it_reads_an_event_that_the_cache_lacks() {
    for (events_read, expected) in [(1, "cache"), (2, "503")] {
        let node = Node::start(&["patch pods"]);
        let mut watch = node.list_and_watch(LIST, "/api/v1/pods?watch=1").await;
        node.server.change(|cluster| cluster.create("cached"));
        node.facts.send_modify(|facts| facts.pods_version = node.server.cluster().version);
        node.set_feed(PodFeed::Failed);
        node.server.change(|cluster| cluster.create("missed"));
        for _ in 0..events_read {
            assert_eq!(watch.within(1).await, "sends");
        }
        node.server.set_unreachable(true);
        sleep(10 * SECOND).await;
        assert_eq!(node.source(LIST).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn initial_events_count_as_a_list_although_the_cache_has_their_versions() {
    let node = Node::start(&["patch pods"]);
    node.server.cluster().create("kept");
    node.server.cluster().create("deleted");
    node.facts.send_modify(|facts| facts.pods_version = node.server.cluster().version);
    node.set_feed(PodFeed::Failed);
    node.server.cluster().delete("pods", "deleted");
    assert_eq!(node.get("/api/v1/pods?watch=1").await.within(1).await, "sends");
    node.server.set_unreachable(true);
    sleep(10 * SECOND).await;
    assert_eq!(node.source(LIST).await, "503");
}

#[tokio::test(start_paused = true)]
async fn only_watches_of_pods_are_forwarded_without_compression() {
    let node = Node::start(&["patch pods"]);
    for (target, expected) in [(WATCH, false), (LIST, true), ("/api/v1/configmaps?watch=1", true)] {
        let forwarded = node.get(target).await.forwarded.expect(target);
        let cluster = node.server.cluster();
        let request = cluster.requests.iter().rfind(|request| request.target == forwarded).unwrap();
        assert_eq!(request.head.headers.contains_key("accept-encoding"), expected, "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn loss_of_etcd_brings_new_reads_to_the_cache_and_ends_no_watch() {
    let node = Node::start(&["patch pods"]);
    let mut watch = node.list_and_watch(LIST, WATCH).await;
    node.server.cluster().lacks_etcd = 0..usize::MAX;
    node.set_feed(PodFeed::Stalled);
    assert_eq!(watch.within(300).await, "stays");
    assert_eq!(node.source(LIST).await, "cache");
}

#[tokio::test(start_paused = true)]
async fn agent_leaves_a_stale_cache_until_that_has_caught_up() {
    let mut node = Node::start(&[]);
    let mut watch = node.list_and_watch(LIST, WATCH).await;
    node.reject_source().await;
    assert_eq!((watch.within(12).await, watch.within(3).await), ("stays", "expires"));
    node.assert_reports("pass-through, because the cache is stale");
    node.server.cluster().failure = Some(StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(
        [node.source(LIST).await, node.source("/pods").await],
        ["429", "cache"],
        "only a list has a watch"
    );
    node.server.cluster().failure = None;
    for target in [LIST, POD, "/pods"] {
        assert_eq!(node.source(target).await, "API server", "{target}");
    }

    node.server.set_unreachable(true);
    node.restart().await;
    assert_eq!([node.source(LIST).await, node.source("/pods").await], ["503"; 2], "it has seen newer pods");
    node.server.set_unreachable(false);
    let mut watch = node.list_and_watch(LIST, WATCH).await;
    node.set_feed(PodFeed::Current);
    assert_eq!(watch.within(600).await, "stays");
    // client-go resumes the watch after its end, and then lists with its last version.
    assert_eq!(node.get(&format!("{WATCH}&resourceVersion=7")).await.within(1).await, "expires");
    assert_eq!(node.source("/api/v1/pods?resourceVersion=7").await, "cache");
}

#[tokio::test(start_paused = true)]
async fn pod_that_the_cache_lacks_is_an_error_in_an_outage_and_takes_nothing_away() {
    let (node, new) = (Node::start(&[]), "/api/v1/namespaces/shop/pods/pod-new");
    node.server.cluster().create("new");
    node.set_feed(PodFeed::Failed);
    assert_eq!([node.source(new).await, node.source(LIST).await], ["API server", "cache"]);
    node.server.set_unreachable(true);
    assert_eq!(
        [node.source(new).await, node.source(POD).await, node.source(LIST).await],
        ["503", "cache", "cache"]
    );
}

#[tokio::test(start_paused = true)]
async fn agent_that_is_ahead_gets_single_pods_and_after_its_restart_also_lists() {
    let mut node = Node::start(&["patch pods"]);
    let run = |name: &str, restarts: u8| json!({"name": name, "containerID": format!("{name}{restarts}"), "restartCount": restarts, "state": {"running": {}}});
    node.set_containers(&[run("a", 0), run("b", 0)]);
    node.set_feed(PodFeed::Failed);
    assert_eq!(node.source(LIST).await, "API server");
    sleep(SECOND).await;
    node.server.set_unreachable(true);
    node.restart().await;
    node.assert_reports("pass-through, because it has read pods that the cache may lack");
    for (restarts, expected) in [([0, 1], "503"), ([2, 1], "cache")] {
        node.set_containers(&[run("a", restarts[0]), run("b", restarts[1])]);
        assert_eq!([node.source(POD).await, node.source(LIST).await], ["cache", expected]);
    }
    assert_eq!(node.source(&format!("{LIST}?resourceVersion=7")).await, "503", "the sidecar may be ahead");
}

#[test]
fn containers_that_a_release_has_saved_as_ahead_are_kept() {
    let saved = json!({"reason": null, "reviewed": [], "is_ahead": true, "containers_ahead": ["a", "b"]});
    assert_eq!(json!(serde_json::from_value::<mode::AgentMode>(saved.clone()).unwrap()), saved);
}

#[tokio::test(start_paused = true)]
async fn agent_that_writes_a_lease_is_pointed_out() {
    let node = Node::start(&[]);
    let lease = "/apis/coordination.k8s.io/v1/namespaces/shop/leases/leader";
    node.get(lease).await;
    assert!(!node.proxy.check(&node.api.service.store.load()).unwrap().detail.contains("Lease"));
    node.send("PUT", lease).await;
    node.assert_reports("it writes a Lease, but gets only the pods of this node");
}

#[tokio::test(start_paused = true)]
async fn outage_causes_no_list_for_an_agent_that_only_reads() {
    let node = Node::start(&[]);
    let mut watch = node.list_and_watch(LIST, WATCH).await;
    node.server.set_unreachable(true);
    node.set_feed(PodFeed::Failed);
    assert_eq!(watch.within(1800).await, "stays");
    node.server.set_unreachable(false);
    assert_eq!(watch.within(12).await, "stays");
    node.set_feed(PodFeed::Current);
    assert_eq!(watch.within(600).await, "stays");
}

#[tokio::test(start_paused = true)]
async fn unknown_parameter_goes_to_the_api_server_while_that_can_answer() {
    let node = Node::start(&[]);
    let targets =
        ["/api/v1/pods?shardSelector=a", "/api/v1/namespaces?shardSelector=a", "/api/v1/pods?pretty=a;b"];
    for target in targets {
        assert_eq!(node.source(target).await, "API server", "{target}");
        assert_eq!(node.source(target.split('?').next().unwrap()).await, "cache", "{target}");
    }
    node.server.set_unreachable(true);
    for target in targets {
        assert_eq!(node.source(target).await, "cache", "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn informer_works_if_only_its_list_or_only_its_watch_is_unknown() {
    let node = Node::start(&[]);
    assert_eq!(node.list_and_watch("/api/v1/pods?new=1", WATCH).await.within(60).await, "stays");
    for expected in ["expires", "stays"] {
        assert_eq!(node.list_and_watch(LIST, &format!("{WATCH}&new=1")).await.within(60).await, expected);
    }
}
