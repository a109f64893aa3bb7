//! Measures the time to publish a change, and to read it, on nodes with 100 to 10,000 pods of 6 kB.
//!
//! Each benchmark measures only the step in its name, without preparation and cleanup. An argument selects
//! the benchmarks whose names contain it.

#![allow(clippy::print_stdout, reason = "the results are the output")]

use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_core::pod::testing::PodSketch;
use pods_api_core::pod::{
    ArcCell, ByteMeter, Now, Snapshot, SourceId, SourcePod, StoreConfig, StoreWriter, Update,
};
use pods_api_core::watch::{Contract, Hub, Next, Publisher, View, WatchOptions, Watcher};
use pods_api_wire::Mask;

const POD_BYTES: usize = 6_000;
const NODE_SIZES: [usize; 3] = [100, 1_000, 10_000];
/// How long each benchmark repeats its step, including the preparation.
const DURATION: Duration = Duration::from_secs(2);
const MIN_ROUNDS: usize = 10;

struct Node {
    writer: StoreWriter<Publisher>,
    hub: Hub,
    published: Arc<ArcCell<Snapshot>>,
    pods: usize,
    generation: u64,
}

impl Node {
    fn new(pods: usize) -> Self {
        let published = Arc::new(ArcCell::default());
        let meter = ByteMeter::default();
        let (hub, publisher) = Hub::new(published.clone(), meter.clone(), usize::MAX);
        let store = StoreConfig { tombstones_kept_for: Duration::ZERO, ..StoreConfig::default() };
        let writer = StoreWriter::new(published.clone(), meter, &store, publisher);
        let mut node = Self { writer, hub, published, pods, generation: 0 };
        let pods = (0..pods).map(|number| node.pod(number)).collect();
        node.writer.apply([Update::Set { source: SourceId::Manifest, pods }], Now::read());
        node
    }

    fn pod(&mut self, number: usize) -> SourcePod {
        self.generation += 1;
        PodSketch::new(&format!("{number:08}-5b1c-4f6e-9d7a-0242ac120002"))
            .label("app", "bench")
            .ip("10.1.2.3")
            .generation(self.generation)
            .padding(POD_BYTES - 200)
            .source_pod()
    }

    /// Creates a change of one pod. Each call selects another pod.
    fn change(&mut self) -> Update {
        let number = (self.generation as usize).wrapping_mul(7919) % self.pods;
        Update::Changes { source: SourceId::Manifest, pods: vec![self.pod(number)], gone: Vec::new() }
    }

    /// Applies a change of one pod. Returns the time that this takes.
    fn publish(&mut self) -> Duration {
        let update = self.change();
        let now = Now::read();
        time(|| self.writer.apply([update], now))
    }

    /// Encodes the response of ListPods. Returns the time that this takes.
    fn list(&self, mask: &Mask) -> Duration {
        time(|| self.published.load().list(mask, usize::MAX))
    }

    fn watchers(&self, count: usize) -> Vec<Watcher> {
        self.watchers_of(&View::whole(Contract::V1alpha1), count)
    }

    fn watchers_of(&self, view: &View, count: usize) -> Vec<Watcher> {
        let open = |_| self.hub.subscribe(view.clone(), WatchOptions::default()).expect("below the limits");
        (0..count).map(open).collect()
    }
}

/// Reads all pending messages. Returns their number.
fn drain(watchers: &mut [Watcher]) -> u64 {
    let mut messages = 0;
    for watcher in watchers {
        watcher.fill();
        while let Next::Message(message) = watcher.next() {
            black_box(message);
            messages += 1;
        }
    }
    messages
}

/// Like [`drain`], but reads one message from each watcher in turn, as when many clients connect at the same
/// time.
fn drain_side_by_side(watchers: &mut [Watcher]) -> u64 {
    let mut messages = 0;
    loop {
        let before = messages;
        for watcher in &mut *watchers {
            if let Next::Message(message) = watcher.next() {
                black_box(message);
                messages += 1;
            }
        }
        if messages == before {
            return messages;
        }
    }
}

fn time<T>(step: impl FnOnce() -> T) -> Duration {
    let start = Instant::now();
    let _result = black_box(step());
    start.elapsed()
}

/// Repeats `round`, and prints the median and the range of the times that it returns.
fn measure(name: &str, mut round: impl FnMut() -> Duration) {
    // Cargo passes `--bench`.
    if std::env::args().skip(1).any(|filter| !filter.starts_with('-') && !name.contains(&filter)) {
        return;
    }
    let start = Instant::now();
    let mut times = Vec::new();
    while times.len() < MIN_ROUNDS || start.elapsed() < DURATION {
        times.push(round());
    }
    times.sort_unstable();
    let [low, median, high] = [10, 50, 90].map(|percent| times[times.len() * percent / 100]);
    println!("{name:<48} {median:>9.1?} (p10 {low:.1?}, p90 {high:.1?})");
}

/// Publishes the change of one pod.
fn publish(pods: usize) {
    for watchers in [0, 1_000] {
        let mut node = Node::new(pods);
        let mut open = node.watchers(watchers);
        measure(&format!("publish/{watchers}_watchers/{pods}"), || {
            drain(&mut open);
            node.publish()
        });
    }
}

/// Encodes the response of ListPods: for the first time, after one event, and again for the same snapshot.
fn list(pods: usize, fields: &str, mask: &Mask) {
    measure(&format!("list/{fields}_first/{pods}"), || Node::new(pods).list(mask));
    let mut node = Node::new(pods);
    measure(&format!("list/{fields}_after_one_event/{pods}"), || {
        node.publish();
        node.list(mask)
    });
    measure(&format!("list/{fields}_unchanged/{pods}"), || node.list(mask));
}

/// Finds a pod by UID and encodes the response of GetPod.
fn get(pods: usize) {
    let node = Node::new(pods);
    let uids: Vec<_> = node.published.load().iter().map(|record| record.uid().clone()).collect();
    let mut number = 0;
    measure(&format!("get/by_uid/{pods}"), || {
        number = (number + 7919) % uids.len();
        time(|| node.published.load().get(uids[number].as_str()).map(|record| record.get_message()))
    });
}

/// Reads one event with each of 1,000 watchers, and the initial sync of one watcher and of 1,000.
fn watch(mask: &Mask) {
    let mut node = Node::new(500);
    let mut open = node.watchers(1_000);
    drain(&mut open);
    measure("watch/event_to_1000_watchers", || {
        node.publish();
        time(|| assert_eq!(drain(&mut open), 1_000))
    });
    drop(open);
    measure("watch/initial_sync_of_500_pods", || time(|| assert_eq!(drain(&mut node.watchers(1)), 501)));
    for (name, view) in
        [("whole", View::whole(Contract::V1alpha1)), ("masked", View::new(Contract::V1alpha1, mask))]
    {
        measure(&format!("watch/1000_{name}_initial_syncs_of_500_pods"), || {
            time(|| assert_eq!(drain_side_by_side(&mut node.watchers_of(&view, 1_000)), 501_000))
        });
    }
}

fn main() {
    let mask = Mask::parse("metadata.name,metadata.namespace,metadata.uid,status.phase,status.podIPs");
    let mask = mask.expect("fields of a Pod");
    for pods in NODE_SIZES {
        publish(pods);
        list(pods, "whole", &Mask::All);
        list(pods, "masked", &mask);
        get(pods);
    }
    watch(&mask);
}
