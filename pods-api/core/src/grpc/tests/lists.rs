//! Lists that are larger than a caller's share, and that clients read slowly while the pods change.

use crate::sizing::cache_budget::CacheBudget;
use pods_api_net::http2::testing::settings;

use super::super::testing::{Client, Node};
use crate::access::{Policy, RateConfig, Resource, ResourceLimits, Scope, Shares};
use crate::pod::testing::PodSketch;

const LIST: &str = "/v1alpha1.Pods/ListPods";
const GET: &str = "/v1alpha1.Pods/GetPod";
const WATCH: &str = "/v1alpha1.Pods/WatchPods";

/// `--max-pinned-bytes`. A caller's share is a quarter of it.
const LIMIT: usize = 16 << 20;
const POD_BYTES: usize = 100 << 10;

/// A server that admits the users up to 16.
fn node(pods: usize) -> Node {
    let shares =
        Shares::new(ResourceLimits { bytes: LIMIT, ..ResourceLimits::default() }, RateConfig::default());
    let rules = (0..=16).map(|uid| format!("uid={uid}").parse().unwrap()).collect();
    let mut node = Node::with_policy(shares, Policy::new(rules));
    change(&mut node, 0..pods);
    node
}

fn change(node: &mut Node, pods: std::ops::Range<usize>) {
    for number in pods {
        node.put(PodSketch::new(&format!("p{number:03}")).label("app", "web").padding(POD_BYTES));
    }
}

/// Starts a list on the stream 1, and reads none of it.
fn slow_list(node: &Node, uid: u32, metadata: &[(&str, &str)]) -> Client {
    let mut client = node.connect(uid);
    // SETTINGS_INITIAL_WINDOW_SIZE lets nothing pass.
    client.send(&settings(&[(4, 0)]));
    client.begin(1, LIST, metadata);
    client.end(1, &[]);
    assert!(!client.answer(1).has_ended, "{:?}", client.answer(1).status());
    client
}

/// Reads the rest of a slow list. Returns whether it is whole.
fn finish(client: &mut Client) -> bool {
    client.send(&settings(&[(4, 1 << 20)]));
    let answer = client.answer(1);
    match answer.status() {
        ("0", _) if answer.messages() == 1 => true,
        ("8", message) if message.contains("16384 KiB (--max-pinned-bytes)") => false,
        status => panic!("{status:?}"),
    }
}

fn fast_list(node: &Node) -> Vec<u8> {
    let mut client = node.connect(0);
    client.call(1, LIST, &[]);
    assert_eq!((client.answer(1).status(), client.answer(1).messages()), (("0", ""), 1));
    client.answer(1).body.clone()
}

#[test]
fn slow_lists_of_changing_pods_stay_within_the_limit() {
    let budget = CacheBudget::for_this_test();
    const PODS: usize = 70;
    let kinds: [&[_]; 3] =
        [&[], &[("x-kubernetes-fieldmask", "metadata,spec")], &[("x-pods-api-labels", "app=web")]];
    // The control has the same changes without lists, because the history keeps some old pods, too.
    let (mut node, mut control) = (node(PODS), node(PODS));
    let mut clients = Vec::new();
    for (uid, metadata) in (1..=6).zip(kinds.iter().cycle()) {
        clients.push(slow_list(&node, uid, metadata));
        for number in 0..PODS {
            change(&mut node, number..number + 1);
            change(&mut control, number..number + 1);
            let old_pods = usize::try_from(node.old_pod_bytes() - control.old_pod_bytes()).unwrap();
            let unread = node.service().shares.held(Resource::Bytes);
            assert!(old_pods + unread <= LIMIT, "{old_pods} + {unread} bytes with {uid} lists");
        }
    }

    budget.set_limit(0);
    node.service().store.load().sweep();
    assert!(budget.used_bytes() <= node.service().shares.held(Resource::Bytes));
    let whole_lists = clients.iter_mut().map(finish).filter(|is_whole| *is_whole).count();
    assert_eq!(whole_lists, 2, "two copies of the pods fit");
    assert_eq!(node.service().shares.times_exhausted(Resource::Bytes, Scope::Server), 4);
    assert_eq!(node.old_pod_bytes(), control.old_pod_bytes());
}

#[test]
fn eight_slow_lists_share_their_pods_and_lock_out_nobody() {
    let mut node = node(100);
    let expected = fast_list(&node);
    let mut clients: Vec<_> = (1..=8).map(|uid| slow_list(&node, uid, &[])).collect();
    change(&mut node, 0..100);

    for uid in [1, 9] {
        let mut other = node.connect(uid);
        other.call(1, GET, b"\x0a\x04p000");
        assert_eq!(other.answer(1).status(), ("0", ""));
    }
    for client in &mut clients {
        assert!(finish(client) && client.answer(1).body == expected);
    }
    assert_eq!(node.service().lists.outdated_bytes(), 0);
}

#[test]
fn list_that_keeps_the_most_ends_first() {
    let mut node = node(150);
    for number in 0..40 {
        node.put(PodSketch::new(&format!("q{number:03}")).label("app", "db").padding(POD_BYTES));
    }
    let mut small = slow_list(&node, 1, &[("x-pods-api-labels", "app=db")]);
    let mut large = slow_list(&node, 2, &[("x-pods-api-labels", "app=web")]);
    for number in 0..40 {
        node.change(&format!("q{number:03}"));
    }
    change(&mut node, 0..150);
    assert_eq!([&mut small, &mut large].map(finish), [true, false]);
}

#[test]
fn list_beyond_the_whole_limit_is_sent_while_few_of_its_pods_change() {
    let mut node = node(200);
    let expected = fast_list(&node);
    assert!(expected.len() > LIMIT);
    let mut client = slow_list(&node, 1, &[]);
    for _ in 0..20 {
        change(&mut node, 190..200);
    }
    assert!(finish(&mut client) && client.answer(1).body == expected);
}

#[test]
fn slow_list_gives_way_to_other_calls_without_a_further_change() {
    let mut node = node(130);
    let mut slow = slow_list(&node, 1, &[]);
    change(&mut node, 0..130);
    assert!(node.service().lists.outdated_bytes() > LIMIT * 3 / 4);

    // Unfinished requests use up the share of another caller.
    let mut greedy = node.connect(2);
    let mut stream = 1;
    while node.service().lists.outdated_bytes() > 0 {
        greedy.begin(stream, WATCH, &[]);
        assert!(!greedy.answer(stream).has_ended, "{:?}", greedy.answer(stream).status());
        stream += 2;
    }
    assert!(!finish(&mut slow));
}

#[test]
fn cancelled_list_keeps_nothing() {
    let mut node = node(20);
    let mut client = slow_list(&node, 1, &[]);
    change(&mut node, 0..20);
    assert!(node.service().lists.outdated_bytes() > 0);
    client.cancel(1);
    assert_eq!((node.service().lists.outdated_bytes(), client.open_streams()), (0, 0));
    node.assert_unused();
}
