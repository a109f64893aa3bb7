//! Tests with a kubelet that restarts while the API server is away, and then lists only its static pods.

use pods_api_wire::PodEdit;

use super::*;
use crate::pod::SourcePod;

const API_SERVER: SourceId = SourceId::ApiServer;
const KUBELET: SourceId = SourceId::Upstream;

fn pods(uids: &[&str]) -> Vec<SourcePod> {
    uids.iter().map(|uid| PodSketch::new(uid).source_pod()).collect()
}

/// A list of the kubelet with a static pod and these pods of the API server.
fn list(uids: &[&str]) -> Update {
    let mut own = PodSketch::new("static").source_pod();
    own.pod = PodEdit::new(&own.pod).annotation("kubernetes.io/config.source", "file").finish().unwrap();
    Update::Set { source: KUBELET, pods: [pods(uids), vec![own]].concat() }
}

/// Applies the updates. Returns the served pods of the API server.
fn served(fixture: &mut Fixture, updates: impl IntoIterator<Item = Update>) -> Vec<String> {
    for update in updates {
        fixture.writer.apply([update], fixture.now);
    }
    let mut uids: Vec<_> = fixture.published.load().iter().map(|pod| pod.uid().to_string()).collect();
    uids.retain(|uid| uid != "static");
    uids.sort();
    uids
}

/// The API server had `a` and `b`. During its outage, the kubelet has listed `c`, too, and has restarted.
fn restarted() -> Fixture {
    let mut fixture = Fixture::new();
    let before = [Update::Set { source: API_SERVER, pods: pods(&["a", "b"]) }, Update::Connected(API_SERVER)];
    served(&mut fixture, before);
    served(
        &mut fixture,
        [Update::Disconnected(API_SERVER), list(&["a", "b", "c"]), Update::Connected(KUBELET)],
    );
    let restart = [Update::Disconnected(KUBELET), list(&[]), Update::Connected(KUBELET), list(&[])];
    assert_eq!(served(&mut fixture, restart), ["a", "b", "c"]);
    fixture
}

#[test]
fn pods_stay_until_the_kubelet_has_received_some() {
    let mut fixture = restarted();
    assert_eq!(served(&mut fixture, [list(&["b"])]), ["b"]);
    assert_eq!(served(&mut fixture, [list(&[])]), [] as [&str; 0], "the last pod is deleted, too");
}

#[test]
fn pods_stay_until_the_api_server_is_back() {
    let back = [Update::Set { source: API_SERVER, pods: pods(&["a"]) }, Update::Connected(API_SERVER)];
    assert_eq!(served(&mut restarted(), back), ["a"]);
}

#[test]
fn saved_pods_stay_until_the_kubelet_has_received_some() {
    for position in 0..=2 {
        let mut updates = vec![list(&[]), Update::Connected(KUBELET), list(&[])];
        updates.insert(position, Update::Saved { pods: pods(&["a", "b"]) });
        let mut fixture = Fixture::new();
        assert_eq!(served(&mut fixture, updates), ["a", "b"]);
        assert_eq!(served(&mut fixture, [list(&["b"])]), ["b"]);
    }
}

#[test]
fn static_pods_alone_do_not_make_the_server_ready() {
    let config = StoreConfig { required: vec![API_SERVER], ..StoreConfig::default() };
    let mut fixture = Fixture::new();
    fixture.writer =
        StoreWriter::new(fixture.published.clone(), ByteMeter::default(), &config, fixture.events.clone());
    served(&mut fixture, [Update::Disconnected(API_SERVER), list(&[]), Update::Connected(KUBELET)]);
    assert!(!fixture.writer.readiness.is_ready());
    served(&mut fixture, [list(&["a"])]);
    assert!(fixture.writer.readiness.is_ready());
}
