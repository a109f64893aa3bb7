//! Tests of slow clients, limits and the end of watches.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Wake, Waker};

use pods_api_wire::Mask;

use super::*;
use crate::access::{PeerKey, RateConfig, Resource, ResourceLimits, Share, Shares};
use crate::watch::SubscribeError;

#[test]
fn slow_watch_sends_its_queued_events_and_ends() {
    let mut node = Node::with_pods(5);
    let mut client = node.watch(options(16, false));
    client.drain();
    for _ in 0..40 {
        node.put("003");
        client.watcher.fill();
    }
    assert_eq!((client.watcher.pending(), node.hub.stats().dropped()), (16, 1));
    assert_eq!(client.drain(), Some(EndReason::Lagged));
    assert_eq!(client.events, expected_events(&node.events, client.since)[..16]);
    assert_eq!(client.take(1), Some(Next::End(EndReason::Lagged)), "later calls return the same");
    assert_eq!((node.hub.stats().dropped(), node.hub.stats().cut_for_memory()), (1, 0));
}

#[test]
fn burst_that_exceeds_the_queue_does_not_end_a_fast_watch() {
    let mut node = Node::with_pods(100);
    let (mut reading, mut stalled) = (node.watch(options(8, false)), node.watch(options(8, false)));
    reading.drain();
    stalled.drain();
    (0..100).for_each(|number| node.stage(&format!("{number:03}")));
    node.publish();
    reading.watcher.fill();
    stalled.watcher.fill();
    assert_eq!(reading.drain(), None);
    assert_eq!(reading.events, expected_events(&node.events, reading.since));
    // Events after the burst count: a client that does not read is slow when they do not fit into the queue.
    for _ in 0..9 {
        node.put("000");
        stalled.watcher.fill();
    }
    assert_eq!(stalled.drain(), Some(EndReason::Lagged));
    assert_eq!(reading.drain(), None);
}

#[test]
fn state_of_a_coalescing_client_ends_equal_to_the_list() {
    // 5,000 updates of ten pods.
    let mut node = Node::with_pods(10);
    let mut client = node.watch(options(16, true));
    client.drain();
    for round in 0..5_000 {
        node.put(&format!("{:03}", round % 10));
        if round % 100 == 0 {
            node.remove("005");
        }
        client.watcher.fill();
    }
    assert_eq!(client.watcher.pending(), 10);
    assert_eq!(client.drain(), None);
    assert_eq!(client.state, node.list());
    assert!(client.events.len() <= 10, "{}", client.events.len());
    assert_eq!((node.hub.stats().dropped(), node.hub.stats().coalesced()), (0, 1));
}

#[test]
fn coalescing_watch_keeps_nothing_of_pods_that_the_client_never_saw() {
    let mut node = Node::with_pods(1);
    let mut client = node.watch(options(4, true));
    client.drain();
    for number in 0..1_000 {
        node.put(&format!("job-{number}"));
        node.remove(&format!("job-{number}"));
        client.watcher.fill();
    }
    assert!(client.watcher.pending() <= 4, "{}", client.watcher.pending());
    client.drain();
    assert_eq!(client.state, node.list());
}

#[test]
fn slowest_watches_end_when_too_much_memory_is_pinned() {
    let mut node = Node::new(300_000);
    node.stage_as("big", PodSketch::new("big").padding(10_000));
    node.publish();
    let mut stalled = [(); 3].map(|()| node.watch(WatchOptions::default()));
    stalled.iter_mut().for_each(|client| assert_eq!(client.drain(), None));
    let mut reading = node.watch(WatchOptions::default());
    let mut cut_at = None;
    for round in 0..200 {
        node.put("big");
        reading.drain();
        stalled.iter_mut().for_each(|client| client.watcher.fill());
        if node.hub.stats().cut_for_memory() == 3 && cut_at.is_none() {
            cut_at = Some(round);
        }
    }
    let cut_at = cut_at.expect("the stalled watches have ended");
    // Up to 150 kB, each event keeps 20 kB: the pod, and the frame that contains it. After that, it keeps the
    // pod and a segment of 3 kB. So 19 events are 300 kB.
    assert!((15..23).contains(&cut_at), "the watches ended after {cut_at} events");
    assert!(node.hub.pinned_bytes() < 300_000, "the memory of 200 events is free");
    for client in &mut stalled {
        assert_eq!(client.drain(), Some(EndReason::Lagged));
        assert!(client.events.is_empty());
    }
    assert_eq!((reading.drain(), reading.events.len()), (None, 200));
    assert_eq!(node.hub.stats().dropped(), 3);
}

#[test]
fn stalled_initial_sync_ends_when_too_much_memory_is_pinned() {
    let mut node = Node::new(300_000);
    node.stage_as("big", PodSketch::new("big").padding(10_000));
    node.publish();
    let mut stalled = node.watch(WatchOptions::default());
    for _ in 0..60 {
        node.put("big");
        stalled.watcher.fill();
    }
    assert_eq!(stalled.drain(), Some(EndReason::Lagged));
    assert!(!stalled.synced);
}

#[test]
fn closed_watches_keep_nothing_in_memory() {
    let mut node = Node::with_history(usize::MAX, UNLIMITED, 0);
    (0..10).for_each(|number| node.put(&format!("{number:03}")));
    for _ in 0..1_000 {
        let mut client = node.watch(WatchOptions::default());
        client.take(3);
        node.put("001");
        client.watcher.fill();
    }
    node.publish();
    assert_eq!((node.hub.watcher_count(), node.hub.view_count()), (0, 0));
    assert_eq!(node.meter.bytes(), node.kept_bytes());
}

#[test]
fn watch_without_pending_events_keeps_at_most_one_segment() {
    let mut node = Node::with_pods(1);
    let mut client = node.watch(WatchOptions { selector: selecting("app=none"), ..options(4, false) });
    client.drain();
    node.stage_as("000", PodSketch::new("000").padding(10_000));
    (0..500).for_each(|_| node.put("000"));
    client.watcher.fill();
    // Each event keeps 20 kB: the pod, and the frame that contains it. A segment has 32 events.
    let kept = node.meter.bytes() / 20_000;
    assert!(kept < 40, "{kept} events are kept");
}

#[test]
fn messages_with_selected_fields_count_as_pinned() {
    let mut node = Node::with_pods(1);
    node.stage_as("000", PodSketch::new("000").label("key", &"v".repeat(10_000)));
    node.publish();
    let view = View::new(Contract::V1alpha1, &Mask::parse("metadata.labels,metadata.generation").unwrap());
    let mut watcher = node.hub.subscribe(view, WatchOptions::default()).unwrap();
    while let Next::Message(_) = watcher.next() {}
    (0..100).for_each(|_| node.put("000"));
    watcher.fill();
    // Each of the 100 events keeps the label twice: in the record and in the message.
    let kept = node.meter.bytes() / 10_000;
    assert!((200..210).contains(&kept), "{kept} copies of the label are kept");
}

/// Opens a watch with a wide mask that differs for each `number`.
fn wide_watch(node: &Node, number: usize) -> Client {
    let mask = format!("metadata.generation,metadata.labels,metadata.annotations.`key-{number}`");
    let view = View::new(Contract::V1alpha1, &Mask::parse(&mask).unwrap());
    Client::new(node.hub.subscribe(view, WatchOptions::default()).unwrap())
}

fn stage_wide_pod(node: &mut Node, uid: &str, bytes: usize) {
    node.stage_as(uid, PodSketch::new(uid).label("key", &"v".repeat(bytes)));
}

#[test]
fn relist_is_not_copied_for_each_mask_beyond_the_limit() {
    const LIMIT: usize = 1 << 20;
    let mut node = Node::new(LIMIT);
    let mut clients = [0, 1, 2].map(|number| wide_watch(&node, number));
    clients.iter_mut().for_each(|client| assert_eq!(client.drain(), None));
    (0..200).for_each(|number| stage_wide_pod(&mut node, &format!("{number:03}"), 10_000));
    node.publish();

    let pinned = node.meter.bytes() - node.kept_bytes();
    assert!((LIMIT / 3..LIMIT).contains(&pinned), "{pinned} bytes");
    assert_eq!(node.hub.pinned_bytes(), pinned as u64);
    for client in &mut clients {
        assert_eq!(client.drain(), None);
        assert_eq!(client.events, expected_events(&node.events, client.since));
    }
    drop(clients);
    assert_eq!(node.hub.pinned_bytes(), 0, "without a further change");
}

#[test]
fn events_that_all_masks_have_read_stay_within_the_limit() {
    const LIMIT: usize = 8 << 20;
    let mut node = Node::new(LIMIT);
    stage_wide_pod(&mut node, "big", 12_000);
    node.publish();
    let mut clients: Vec<_> = (0..256).map(|number| wide_watch(&node, number)).collect();
    for _ in 0..10 {
        node.put("big");
        let pinned = node.meter.bytes() - node.kept_bytes();
        assert!(pinned <= LIMIT, "{pinned} bytes");
        clients.iter_mut().for_each(|client| assert_eq!(client.drain(), None));
    }
    assert!(clients.iter().all(|client| client.events == expected_events(&node.events, client.since)));
}

#[test]
fn watches_end_if_the_slots_of_one_publication_exceed_the_limit_and_then_sync() {
    const LIMIT: usize = 200_000;
    let mut node = Node::new(LIMIT);
    let mut clients: Vec<_> = (0..8).map(|number| wide_watch(&node, number)).collect();
    clients.iter_mut().for_each(|client| assert_eq!(client.drain(), None));
    (0..400).for_each(|number| node.stage(&format!("{number:03}")));
    node.publish();
    assert!(node.meter.bytes() - node.kept_bytes() <= LIMIT);

    node.put("000");
    for (number, client) in clients.iter_mut().enumerate() {
        if let Some(reason) = client.drain() {
            assert_eq!((reason, client.events.len()), (EndReason::Lagged, 0));
            *client = wide_watch(&node, number);
            assert_eq!(client.drain(), None);
        }
        assert_eq!(client.state, node.list());
    }
    assert!((1..8).contains(&node.hub.stats().cut_for_memory()));
}

#[test]
fn messages_that_syncs_share_do_not_end_them() {
    let mut node = Node::new(300_000);
    (0..100).for_each(|number| stage_wide_pod(&mut node, &format!("{number:03}"), 10_000));
    node.publish();
    let mut clients = [(); 2].map(|()| wide_watch(&node, 0));
    clients[0].take(90);
    node.put("000");
    for client in &mut clients {
        assert_eq!(client.drain(), None);
        assert_eq!(client.state, node.list());
    }
}

#[test]
fn shutdown_ends_all_watches_and_rejects_new_ones() {
    let mut node = Node::with_pods(3);
    let mut clients = [(); 2].map(|()| node.watch(WatchOptions::default()));
    clients[0].drain();
    node.put("001");
    node.hub.close();
    for client in &mut clients {
        assert_eq!(client.drain(), Some(EndReason::Shutdown));
    }
    let refused = node.hub.subscribe(View::whole(Contract::V1alpha1), WatchOptions::default());
    assert_eq!(refused.unwrap_err(), SubscribeError::Closed);
    assert_eq!(node.hub.stats().dropped(), 0);
}

#[test]
fn watches_and_their_masks_count_against_the_callers_share() {
    let node = Node::with_pods(1);
    let shares =
        Shares::new(ResourceLimits { watches: 400, ..ResourceLimits::default() }, RateConfig::default());
    let (greedy, honest) = (shares.of(&PeerKey::User(1)), shares.of(&PeerKey::User(2)));
    let subscribe = |share: &Arc<Share>, mask: &str| {
        let view = View::new(Contract::V1alpha1, &Mask::parse(mask).unwrap());
        node.hub.subscribe(view, WatchOptions { share: share.clone(), ..WatchOptions::default() })
    };
    let label = |number: usize| format!("metadata.labels.`key-{number}`");
    let mut open: Vec<_> = (0..64).map(|number| subscribe(&greedy, &label(number)).unwrap()).collect();
    let refused = subscribe(&greedy, &label(64)).unwrap_err().to_string();
    assert_eq!(
        refused,
        "this caller has used up its share of 64 different field masks of watches; finish some first"
    );
    // Masks that other watches use already do not count again.
    open.extend((0..36).map(|number| subscribe(&greedy, &label(number)).unwrap()));
    let refused = subscribe(&greedy, &label(0)).unwrap_err().to_string();
    assert_eq!(refused, "this caller has used up its share of 100 watches; finish some first");
    assert!(subscribe(&honest, &label(64)).is_ok());
    drop(open);
    assert_eq!((shares.held(Resource::Watches), shares.held(Resource::Masks)), (0, 0));
}

#[test]
fn slow_watches_of_one_caller_do_not_end_those_of_others() {
    let mut node = Node::new(300_000);
    node.stage_as("big", PodSketch::new("big").padding(10_000));
    node.publish();
    let shares = Shares::default();
    let of = |uid| WatchOptions { share: shares.of(&PeerKey::User(uid)), ..WatchOptions::default() };
    let mut slow = node.watch(of(1));
    slow.drain();
    node.put("big");
    slow.watcher.fill();
    let mut stalled: Vec<_> = (0..20).map(|_| node.watch(of(2))).collect();
    stalled.iter_mut().for_each(|client| assert_eq!(client.drain(), None));
    while node.hub.stats().cut_for_memory() == 0 {
        node.put("big");
        slow.watcher.fill();
        stalled.iter_mut().for_each(|client| client.watcher.fill());
    }
    assert!(stalled.iter_mut().all(|client| client.drain() == Some(EndReason::Lagged)));
    assert_eq!(slow.drain(), None, "it is the slowest watch, but the only one of its caller");
}

#[test]
fn registry_shows_open_watches() {
    let mut node = Node::with_pods(2);
    let mut client = node.watch(options(8, true));
    client.drain();
    node.put("000");
    client.watcher.fill();
    let infos = node.hub.watchers();
    assert_eq!(infos.len(), 1);
    // Two pods and INITIAL_SYNC_COMPLETE were sent.
    assert_eq!((infos[0].sent, infos[0].pending), (3, 1));
    assert!(infos[0].synced && infos[0].coalesce && infos[0].sent_bytes > 0);
}

#[test]
fn each_worker_is_woken_once_for_a_publication() {
    #[derive(Default)]
    struct Count(AtomicUsize);
    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
    let mut node = Node::with_pods(1);
    let count = Arc::new(Count::default());
    let waker = Waker::from(count.clone());
    let ids = [node.hub.add_waker(&waker), node.hub.add_waker(&waker)];
    node.put("000");
    assert_eq!(count.0.load(Ordering::Relaxed), 1);
    node.hub.remove_waker(ids[0]);
    node.put("000");
    assert_eq!(count.0.load(Ordering::Relaxed), 2);
    node.hub.remove_waker(ids[1]);
    node.put("000");
    node.publish();
    assert_eq!(count.0.load(Ordering::Relaxed), 2);
}
