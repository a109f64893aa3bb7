//! How much a connection does in one turn, before the worker serves other connections.

use pods_api_net::http2::ErrorCode;
use pods_api_net::http2::testing::rst_stream;

use super::super::testing::{Client, Node, PODS, begin, end};

const CALLS: u32 = 1000;

const LIST: &str = "/v1alpha1.Pods/ListPods";
const GET: &str = "/v1alpha1.Pods/GetPod";
const WATCH: &str = "/v1alpha1.Pods/WatchPods";

/// Requests, each followed by the frames that `behind` returns.
fn requests(path: &str, behind: impl Fn(u32) -> Vec<u8>) -> Vec<u8> {
    let request = |stream| [begin(stream, path, &[]), end(stream, b"\x0a\x02u0"), behind(stream)].concat();
    (0..CALLS).flat_map(|number| request(2 * number + 1)).collect()
}

fn answered(node: &Node) -> u64 {
    node.counters().iter().map(|(.., count)| count).sum()
}

/// The number of messages that all open watches have sent.
fn sent(node: &Node) -> u64 {
    node.service().hub.watchers().iter().map(|watch| watch.sent).sum()
}

/// Gives the connection turns until it has nothing more to do. Returns how much `count` grew in the largest
/// turn.
fn largest_turn(client: &mut Client, count: impl Fn() -> u64) -> u64 {
    let (mut largest, mut before) = (0, count());
    loop {
        let has_more = client.turn();
        let after = count();
        largest = largest.max(after - before);
        before = after;
        if !has_more {
            return largest;
        }
    }
}

/// The budget of a turn is enough for one ListPods, or for 100 to 150 short answers or events.
const MOST_PER_TURN: u64 = 150;

#[test]
fn turn_answers_a_limited_number_of_calls() {
    for (path, at_most) in [(LIST, 1), (GET, MOST_PER_TURN)] {
        let node = Node::default();
        let mut client = node.connect(0);
        client.send_only(&requests(path, |_| Vec::new()));
        assert_eq!(answered(&node), 0);
        let largest = largest_turn(&mut client, || answered(&node));
        assert!((1..=at_most).contains(&largest), "{path}: {largest}");
        assert_eq!(answered(&node), u64::from(CALLS));
        assert_eq!(client.answer(2 * CALLS - 1).status().0, "0");
    }
}

#[test]
fn turn_sends_a_limited_number_of_watch_messages() {
    let mut node = Node::default();
    let mut client = node.connect(0);
    client.send_only(&requests(WATCH, |_| Vec::new()));
    let largest = largest_turn(&mut client, || sent(&node));
    assert!(largest <= MOST_PER_TURN, "{largest} messages of initial syncs");
    assert_eq!(sent(&node), u64::from(CALLS) * (PODS as u64 + 1));
    for _ in 0..2 {
        node.change("u0");
        client.notify();
        let largest = largest_turn(&mut client, || sent(&node));
        assert!((100..=MOST_PER_TURN).contains(&largest), "{largest} events");
    }
    for stream in [1, 2 * CALLS - 1] {
        assert_eq!(client.answer(stream).messages(), PODS + 3);
    }
}

#[test]
fn watches_continue_where_the_last_turn_ended() {
    let mut node = Node::default();
    let mut client = node.connect(0);
    client.send(&requests(WATCH, |_| Vec::new()));
    node.change("u0");
    // The connection is notified before each turn, and must not begin with the first watches again.
    for _ in 0..20 {
        client.notify();
        client.turn();
    }
    assert!(node.service().hub.watchers().iter().all(|watch| watch.sent > PODS as u64 + 1));
}

#[test]
fn requests_do_not_keep_a_watch_waiting() {
    let mut node = Node::default();
    let mut client = node.connect(0);
    client.call(1, WATCH, &[]);
    assert_eq!(client.answer(1).messages(), PODS + 1);
    let list = |number| [begin(2 * number + 1, LIST, &[]), end(2 * number + 1, &[])].concat();
    client.send_only(&(1..CALLS).flat_map(list).collect::<Vec<u8>>());
    node.change("u0");
    client.notify();
    for _ in 0..3 {
        client.turn();
    }
    assert_eq!(client.answer(1).messages(), PODS + 2);
    assert!(answered(&node) < 5, "most lists still wait");
}

#[test]
fn closed_watches_leave_no_work() {
    let node = Node::default();
    let mut client = node.connect(0);
    // Each turn closes a watch, and spends its budget on the next one.
    for number in 0..CALLS {
        let stream = 2 * number + 1;
        let request = [begin(stream, WATCH, &[]), end(stream, &[])].concat();
        let cancel = rst_stream(stream.saturating_sub(2), ErrorCode::CANCEL);
        client.send_only(&if number == 0 { request } else { [cancel, request].concat() });
        client.turn();
    }
    client.send_only(&rst_stream(2 * CALLS - 1, ErrorCode::CANCEL));
    assert!(!client.turn());
}

#[test]
fn watches_that_are_cancelled_at_once_are_not_opened() {
    let node = Node::default();
    let mut client = node.connect(0);
    client.send(&requests(WATCH, |stream| rst_stream(stream, ErrorCode::CANCEL)));
    client.call(2 * CALLS + 1, WATCH, &[]);
    assert_eq!(node.service().hub.watchers()[0].id.0, 1);
}

#[test]
fn client_waits_while_its_calls_wait() {
    let node = Node::default();
    let mut client = node.connect(0);
    client.send_only(&begin(1, LIST, &[]));
    assert!(!client.accepts_bytes());
    while client.turn() {}
    assert!(client.accepts_bytes());
}

#[test]
fn first_frame_of_a_small_window_is_a_write_of_its_own() {
    let mut node = Node::default();
    node.put(crate::pod::testing::PodSketch::new("large").padding(300_000));
    let mut client = node.connect(0);
    client.opens_windows = false;
    client.send_only(&[begin(1, LIST, &[]), end(1, &[])].concat());
    let received = [(); 3].map(|()| {
        client.turn();
        client.answer(1).body.len()
    });
    assert_eq!(received, [16_384, 65_535, 65_535]);
}
