//! Callers that no rule admits take nothing from those that one does.

use super::super::testing::{Client, Node};
use crate::access::{Identity, Peer, Policy, RateConfig, Resource, ResourceLimits, Shares};

const LIST: &str = "/v1alpha1.Pods/ListPods";
const HEALTH: &str = "/grpc.health.v1.Health/Check";

fn node(limits: ResourceLimits, rule: &str) -> Node {
    Node::with_policy(Shares::new(limits, RateConfig::default()), Policy::new(vec![rule.parse().unwrap()]))
}

fn few_connections() -> ResourceLimits {
    ResourceLimits { connections: 8, ..ResourceLimits::default() }
}

fn in_pod(pod: &str, uid: u32) -> Peer {
    Peer { identity: Identity::Pod { uid: pod.into(), container: None }, ..Peer::unknown(uid, uid) }
}

/// Returns the code of a list.
fn list(client: &mut Client, stream: u32) -> String {
    client.call(stream, LIST, &[]);
    client.answer(stream).status().0.to_owned()
}

#[test]
fn refused_callers_hold_no_connections_of_others() {
    let node = node(few_connections(), "uid=0");
    let _held: Vec<_> = (0..200).map(|number| node.connect(1000 + number % 8)).collect();
    assert_eq!(node.service().shares.held(Resource::Connections), 0);
    assert_eq!(list(&mut node.connect(0), 1), "0");
}

#[test]
fn refused_caller_with_too_many_connections_learns_that_no_rule_admits_it() {
    let node = node(few_connections(), "uid=0");
    let mut clients = [(); 3].map(|()| node.connect(1000));
    assert_eq!(clients.each_mut().map(|client| list(client, 1)), ["7"; 3]);
}

#[test]
fn refused_callers_hold_no_memory_of_others() {
    let node = node(ResourceLimits { bytes: 8 << 20, ..ResourceLimits::default() }, "uid=0");
    let mut strangers: Vec<_> = (1000..1008).map(|uid| node.connect(uid)).collect();
    for stranger in &mut strangers {
        (0..10).for_each(|number| stranger.begin(2 * number + 1, HEALTH, &[]));
        assert_eq!(stranger.answer(19).status().0, "8");
    }
    assert_eq!(list(&mut node.connect(0), 1), "0");
    drop(strangers);
    node.assert_unused();
}

#[test]
fn refused_user_takes_nothing_from_an_admitted_one_in_the_same_pod() {
    let node = node(few_connections(), "uid=0");
    let _held = [(); 2].map(|()| node.connect_as(in_pod("u0", 1000)));
    assert_eq!(list(&mut node.connect_as(in_pod("u0", 0)), 1), "0");
}

#[test]
fn connection_counts_as_admitted_once_its_pod_is_known() {
    let mut node = node(few_connections(), "namespace=default");
    let mut early = node.connect_as(in_pod("new", 1000));
    let mut another = node.connect_as(in_pod("new", 1000));
    assert_eq!(list(&mut early, 1), "9");
    node.change("new");
    assert_eq!(list(&mut early, 3), "0");
    let held = [Resource::Connections, Resource::UnadmittedConnections];
    assert_eq!(held.map(|resource| node.service().shares.held(resource)), [1, 1]);
    let _late = node.connect_as(in_pod("new", 1000));
    assert_eq!(list(&mut another, 1), "8", "connecting early does not enlarge the share");
}
