//! Opens watches from several threads while the writer publishes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use super::*;

/// The writer changes, deletes and creates pods as fast as it can, while four threads open a thousand
/// watches. Each watch must start with the state at its revision, receive exactly the later events, and end
/// with the state of the list.
#[test]
fn watches_that_open_during_changes_lose_and_repeat_no_event() {
    const THREADS: usize = 4;
    const WATCHES: usize = 1_000;
    let mut node = Node::with_pods(8);
    let (hub, published) = (node.hub.clone(), node.events.clone());
    let opened = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let watchers: Vec<_> = (0..THREADS)
            .map(|_| {
                scope.spawn(|| {
                    let mut kept = Vec::new();
                    loop {
                        let number = opened.fetch_add(1, Ordering::Relaxed);
                        if number >= WATCHES {
                            break kept;
                        }
                        let view = View::whole(Contract::V1alpha1);
                        let options = options(1 << 20, false);
                        let mut client = Client::new(hub.subscribe(view, options).unwrap());
                        client.drain();
                        // The client may not have received all events yet. Kept clients receive the rest
                        // below.
                        let expected = expected_events(&published, client.since);
                        assert!(client.synced && expected.starts_with(&client.events));
                        if number.is_multiple_of(16) {
                            kept.push(client);
                        }
                    }
                })
            })
            .collect();
        let churn = scope.spawn(|| {
            let mut round = 0usize;
            while !is_over.load(Ordering::Relaxed) {
                let uid = format!("{:03}", round % 8);
                if round % 3 == 2 {
                    node.remove(&uid);
                } else {
                    node.put(&uid);
                }
                round += 1;
                // Limit the number of recorded events.
                if round > 5_000 {
                    break;
                }
            }
            node.list()
        });
        let clients: Vec<_> = watchers.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
        is_over.store(true, Ordering::Relaxed);
        let list = churn.join().unwrap();
        assert_eq!(clients.len(), WATCHES.div_ceil(16));
        for mut client in clients {
            assert_eq!(client.drain(), None);
            let since = client.since;
            assert!(client.synced);
            assert_eq!(client.events, expected_events(&published, since), "since {since}");
            assert_eq!(client.state, list);
            let mut replayed = published.state_at(since);
            for (kind, uid, generation) in &client.events {
                match kind {
                    ChangeKind::Deleted => replayed.remove(uid),
                    _ => replayed.insert(uid.clone(), *generation),
                };
            }
            assert_eq!(replayed, list);
        }
    });
    assert_eq!(hub.stats().dropped(), 0);
}
