//! The limits of one caller, and that the server still serves others when the caller has reached them.

use std::num::NonZeroU32;
use std::time::Duration;

use pods_api_net::http2::testing::{data, settings};
use pods_api_proto::podsapi::v1::LookupRequest;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use prost::Message as _;

use super::super::testing::{Client, Node, PODS, begin, end};
use crate::access::{RateConfig, Resource, ResourceLimits, Shares};
use crate::pod::testing::PodSketch;

const LIST: &str = "/v1alpha1.Pods/ListPods";
const WATCH: &str = "/v1alpha1.Pods/WatchPods";
const HEALTH: &str = "/grpc.health.v1.Health/Check";
const LOOKUP: &str = "/podsapi.v1.Node/Lookup";
const WHO_AM_I: &str = "/podsapi.v1.Node/WhoAmI";

/// Two users that the policy admits.
const HONEST: u32 = 0;
const GREEDY: u32 = 1;
/// A user that the policy refuses.
const STRANGER: u32 = 1000;

/// A server with pods of 100 kB. Each caller may use a quarter of the limits.
fn node(limits: ResourceLimits) -> Node {
    let tokens = NonZeroU32::MAX;
    let unlimited = RateConfig { per_second: tokens, burst: tokens, ..RateConfig::default() };
    let mut node = Node::with(Shares::new(limits, unlimited));
    for number in 0..PODS {
        node.put(PodSketch::new(&format!("u{number}")).label("app", "web").padding(100_000));
    }
    node
}

#[test]
fn thousand_lookups_at_once_are_answered() {
    let node = Node::default();
    let mut client = node.connect(HONEST);
    let lookup = LookupRequest { key: Some(Key::PodUid("u0".into())), ..Default::default() }.encode_to_vec();
    let streams = || (0..1000).map(|number| 2 * number + 1);
    for stream in streams() {
        let mask = ("x-kubernetes-fieldmask", "metadata.name");
        client.send(&[begin(stream, LOOKUP, &[mask]), end(stream, &lookup)].concat());
    }
    for _ in 0..1000 {
        node.run_services();
        client.wake();
    }
    let failed: Vec<_> = streams().filter(|stream| client.answer(*stream).status() != ("0", "")).collect();
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), client.answer(failed[0]).status());
    assert_eq!(node.service().shares.held(Resource::Bytes), 0);
}

#[track_caller]
fn assert_is_served(node: &Node, uid: u32) {
    let mut client = node.connect(uid);
    client.call(1, LIST, &[]);
    client.call(3, WATCH, &[]);
    assert_eq!((client.answer(1).status(), client.answer(1).messages()), (("0", ""), 1));
    assert_eq!(client.answer(3).messages(), PODS + 1);
}

/// Starts calls until one fails with RESOURCE_EXHAUSTED. Returns how many did not, and the message.
fn flood(client: &mut Client, call: impl Fn(u32) -> Vec<u8>) -> (u32, String) {
    for count in 0..1000 {
        let stream = 2 * count + 1;
        client.send(&call(stream));
        if let ("8", message) = client.answer(stream).status() {
            return (count, message.to_owned());
        }
    }
    panic!("no call has reached a limit");
}

#[test]
fn a_call_without_rights_is_refused_before_its_message_arrives() {
    let node = node(ResourceLimits::default());
    let mut client = node.connect(STRANGER);
    client.begin(1, LIST, &[]);
    assert_eq!(client.answer(1).status().0, "7");
    client.send(&data(1, 0, &[0; 1000]));
    client.call(3, WHO_AM_I, &[]);
    node.run_services();
    client.wake();
    assert_eq!(client.answer(3).status(), ("0", ""), "the connection is fine");
}

#[test]
fn a_message_that_is_too_large_is_refused_when_its_length_arrives() {
    let node = node(ResourceLimits::default());
    let mut client = node.connect(STRANGER);
    client.begin(1, WHO_AM_I, &[]);
    client.send(&data(1, 0, &[0, 0, 0x40, 0, 0]));
    assert_eq!((client.answer(1).status().0, client.open_streams()), ("8", 0));
}

#[test]
fn unfinished_requests_are_bounded_for_each_caller() {
    let node = node(ResourceLimits { bytes: 16 << 20, ..ResourceLimits::default() });
    let (mut greedy, mut stranger) = (node.connect(GREEDY), node.connect(STRANGER));
    let (lists, refusal) = flood(&mut greedy, |stream| begin(stream, LIST, &[]));
    // The share is 4 MiB. An unfinished list counts as 24 KiB, and a call of most services as 512 KiB.
    assert!((100..200).contains(&lists), "{lists}");
    assert!(refusal.contains("share of 4096 KiB of unfinished requests and unread answers"), "{refusal}");
    let (services, _) = flood(&mut stranger, |stream| begin(stream, HEALTH, &[]));
    assert!((4..16).contains(&services), "{services}");
    let mut another = node.connect(GREEDY);
    another.call(1, LIST, &[]);
    assert_eq!(another.answer(1).status().0, "8", "it is the caller's limit, not the connection's");
    assert_is_served(&node, HONEST);
    drop((greedy, stranger));
    assert_is_served(&node, GREEDY);
    node.assert_unused();
}

#[test]
fn unread_answers_are_bounded_for_each_caller() {
    let node = node(ResourceLimits { bytes: 16 << 20, ..ResourceLimits::default() });
    let mut greedy = node.connect(GREEDY);
    greedy.send(&settings(&[(4, 0)]));
    // With a label selector, the server copies the pods for each call.
    let list = |stream| [begin(stream, LIST, &[("x-pods-api-labels", "app=web")]), end(stream, &[])].concat();
    let (lists, _) = flood(&mut greedy, list);
    assert!((13..16).contains(&lists), "{lists} lists of 300 kB need 4 MiB");
    assert_is_served(&node, HONEST);
    greedy.wait(Duration::from_secs(60));
    assert_eq!(greedy.open_streams(), 0);
    node.assert_unused();
}

#[test]
fn unread_list_beyond_the_whole_limit_locks_out_only_its_caller() {
    let node = node(ResourceLimits { bytes: PODS * 50_000, ..ResourceLimits::default() });
    let mut slow = node.connect(GREEDY);
    slow.send(&settings(&[(4, 0)]));
    slow.call(1, LIST, &[]);
    slow.call(3, LIST, &[]);
    assert_eq!((slow.open_streams(), slow.answer(3).status().0), (1, "8"));
    assert_is_served(&node, HONEST);
}

#[test]
fn connections_beyond_the_share_receive_the_reason() {
    let node = node(ResourceLimits { connections: 8, ..ResourceLimits::default() });
    let _open = [(); 2].map(|()| node.connect(GREEDY));
    let mut rejected: Vec<_> = (0..16).map(|_| node.connect(GREEDY)).collect();
    assert!(node.connect(GREEDY).is_gone(), "too many of them are closed at once");
    for client in &mut rejected {
        client.call(1, LIST, &[]);
        let message = "this caller has used up its share of 2 connections; finish some first";
        assert_eq!(client.answer(1).status(), ("8", message));
        client.wait(Duration::from_secs(1));
        assert!(client.is_gone());
    }
    assert_is_served(&node, HONEST);
    drop(rejected);
    assert_eq!(node.service().shares.held(Resource::Connections), 2);
}

#[test]
fn a_connection_beyond_the_share_closes_after_any_request() {
    let node = node(ResourceLimits { connections: 4, ..ResourceLimits::default() });
    let _open = node.connect(GREEDY);
    let mut rejected = node.connect(GREEDY);
    rejected.call(1, "/unknown.Service/Method", &[]);
    assert_eq!(rejected.answer(1).status().0, "12");
    rejected.wait(Duration::from_secs(1));
    assert!(rejected.is_gone());
}

#[test]
fn a_caller_can_look_up_every_process_of_a_node_at_once() {
    let node = Node::with(Shares::default());
    let mut agent = node.connect(GREEDY);
    let request = LookupRequest { key: Some(Key::PodUid("u0".into())), ..Default::default() }.encode_to_vec();
    for stream in (1..1000).step_by(2) {
        agent.call(stream, LOOKUP, &request);
        node.run_services();
        agent.wake();
        assert_eq!(agent.answer(stream).status(), ("0", ""), "stream {stream}");
    }
}

#[test]
fn every_call_has_a_rate_limit() {
    let rates = |tokens| NonZeroU32::new(tokens).unwrap();
    let rates = RateConfig { per_second: rates(1), burst: rates(3), ..RateConfig::default() };
    let node = Node::with(Shares::new(ResourceLimits { watches: 20, ..ResourceLimits::default() }, rates));
    let limited = |calls| format!("rejected by rate limit: at most 1 {calls} in a burst");
    let mut stranger = node.connect(STRANGER);
    for path in [WHO_AM_I, HEALTH] {
        let (calls, refusal) = flood(&mut node.connect(STRANGER), |stream| begin(stream, path, &[]));
        assert!(calls <= 3 && refusal == limited("other calls a second, and 3"), "{path}: {calls} {refusal}");
    }
    stranger.call(1, LIST, &[]);
    assert_eq!(stranger.answer(1).status().0, "7", "the policy comes first");
    // Each kind of call has a limit of its own.
    let mut greedy = node.connect(GREEDY);
    let watch = |stream| [begin(stream, WATCH, &[]), end(stream, &[])].concat();
    let lists = flood(&mut node.connect(GREEDY), |stream| begin(stream, LIST, &[]));
    assert_eq!(lists, (3, limited("lists and gets a second, and 3")));
    assert_eq!(flood(&mut greedy, watch), (5, limited("new watches a second, and 5")));
    assert_is_served(&node, HONEST);
}
