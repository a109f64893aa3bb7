//! How long the decisions of the API server hold.

use super::*;

#[tokio::test(start_paused = true)]
async fn withdrawn_permission_ends_requests_after_ten_seconds_and_watches_within_five_minutes() {
    let node = Node::start(&[]);
    node.get(LIST).await;
    node.server.cluster().permissions = vec!["watch pods"];
    sleep(9 * SECOND).await;
    assert_eq!(node.source(LIST).await, "cache");
    sleep(SECOND).await;
    assert_eq!(node.source(LIST).await, "403");

    let mut watch = node.get(WATCH).await;
    node.server.cluster().permissions.clear();
    assert_eq!((watch.within(239).await, watch.within(60).await), ("stays", "ends"));
}

#[tokio::test(start_paused = true)]
async fn permission_holds_in_an_outage_until_the_api_server_is_back() {
    let node = Node::start(&[]);
    let mut watch = node.get(WATCH).await;
    node.server.set_unreachable(true);
    node.server.cluster().permissions.clear();
    assert_eq!(watch.within(3000).await, "stays");
    node.server.set_unreachable(false);
    assert_eq!(watch.within(10).await, "ends");
    assert_eq!(node.source(WATCH).await, "403");
}

#[tokio::test(start_paused = true)]
async fn slow_reviews_prepare_an_agent_in_pass_through_for_an_outage() {
    let node = Node::start(&["patch pods"]);
    node.server.cluster().hanging = Some("accessreviews");
    assert_eq!(node.source(WATCH).await, "API server");
    node.server.change(|cluster| cluster.hanging = None);
    sleep(SECOND).await;
    node.server.set_unreachable(true);
    assert_eq!([node.source(LIST).await, node.source(WATCH).await], ["cache"; 2]);
}

#[tokio::test(start_paused = true)]
async fn failing_reviews_keep_a_permission_for_ten_minutes() {
    let mut node = Node::start(&[]);
    node.get(WATCH).await;
    node.restart().await;
    node.server.cluster().failure = Some(StatusCode::TOO_MANY_REQUESTS);
    let mut watch = node.get(WATCH).await;
    assert_eq!(watch.within(599).await, "stays");
    node.assert_reports("cannot check the RBAC permissions of shop/agent");
    assert_eq!(watch.within(70).await, "ends");
}

#[tokio::test(start_paused = true)]
async fn saved_answers_serve_in_an_overload_and_without_etcd() {
    let mut node = Node::start(&[]);
    let answers = async |node: &Node| {
        [
            node.get("/version").await.json().await,
            node.get("/api/v1/namespaces").await.json().await,
            node.get(LIST).await.json().await,
        ]
    };
    let before = answers(&node).await;
    for (failure, lacks_etcd) in [(Some(StatusCode::TOO_MANY_REQUESTS), 0..0), (None, 0..usize::MAX)] {
        node.server.cluster().failure = failure;
        node.server.cluster().lacks_etcd = lacks_etcd;
        node.restart().await;
        assert_eq!(timeout(10 * SECOND, answers(&node)).await.unwrap(), before);
    }
    node.assert_reports("the API server cannot read its database");
}

#[tokio::test(start_paused = true)]
async fn api_server_that_has_not_read_its_roles_withdraws_no_permission() {
    let node = Node::start(&[]);
    node.get(LIST).await;
    sleep(10 * SECOND).await;
    node.server.cluster().permissions.clear();
    node.server.cluster().is_starting = true;
    assert_eq!(node.source(LIST).await, "cache");
    node.assert_reports("the API server is not ready");
    assert_eq!(node.source("/api/v1/services").await, "API server");
    sleep(40 * SECOND).await;
    assert_eq!(node.source(LIST).await, "403", "a server that never says that it is ready counts as ready");
}

#[tokio::test(start_paused = true)]
async fn rejection_is_about_one_token() {
    for other_pod in ["old", "web"] {
        let mut node = Node::start(&[]);
        let (valid, revoked) = (node.token.clone(), token_of(other_pod));
        let mut watch = node.get(WATCH).await;
        node.token.clone_from(&revoked);
        let mut revoked_watch = node.get(WATCH).await;
        node.server.cluster().rejected_token = Some(revoked.clone());
        sleep(10 * SECOND).await;
        let check = async |node: &mut Node| {
            for (token, expected) in [(&valid, "cache"), (&revoked, "401")].repeat(3) {
                node.token.clone_from(token);
                assert_eq!([node.source(LIST).await, node.source(POD).await], [expected; 2]);
            }
        };
        check(&mut node).await;
        assert_eq!((revoked_watch.within(5).await, watch.within(600).await), ("ends", "stays"));
        drop(watch);
        node.server.set_unreachable(true);
        node.restart().await;
        check(&mut node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn denial_of_a_forwarded_read_holds_in_an_outage() {
    let node = Node::start(&["patch pods"]);
    assert_eq!(node.source(LIST).await, "API server");
    node.server.cluster().permissions.clear();
    assert_eq!(node.source(LIST).await, "403");
    node.server.set_unreachable(true);
    assert_eq!(node.source(LIST).await, "403");
}

#[tokio::test(start_paused = true)]
async fn list_of_the_kubelet_needs_one_of_three_permissions_and_works_in_an_outage() {
    for (permission, expected) in [
        ("get nodes/pods", "cache"),
        ("get nodes/proxy", "cache"),
        ("list pods", "cache"),
        ("get nodes", "403"),
        ("list nodes", "403"),
    ] {
        let mut node = Node::start(&[]);
        node.server.cluster().permissions = vec![permission, "patch pods"];
        assert_eq!(node.source("/pods").await, expected, "{permission}");
        let reviews = node.server.count("reviews");
        assert!(
            node.get("/pods").await.code == 403 || node.server.count("reviews") == reviews,
            "{permission}"
        );
        node.server.set_unreachable(true);
        node.restart().await;
        assert_eq!(node.source("/pods").await, expected, "{permission}");
    }
}

#[tokio::test(start_paused = true)]
async fn gets_cost_at_most_one_review_each_and_notice_the_loss_of_their_verb() {
    let node = Node::start(&[]);
    node.get(LIST).await;
    sleep(10 * SECOND).await;
    for (name, expected) in [("web", 1), ("old", 1), ("pinned", 1), ("ruled", 0), ("old", 0)] {
        let before = node.server.count("reviews");
        assert_eq!(node.source(&format!("/api/v1/namespaces/shop/pods/{name}")).await, "cache");
        assert_eq!(node.server.count("reviews") - before, expected, "{name}");
    }
    node.server.cluster().permissions = vec!["list pods"];
    sleep(10 * SECOND).await;
    assert_eq!(node.source("/api/v1/namespaces/shop/pods/old").await, "403");
    node.server.set_unreachable(true);
    assert_eq!(node.source(POD).await, "429", "the broad decision is gone, too");
}

#[tokio::test(start_paused = true)]
async fn outage_finds_all_verbs_of_a_role_that_was_bound_late() {
    for role in
        [["get pods", "list pods", "watch pods"], ["get pods shop", "list pods shop", "watch pods shop"]]
    {
        let (node, pods) = (Node::start(&[]), "/api/v1/namespaces/shop/pods");
        node.server.cluster().permissions.clear();
        assert_eq!(node.source(pods).await, "403");
        node.server.cluster().permissions = role.into();
        assert_eq!(node.source(pods).await, "cache");
        node.server.set_unreachable(true);
        sleep(10 * SECOND).await;
        assert_eq!(
            [node.source(POD).await, node.source(&format!("{pods}?watch=1")).await],
            ["cache"; 2],
            "{role:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn reviews_that_fail_together_advance_the_backoff_once() {
    let node = Node::start(&[]);
    node.get(POD).await;
    sleep(60 * SECOND).await;
    node.server.cluster().failure = Some(StatusCode::TOO_MANY_REQUESTS);
    let targets =
        ["web", "old", "pinned", "ruled"].map(|name| format!("/api/v1/namespaces/shop/pods/{name}"));
    futures_util::future::join_all(targets.iter().map(|target| node.get(target))).await;
    let before = node.server.count("accessreviews");
    sleep(3 * SECOND).await;
    node.get(POD).await;
    assert_eq!(node.server.count("accessreviews"), before + 1);
}
