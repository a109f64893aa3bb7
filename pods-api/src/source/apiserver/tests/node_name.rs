//! Tests of the Node object: its addresses, and unknown nodes.

use super::*;

#[test]
fn unknown_node_is_a_problem_and_not_an_empty_set() {
    let fixture = Fixture::start(|cluster| {
        cluster.nodes.clear();
        cluster.nodes.insert("worker-1.example.com", vec!["10.0.0.7"]);
        cluster.nodes.insert("worker-2.example.com", vec!["10.0.0.8"]);
    });
    fixture.eventually_problem("the cluster has no node worker-1; set the node's name with --node-name");
    fixture.eventually_problem("existing nodes: worker-1.example.com");
    assert!(!fixture.report().problem.as_ref().unwrap().contains("worker-2"));
    assert!(!fixture.store().has_set);
    // The node registers after the start of the source.
    fixture.server.change(|cluster| cluster.nodes.insert(NODE, vec!["10.0.0.7"]));
    fixture.eventually_equal();
    assert_eq!(fixture.report().problem, None);
}

#[test]
fn deletion_of_the_node_does_not_stop_the_source() {
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    fixture.eventually_equal();
    fixture.server.change(|cluster| {
        cluster.nodes.clear();
        cluster.delete("a");
        cluster.disrupt(cluster::Disruption::Cut);
    });
    fixture.eventually_equal();
}

#[test]
fn addresses_are_sent_when_they_change() {
    let fixture = Fixture::start(|cluster| {
        cluster.nodes.insert(NODE, vec!["10.0.0.7", "fd00::7"]);
    });
    fixture.eventually_equal();
    let reopen = |fixture: &Fixture| {
        let watches = fixture.report().watches;
        fixture.server.change(|cluster| cluster.disrupt(cluster::Disruption::Close));
        fixture.eventually("a new watch", |fixture| fixture.report().watches > watches);
    };
    reopen(&fixture);
    fixture.server.change(|cluster| cluster.nodes.insert(NODE, vec!["10.0.0.9"]));
    reopen(&fixture);
    let addresses: Vec<_> = fixture.store().addresses.iter().flatten().map(ToString::to_string).collect();
    assert_eq!(addresses, ["10.0.0.7", "fd00::7", "10.0.0.9"]);
}

#[test]
fn pods_are_served_without_the_permission_to_get_the_node() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        cluster.refuse("/nodes/", 403, "Forbidden");
    });
    fixture.eventually_equal();
    let restriction = fixture.report().restriction.clone().unwrap();
    assert!(restriction.contains("not allowed to get nodes"), "{restriction}");
    assert!(fixture.store().addresses.is_empty());
}

#[test]
fn node_without_pods_is_a_problem_if_its_name_cannot_be_checked() {
    let fixture = Fixture::start(|cluster| cluster.refuse("/nodes/", 403, "Forbidden"));
    fixture.eventually("a connection", |fixture| fixture.report().is_connected);
    let summary = fixture.report().summary(Instant::now());
    assert!(!fixture.report().works() && summary.contains("--node-name"), "{summary}");
    fixture.server.change(|cluster| cluster.create("a"));
    fixture.eventually("the source to work", |fixture| fixture.report().works());
    fixture.server.change(|cluster| cluster.delete("a"));
    fixture.eventually("no pods", |fixture| fixture.report().pods == 0);
    assert!(fixture.report().works());
}
