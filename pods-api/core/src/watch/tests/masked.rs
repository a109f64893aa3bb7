//! Tests of watches with field masks.

use crate::sizing::cache_budget::CacheBudget;
use pods_api_proto::documented::PodWatchResponse;
use pods_api_wire::Mask;

use super::*;

fn view(contract: Contract, mask: &str) -> View {
    View::new(contract, &Mask::parse(mask).unwrap())
}

fn messages(watcher: &mut Watcher) -> Vec<EventMessage> {
    std::iter::from_fn(|| match watcher.next() {
        Next::Message(message) => Some(message),
        _ => None,
    })
    .collect()
}

/// Receives all messages of a v1alpha1 watch, and returns their types and pods.
fn pods(watcher: &mut Watcher) -> Vec<(EventType, Pod)> {
    let decode = |message: &EventMessage| {
        let event: WatchPodsEvent = decode_message(&message.to_bytes());
        (event.r#type(), Pod::decode(event.pod).unwrap())
    };
    messages(watcher).iter().map(decode).collect()
}

#[test]
fn message_contains_selected_fields_and_identity() {
    let mut node = Node::with_pods(1);
    node.stage_as("000", PodSketch::new("000").label("app", "web").ip("10.0.0.1").padding(500));
    node.publish();
    let mut watcher =
        node.hub.subscribe(view(Contract::V1alpha1, "status.podIPs"), WatchOptions::default()).unwrap();
    let pods = pods(&mut watcher);
    let (EventType::Added, pod) = &pods[0] else { panic!("{pods:?}") };
    let metadata = pod.metadata.as_ref().unwrap();
    assert_eq!((metadata.uid(), metadata.name(), metadata.namespace()), ("000", "pod-000", "default"));
    assert!(metadata.labels.is_empty() && metadata.generation.is_none() && pod.spec.is_none());
    let status = pod.status.as_ref().unwrap();
    assert_eq!((status.pod_i_ps.len(), status.phase.is_none()), (1, true));
    assert_eq!(pods[1].0, EventType::InitialSyncComplete);
}

#[test]
fn change_that_the_mask_hides_is_not_sent() {
    let mut node = Node::with_pods(2);
    let mut masked =
        node.hub.subscribe(view(Contract::V1alpha1, "status.podIPs"), WatchOptions::default()).unwrap();
    let mut whole = node.watch(WatchOptions::default());
    messages(&mut masked);
    whole.drain();
    node.put("000");
    node.stage_as("001", PodSketch::new("001").ip("10.0.0.9"));
    node.publish();
    node.remove("000");
    let kinds: Vec<_> = pods(&mut masked).iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds, [EventType::Modified, EventType::Deleted]);
    whole.drain();
    assert_eq!(whole.events.len(), 3);
}

#[test]
fn selector_sees_labels_that_the_mask_hides() {
    let mut node = Node::with_pods(1);
    let options = WatchOptions { selector: selecting("app=web"), ..WatchOptions::default() };
    let mut masked = node.hub.subscribe(view(Contract::V1alpha1, "status.podIPs"), options).unwrap();
    messages(&mut masked);
    for sketch in [
        PodSketch::new("000").label("app", "web"),
        // Neither the mask nor the selector contains this label.
        PodSketch::new("000").label("app", "web").label("tier", "1"),
        PodSketch::new("000").label("app", "db"),
    ] {
        node.stage_as("000", sketch);
        node.publish();
    }
    let events = pods(&mut masked);
    let kinds: Vec<_> = events.iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds, [EventType::Added, EventType::Deleted]);
    assert!(events.iter().all(|(_, pod)| pod.metadata.as_ref().unwrap().labels.is_empty()));
}

#[test]
fn coalesced_watch_skips_pods_whose_selected_fields_are_unchanged() {
    let mut node = Node::with_pods(2);
    let mut masked = node.hub.subscribe(view(Contract::V1alpha1, "status.podIPs"), options(1, true)).unwrap();
    messages(&mut masked);
    let original = node.pods["000"].clone();
    for sketch in [original.clone().ip("10.0.0.1"), original.clone().ip("10.0.0.2"), original] {
        node.stage_as("000", sketch);
        node.publish();
        masked.fill();
    }
    node.stage_as("001", PodSketch::new("001").ip("10.0.0.3"));
    node.publish();
    let events = pods(&mut masked);
    let uids: Vec<_> = events.iter().map(|(_, pod)| pod.metadata.as_ref().unwrap().uid()).collect();
    assert_eq!(uids, ["001"], "000 is again as the client knows it");
}

#[test]
fn documented_watch_marks_deletion_with_any_mask() {
    let mut node = Node::with_pods(1);
    let mut masked =
        node.hub.subscribe(view(Contract::Documented, "status.phase"), WatchOptions::default()).unwrap();
    node.remove("000");
    let last = messages(&mut masked).pop().unwrap();
    let pod = decode_message::<PodWatchResponse>(&last.to_bytes()).pod.unwrap();
    let metadata = pod.metadata.unwrap();
    assert_eq!(metadata.deletion_timestamp.unwrap().seconds(), 1_700_000_000);
    assert_eq!(metadata.annotations["pods-api/deleted"], "true");
    assert_eq!((pod.status.unwrap().phase(), pod.spec), ("Running", None));
}

#[test]
fn access_rule_can_hide_identity_and_deletion() {
    let visible = Mask::parse("metadata.uid,status.phase").unwrap();
    let mut node = Node::with_pods(1);
    for contract in [Contract::V1alpha1, Contract::Documented] {
        node.put("000");
        let view = View::whole(contract).restricted_to(&visible);
        let mut watcher = node.hub.subscribe(view, WatchOptions::default()).unwrap();
        node.remove("000");
        for message in messages(&mut watcher) {
            let pod = match contract {
                Contract::V1alpha1 => {
                    Pod::decode(decode_message::<WatchPodsEvent>(&message.to_bytes()).pod).unwrap()
                }
                Contract::Documented => decode_message::<PodWatchResponse>(&message.to_bytes()).pod.unwrap(),
            };
            let Some(metadata) = pod.metadata else { continue };
            assert_eq!((metadata.uid(), &metadata.name, &metadata.deletion_timestamp), ("000", &None, &None));
        }
    }
}

#[test]
fn starting_watches_keep_messages_only_for_each_other_and_within_the_budget() {
    let budget = CacheBudget::for_this_test();
    let node = Node::with_pods(50);
    let subscribe =
        || node.hub.subscribe(view(Contract::V1alpha1, "metadata"), WatchOptions::default()).unwrap();
    let kept_bytes = |watcher: &mut Watcher| {
        (0..40).for_each(|_| assert!(matches!(watcher.next(), Next::Message(_))));
        budget.used_bytes()
    };
    assert_eq!(kept_bytes(&mut subscribe()), 0);

    budget.set_limit(2_000);
    let mut watchers = [subscribe(), subscribe()];
    assert!(watchers.iter_mut().all(|watcher| (1..=2_000).contains(&kept_bytes(watcher))));
    let rest = watchers.each_mut().map(|watcher| pods(watcher).len());
    assert_eq!(rest, [11, 11], "ten pods, and INITIAL_SYNC_COMPLETE");
    assert_eq!(budget.used_bytes(), 0);
}

#[test]
fn watches_with_equal_masks_share_a_log_and_its_messages() {
    let mut node = Node::with_pods(3);
    let mut watchers = ["status.podIPs,metadata.labels", "metadata.labels, status.podIPs"]
        .map(|mask| node.hub.subscribe(view(Contract::V1alpha1, mask), WatchOptions::default()).unwrap());
    assert_eq!(node.hub.view_count(), 1);
    let address = |message: &EventMessage| message.to_bytes().as_ptr();
    // The initial syncs run at the same time, as after a restart of all clients.
    for _ in 0..3 {
        let [a, b] = watchers.each_mut().map(|watcher| match watcher.next() {
            Next::Message(message) => address(&message),
            other => panic!("{other:?}"),
        });
        assert_eq!(a, b);
    }
    watchers.iter_mut().for_each(|watcher| drop(messages(watcher)));
    node.stage_as("000", PodSketch::new("000").label("a", "b"));
    node.publish();
    let [a, b] = watchers.each_mut().map(messages);
    assert_eq!(address(&a[0]), address(&b[0]));
}
