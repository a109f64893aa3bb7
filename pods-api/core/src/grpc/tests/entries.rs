//! Connections whose caller gets another entry.

use super::super::testing::{Client, Node};
use crate::access::testing::with_entries;
use crate::access::{Peer, Policy, RateConfig, ResourceLimits, Shares};
use crate::pod::testing::PodSketch;

const LIST: &str = "/v1alpha1.Pods/ListPods";
const WATCH: &str = "/v1alpha1.Pods/WatchPods";
const AGENT: (&str, &str) = ("agent", "serviceAccount: default/agent");

fn node() -> Node {
    let policy = with_entries(Policy::for_root_and(0), &[AGENT]);
    let mut node = Node::with_policy(Shares::new(ResourceLimits::default(), RateConfig::default()), policy);
    node.put(PodSketch::new("agent").service_account("agent"));
    node
}

fn root_in(node: &Node, pod: &str) -> Client {
    node.connect_as(Peer { uid: 0, ..Peer::of_pod(pod.into()) })
}

fn change_entries(node: &Node, files: &[(&str, &str)]) {
    with_entries(node.service().policy.clone(), files);
}

#[test]
fn client_that_ignores_the_goaway_gets_nothing_more_under_its_old_entry() {
    let node = node();
    let [mut agent, mut other] = ["agent", "u0"].map(|pod| root_in(&node, pod));
    for client in [&mut agent, &mut other] {
        client.call(1, WATCH, &[]);
        client.begin(3, LIST, &[]);
    }

    change_entries(&node, &[("agent", "{serviceAccount: default/agent, enabled: false}")]);
    for client in [&mut agent, &mut other] {
        client.recheck();
        client.end(3, &[]);
        client.call(5, LIST, &[]);
    }
    assert_eq!([1, 3, 5].map(|stream| agent.answer(stream).status().0), ["14"; 3]);
    assert_eq!([3, 5].map(|stream| other.answer(stream).status().0), ["0"; 2]);
    assert!(!other.answer(1).has_ended);

    agent.wait(std::time::Duration::from_secs(30));
    assert!(agent.is_gone());
    drop(other);
    node.assert_unused();
}

#[test]
fn connection_counts_for_its_entry_once_its_pod_is_known() {
    let mut node = node();
    // The rule for root, the entry, and the callers without either.
    let connections = |node: &Node| -> Vec<_> {
        node.service().policy.usage().iter().map(|report| report.totals.connections).collect()
    };
    let mut early = root_in(&node, "new");
    early.call(1, LIST, &[]);
    assert_eq!((early.answer(1).status().0, connections(&node)), ("9", vec![0, 0, 1]));

    node.put(PodSketch::new("new").service_account("agent"));
    early.call(3, LIST, &[]);
    assert_eq!((early.answer(3).status().0, connections(&node)), ("0", vec![0, 1, 0]));
    drop(early);
    assert_eq!(connections(&node), [0; 3]);
    assert!(node.service().policy.usage().iter().all(|report| report.totals.denials == 0));
}
