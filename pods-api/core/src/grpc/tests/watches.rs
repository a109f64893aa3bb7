//! Several watches on one connection.

use std::time::Duration;

use pods_api_net::http2::ErrorCode;
use pods_api_net::http2::testing::{ping, settings, window_update};

use super::super::testing::{Client, Node, PODS};

const WATCH: &str = "/v1alpha1.Pods/WatchPods";

/// Opens two watches on one connection. The request that begins first ends last.
fn crossed(node: &Node) -> Client {
    let mut client = node.connect(0);
    client.begin(1, WATCH, &[("grpc-timeout", "2S")]);
    client.begin(3, WATCH, &[("grpc-timeout", "1S")]);
    client.end(3, &[]);
    client.end(1, &[]);
    client
}

#[test]
fn watches_whose_requests_ended_out_of_order_can_be_cancelled() {
    let mut node = Node::default();
    for cancelled in [[1, 3], [3, 1]] {
        let mut client = crossed(&node);
        node.change("u0");
        client.wake();
        for stream in [1, 3] {
            assert_eq!(client.answer(stream).messages(), PODS + 2, "the pods, the marker and the change");
        }
        client.cancel(cancelled[0]);
        assert_eq!(node.service().hub.watcher_count(), 1);
        client.cancel(cancelled[1]);
        assert_eq!(node.service().hub.watcher_count(), 0);
    }
}

#[test]
fn deadlines_end_watches_whose_requests_ended_out_of_order() {
    let node = Node::default();
    let mut client = crossed(&node);
    for (stream, left) in [(3, 1), (1, 0)] {
        client.wait(Duration::from_secs(1));
        assert_eq!(client.answer(stream).status(), ("4", "deadline exceeded"));
        assert_eq!(node.service().hub.watcher_count(), left);
    }
}

#[test]
fn watches_of_a_connection_that_is_not_read_count_as_dropped() {
    let node = Node::default();
    let mut client = node.connect(0);
    client.call(1, WATCH, &[]);
    client.call(3, WATCH, &[]);
    client.stall();
    assert_eq!((node.service().hub.watcher_count(), node.service().hub.stats().dropped()), (0, 2));
}

#[test]
fn a_watch_ends_when_its_client_sends_pings_but_reads_nothing() {
    let node = Node::default();
    let mut client = node.connect(0);
    client.send(&settings(&[(4, 0)]));
    client.call(1, WATCH, &[]);
    for minute in 0..5 {
        assert_eq!(node.service().hub.watcher_count(), 1, "after {minute} minutes");
        (0..6).for_each(|_| client.wait(Duration::from_secs(10)));
        client.send(&ping());
    }
    assert_eq!(
        client.answer(1).reset,
        Some(ErrorCode::ENHANCE_YOUR_CALM),
        "RESOURCE_EXHAUSTED to gRPC clients"
    );
    assert_eq!((node.service().hub.watcher_count(), node.service().hub.stats().dropped()), (0, 1));
}

#[test]
fn client_that_reads_too_slowly_learns_why_its_watch_ends() {
    let mut node = Node::default();
    let mut client = node.connect(0);
    client.send(&settings(&[(4, 0)]));
    client.call(1, WATCH, &[]);
    // More than the watch buffer and the connection's queue hold.
    for _ in 0..4000 {
        node.change("u0");
        client.wake();
    }
    client.send(&[settings(&[(4, 1 << 24)]), window_update(0, 1 << 24)].concat());
    let message = "watch client channel closed: the client reads too slowly; open a new watch";
    assert_eq!(client.answer(1).status(), ("8", message));
}
