//! The connections to the API server behave no worse than the client's own.

use futures_util::future::join_all;

use super::*;

const SERVICES: &str = "/api/v1/services";
const WATCH_OF_SERVICES: &str = "/api/v1/services?watch=1";

#[tokio::test(start_paused = true)]
async fn go_away_fails_neither_a_write_nor_a_watch() {
    let node = Node::start(&[]);
    node.server.cluster().sends_go_away = true;
    let mut watches = Vec::new();
    for _ in 0..10 {
        let (watch, writes) = tokio::join!(
            node.get(WATCH_OF_SERVICES),
            join_all((0..8).map(|_| node.send("PATCH", "/written")))
        );
        assert!(writes.iter().all(|write| write.code == 200));
        watches.push(watch);
    }
    assert_eq!(node.server.count("/written"), 80);
    sleep(100 * SECOND).await;
    node.server.cluster().bookmark();
    for watch in &mut watches {
        assert_eq!(watch.within(1).await, "sends");
    }
}

#[tokio::test(start_paused = true)]
async fn connection_of_a_client_has_one_to_the_api_server_that_ends_with_it() {
    let node = Node::start(&[]);
    let mut reply = node.get(SERVICES).await;
    for (method, target) in [("PATCH", SERVICES), ("GET", "/api/v1/nodes/node-1/proxy/metrics")].repeat(5) {
        assert!(reply.stays_open);
        reply.json().await;
        reply = node.send_on(reply.connection.unwrap(), method, target).await;
    }
    assert_eq!(node.server.cluster().connections, 2, "the other one is for pings");
    drop(reply);
    sleep(SECOND).await;
    assert_eq!(node.server.open_connections(), 1);
    sleep(60 * SECOND).await;
    assert_eq!(node.server.open_connections(), 0);
}

#[tokio::test(start_paused = true)]
async fn watches_open_as_many_connections_as_the_settings_need() {
    for (max_streams, connections) in [(1000, 1), (100, 3), (21, 10)] {
        let node = Node::start(&[]);
        node.server.cluster().max_streams = Some(max_streams);
        let watches = join_all((0..200).map(|_| node.get(WATCH_OF_SERVICES))).await;
        assert!(watches.iter().all(|watch| watch.code == 200));
        assert_eq!(node.server.cluster().connections, connections);
        drop(watches);
        sleep(60 * SECOND).await;
        assert_eq!(node.server.open_connections(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn agent_leaves_an_api_server_without_etcd_for_a_healthy_one() {
    let node = Node::start(&[]);
    let (mut watch, _stuck) = (node.get(WATCH_OF_SERVICES).await, node.get(SERVICES).await);
    assert_eq!(watch.within(100).await, "stays");
    node.server.cluster().lacks_etcd = 0..2;
    assert_eq!(timeout(SECOND, node.source(SERVICES)).await.unwrap(), "API server");
    assert_eq!(watch.within(91).await, "ends");

    let mut watch = node.get(WATCH_OF_SERVICES).await;
    node.server.cluster().lacks_etcd = 0..usize::MAX;
    assert_eq!(watch.within(300).await, "stays", "no other server is better");
    let open = node.server.cluster().connections;
    node.server.cluster().lacks_etcd = 0..open;
    node.set_feed(PodFeed::Stalled);
    assert_eq!(watch.within(7).await, "ends", "a failure of the source causes a check at once");
}

#[tokio::test(start_paused = true)]
async fn failed_ping_also_closes_the_silent_connections_of_clients() {
    let node = Node::start(&[]);
    let mut short = node.get("/api/v1/services?watch=1&timeoutSeconds=1").await;
    let (mut watch, mut log) = (node.get(WATCH_OF_SERVICES).await, node.get("/log?follow=true").await);
    node.server.silence_connections();
    assert_eq!(short.within(7).await, "ends");
    sleep(30 * SECOND).await;
    let mut new_log = node.get("/log?follow=true").await;
    assert_eq!((watch.within(10).await, log.within(1).await), ("breaks", "breaks"));
    assert_eq!(new_log.within(100).await, "stays");
    assert_eq!(node.get(WATCH_OF_SERVICES).await.within(100).await, "stays");
}

#[tokio::test(start_paused = true)]
async fn log_notices_a_dead_path_without_any_watch() {
    let node = Node::start(&[]);
    let mut log = node.get("/log?follow=true").await;
    assert_eq!(log.within(1000).await, "stays");
    node.server.silence_connections();
    assert_eq!(log.within(46).await, "breaks");
}

#[tokio::test(start_paused = true)]
async fn followed_logs_are_on_the_connection_that_is_pinged_and_cost_little_while_unread() {
    let node = Node::start(&[]);
    let mut log = node.get(&format!("{POD}/log?follow=true")).await;
    let _unread = node.get(&format!("{POD}/log?follow=true&flood")).await;
    assert_eq!(log.within(1000).await, "stays");
    let unread = node.server.cluster().flood_bytes;
    assert!(unread < 512 << 10, "{unread}");
    assert_eq!(node.server.cluster().connections, 1, "another one could lead to another API server");
    node.server.silence_connections();
    assert_eq!(log.within(46).await, "breaks");
}

#[tokio::test(start_paused = true)]
async fn each_watch_has_a_window_for_a_distant_api_server() {
    let node = Node::start(&[]);
    let _others = join_all((0..40).map(|_| node.get(WATCH_OF_SERVICES))).await;
    let mut list = node.get("/api/v1/services?watch=1&flood").await;
    sleep(SECOND).await;
    let unread = node.server.cluster().flood_bytes;
    assert!((2 << 20..3 << 20).contains(&unread), "{unread}");
    while node.server.cluster().flood_bytes < 2 * unread {
        assert_eq!(list.within(1).await, "sends");
    }
}

#[tokio::test(start_paused = true)]
async fn unread_logs_and_watches_hold_back_no_other_watch() {
    let node = Node::start(&[]);
    let mut watch = node.get(WATCH_OF_SERVICES).await;
    let targets = ["/log?follow=true&flood", "/api/v1/services?watch=1&flood"].repeat(22);
    let _unread = join_all(targets.into_iter().map(|target| node.get(target))).await;
    sleep(100 * SECOND).await;
    node.server.cluster().bookmark();
    assert_eq!(watch.within(1).await, "sends");
}

#[tokio::test(start_paused = true)]
async fn pods_without_roles_have_one_share_for_their_unread_answers() {
    let mut node = Node::start(&[]);
    let (mut open, socket) = (JoinSet::new(), watch::Sender::new(Some(Instant::now())));
    for pod in ["web", "old"] {
        node.token = token_of(pod);
        for _ in 0..200 {
            let (reply, api, blocked_since) =
                (node.get("/openapi/v2").await, node.api.clone(), socket.subscribe());
            open.spawn(async move { reply.connection.unwrap().until_over_share(&api, blocked_since).await });
        }
    }
    sleep(SECOND).await;
    assert_eq!(socket.receiver_count(), 255);
}

#[tokio::test(start_paused = true)]
async fn watches_and_reviews_work_behind_a_proxy_without_http2() {
    let node = Node::start(&["patch pods"]);
    node.server.cluster().lacks_http2 = true;
    let mut watch = node.list_and_watch(LIST, WATCH).await;
    node.server.cluster().bookmark();
    assert_eq!(watch.within(1).await, "sends");
}

#[tokio::test(start_paused = true)]
async fn watches_share_a_connection_again_after_a_proxy_without_http2() {
    let node = Node::start(&[]);
    node.server.cluster().lacks_http2 = true;
    drop(node.get(WATCH_OF_SERVICES).await);
    node.server.cluster().lacks_http2 = false;
    sleep(301 * SECOND).await;

    let watches = join_all((0..10).map(|_| node.get(WATCH_OF_SERVICES))).await;
    assert!(watches.iter().all(|watch| watch.code == 200));
    assert_eq!(node.server.open_connections(), 1);
}

#[tokio::test(start_paused = true)]
async fn new_ca_of_the_cluster_reaches_agents_within_half_a_minute() {
    let node = Node::start(&[]);
    sleep(3 * SECOND).await;
    lock(&node.access.connector).authorities = "the next CA".into();
    sleep(30 * SECOND).await;
    assert!(
        std::fs::read_to_string(node.state.path().join("serviceaccount/ca.crt"))
            .unwrap()
            .contains("the next CA")
    );
}
