//! Tests of the Node object: its addresses, and unknown nodes.

use serde_json::json;

use super::*;

#[tokio::test(start_paused = true)]
async fn unknown_node_is_a_problem_and_not_an_empty_set() {
    let fixture = Fixture::start(|cluster| {
        cluster.delete("nodes", NODE);
        cluster.set_node("node-1.example.com", &["10.0.0.7"]);
        cluster.set_node("node-2.example.com", &["10.0.0.8"]);
    });
    fixture.eventually_problem("the cluster has no node node-1; set the node's name with --node-name").await;
    fixture.eventually_problem("existing nodes: node-1.example.com").await;
    assert!(!fixture.report().problem.as_ref().unwrap().contains("node-2"));
    assert!(!fixture.store().has_set);
    // The node registers after the start of the source.
    fixture.server.change(|cluster| cluster.set_node(NODE, &["10.0.0.7"]));
    fixture.eventually_equal().await;
    assert_eq!(fixture.report().problem, None);
}

#[tokio::test(start_paused = true)]
async fn deletion_of_the_node_does_not_stop_the_source() {
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| {
        cluster.delete("nodes", NODE);
        cluster.delete("pods", "a");
        cluster.disrupt(Disruption::Cut);
    });
    fixture.eventually_equal().await;
}

#[tokio::test(start_paused = true)]
async fn addresses_are_sent_when_they_change() {
    let fixture = Fixture::start(|cluster| {
        cluster.set_node(NODE, &["10.0.0.7", "fd00::7"]);
    });
    fixture.eventually_equal().await;
    let reopen = async |fixture: &Fixture| {
        let watches = fixture.report().watches;
        fixture.server.change(|cluster| cluster.disrupt(Disruption::Close));
        fixture.eventually("a new watch", |fixture| fixture.report().watches > watches).await;
    };
    reopen(&fixture).await;
    fixture.server.change(|cluster| cluster.set_node(NODE, &["10.0.0.9"]));
    reopen(&fixture).await;
    let addresses: Vec<_> = fixture.store().addresses.iter().flatten().map(ToString::to_string).collect();
    assert_eq!(addresses, ["10.0.0.7", "fd00::7", "10.0.0.9"]);
}

#[tokio::test(start_paused = true)]
async fn pods_are_served_without_the_permission_to_get_the_node() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        cluster.refuse("/nodes/", 403, "Forbidden");
    });
    fixture.eventually_equal().await;
    let restriction = fixture.report().restriction.clone().unwrap();
    assert!(restriction.contains("not allowed to get nodes"), "{restriction}");
    assert!(fixture.store().addresses.is_empty());
}

#[tokio::test(start_paused = true)]
async fn refusal_of_the_node_ends_with_its_cause_while_the_watch_stays_open() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        cluster.set_node(NODE, &["10.0.0.7"]);
        for (code, reason) in [(403, "Forbidden"), (500, "InternalError"), (403, "Forbidden")] {
            cluster.refuse("/nodes/", code, reason);
        }
    });
    fixture.eventually_equal().await;
    assert!(fixture.report().restriction.is_some());
    sleep(20 * SECOND).await;
    assert_eq!(fixture.report().restriction, None);
    assert_eq!(fixture.store().addresses.len(), 1);

    sleep(100 * SECOND).await;
    assert_eq!((fixture.server.count("/nodes/"), fixture.report().watches), (4, 1));
}

#[tokio::test(start_paused = true)]
async fn node_that_registers_again_is_found_without_a_new_pod() {
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| {
        cluster.delete("nodes", NODE);
        cluster.disrupt(Disruption::Close);
    });
    fixture.eventually("the missing Node", |fixture| fixture.report().restriction.is_some()).await;
    sleep(10 * SECOND).await;
    assert!(fixture.report().restriction.as_ref().unwrap().contains("no longer has the node"));

    fixture.server.change(|cluster| cluster.set_node(NODE, &["10.0.0.9"]));
    sleep(60 * SECOND).await;
    assert_eq!(fixture.report().restriction, None);
    assert_eq!(fixture.store().addresses.last().unwrap()[0].to_string(), "10.0.0.9");
}

#[tokio::test(start_paused = true)]
async fn request_for_a_refused_node_that_hangs_delays_no_pod() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        cluster.refuse("/nodes/", 403, "Forbidden");
    });
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| cluster.hanging = Some("/nodes/"));
    fixture.eventually("the next request", |fixture| fixture.server.count("/nodes/") == 2).await;
    fixture.server.change(|cluster| cluster.delete("pods", "a"));
    sleep(SECOND).await;
    assert!(fixture.store().pods.is_empty());

    fixture.server.change(|cluster| cluster.hanging = None);
    sleep(120 * SECOND).await;
    assert_eq!((&fixture.report().restriction, fixture.report().watches), (&None, 1));
}

#[tokio::test(start_paused = true)]
async fn node_with_a_time_after_the_year_9999_has_its_addresses() {
    let time = "10000-01-01T00:59:59Z";
    let node = json!({
        "metadata": {"name": NODE, "uid": "node-uid", "managedFields": [{"time": time}]},
        "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.7"}],
            "conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": time}]},
    });
    let fixture = Fixture::start(|cluster| _ = cluster.put("nodes", node));
    fixture.eventually_equal().await;
    assert_eq!(fixture.store().addresses[0][0].to_string(), "10.0.0.7");
}

#[tokio::test(start_paused = true)]
async fn source_could_impersonate_a_node_from_version_1_36_on() {
    for (version, expected) in
        [("v1.35.9", false), ("v1.36.0-rc.1", true), ("v1.37.2-gke.100", true), ("unknown", false)]
    {
        let node = json!({
            "metadata": {"name": NODE, "uid": "node-uid"},
            "status": {"nodeInfo": {"kubeletVersion": version}},
        });
        let fixture = Fixture::start(|cluster| _ = cluster.put("nodes", node));
        fixture.eventually_equal().await;
        assert_eq!(fixture.report().could_impersonate_node(), expected, "{version}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_without_pods_is_a_problem_if_its_name_cannot_be_checked() {
    let fixture = Fixture::start(|cluster| cluster.refuse("/nodes/", 403, "Forbidden"));
    fixture.eventually("a connection", |fixture| fixture.report().is_connected).await;
    let summary = fixture.report().summary(Instant::now().into_std());
    assert!(!fixture.report().works() && summary.contains("--node-name"), "{summary}");
    fixture.server.change(|cluster| cluster.create("a"));
    fixture.eventually("the source to work", |fixture| fixture.report().works()).await;
    fixture.server.change(|cluster| cluster.delete("pods", "a"));
    fixture.eventually("no pods", |fixture| fixture.report().pods == 0).await;
    assert!(fixture.report().works());
}
