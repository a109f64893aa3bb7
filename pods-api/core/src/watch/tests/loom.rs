//! Tests of all interleavings of the engine's threads, with loom:
//! `cargo test -p pods-api --features loom --lib loom`.

use std::sync::Arc;
use std::time::Instant;

use loom::thread;
use pods_api_proto::v1alpha1::{EventType, WatchPodsEvent};

use super::history::HistoryLimits;
use super::log::Log;
use super::{Contract, EndReason, Hub, Next, SubscribeError, View, WatchOptions, Watcher};
use crate::pod::testing::{PodSketch, decode_message};
use crate::pod::{ArcCell, ByteMeter, Now, Revision, SourceId, StoreConfig, StoreWriter, Update};

const STACK_WORDS: usize = 32 << 10;

fn explore(model: impl Fn() + Send + Sync + 'static) {
    explore_preemptions(3, model);
}

/// Tests all interleavings in which at most `preemptions` threads are interrupted. The time grows by a factor
/// of some hundred with each of them.
fn explore_preemptions(preemptions: usize, model: impl Fn() + Send + Sync + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(preemptions);
    let model = Arc::new(model);
    builder.check(move || {
        let model = model.clone();
        spawn(move || model()).join().unwrap();
    });
}

/// Starts a thread of the model. Loom's default stack is too small for the store in a debug build.
fn spawn(run: impl FnOnce() + Send + 'static) -> thread::JoinHandle<()> {
    thread::Builder::new().stack_size(STACK_WORDS).spawn(run).unwrap()
}

/// A reader returns every later entry once and in order, across segments.
#[test]
fn loom_reader_follows_the_writer_across_segments() {
    explore(|| {
        let log = Arc::new(Log::new());
        log.append(0u64);
        let mut reader = log.reader();
        let writer = {
            let log = log.clone();
            spawn(move || {
                (1..3).for_each(|entry| log.append(entry));
                log.close_segment();
                (3..5).for_each(|entry| log.append(entry));
            })
        };
        let mut seen = Vec::new();
        for _ in 0..2 {
            // Entries that are counted must be readable.
            let appended = log.appended();
            while let Some(entry) = reader.peek() {
                seen.push(*entry);
                reader.advance();
            }
            assert!(seen.len() as u64 >= appended);
        }
        writer.join().unwrap();
        while let Some(entry) = reader.peek() {
            seen.push(*entry);
            reader.advance();
        }
        assert_eq!(seen, [0, 1, 2, 3, 4]);
    });
}

/// A reader that is created while the writer appends returns all entries after its creation.
#[test]
fn loom_new_reader_misses_nothing_appended_after_it() {
    explore(|| {
        let log = Arc::new(Log::new());
        let writer = {
            let log = log.clone();
            spawn(move || (0..4).for_each(|entry: u64| log.append(entry)))
        };
        let mut reader = log.reader();
        let appended = log.appended();
        writer.join().unwrap();
        let mut seen = Vec::new();
        while let Some(entry) = reader.peek() {
            seen.push(*entry);
            reader.advance();
        }
        // The reader can first return older entries of the newest segment.
        assert!(seen.first().is_none_or(|first| *first <= appended));
        assert_eq!(seen.last(), Some(&3));
        assert!(seen.windows(2).all(|pair| pair[0] + 1 == pair[1]));
    });
}

struct Node {
    hub: Hub,
    writer: StoreWriter<super::Publisher>,
}

impl Node {
    fn new() -> Self {
        Self::with_history(HistoryLimits::default())
    }

    fn with_history(limits: HistoryLimits) -> Self {
        let published = Arc::new(ArcCell::default());
        let meter = ByteMeter::default();
        let (hub, publisher) = Hub::with_history(published.clone(), meter.clone(), usize::MAX, limits);
        let writer = StoreWriter::new(published, meter, &StoreConfig::default(), publisher);
        Self { hub, writer }
    }

    fn put(&mut self, generation: u64) {
        let pod = PodSketch::new("a").generation(generation).source_pod();
        let update = Update::Changes { source: SourceId::Manifest, pods: vec![pod], gone: Vec::new() };
        self.writer.apply([update], Now { instant: Instant::now(), unix_seconds: 0 });
    }
}

/// Receives all messages. Returns their types, and what the watch returned after them.
fn drain(watcher: &mut Watcher) -> (Vec<EventType>, Next) {
    let mut events = Vec::new();
    loop {
        match watcher.next() {
            Next::Message(message) => {
                events.push(decode_message::<WatchPodsEvent>(&message.to_bytes()).r#type())
            }
            other => return (events, other),
        }
    }
}

/// A watch that opens while the writer publishes receives each revision exactly once, in its snapshot or as
/// an event.
#[test]
fn loom_subscription_neither_loses_nor_repeats_an_event() {
    explore(|| {
        let mut node = Node::new();
        let hub = node.hub.clone();
        let writer = spawn(move || {
            (1..4).for_each(|generation| node.put(generation));
        });
        let mut watcher = hub.subscribe(View::whole(Contract::V1alpha1), WatchOptions::default()).unwrap();
        let since = watcher.revision().0;
        let (mut events, _) = drain(&mut watcher);
        writer.join().unwrap();
        events.extend(drain(&mut watcher).0);
        let mut expected = Vec::new();
        if since > 0 {
            expected.push(EventType::Added);
        }
        expected.push(EventType::InitialSyncComplete);
        for revision in since + 1..4 {
            expected.push(if revision == 1 { EventType::Added } else { EventType::Modified });
        }
        assert_eq!(events, expected, "since {since}");
    });
}

/// Opens a watch after a revision, and receives the revisions of all its messages. `None` if the revision has
/// expired.
fn resume(hub: &Hub, after: u64) -> Option<(Watcher, Vec<u64>)> {
    let view = View::whole(Contract::V1alpha1).with_revisions();
    let options = WatchOptions { after: Some(Revision(after)), ..WatchOptions::default() };
    match hub.subscribe(view, options) {
        Ok(mut watcher) => {
            let revisions = revisions(&mut watcher);
            Some((watcher, revisions))
        }
        Err(SubscribeError::Expired(_)) => None,
        Err(error) => panic!("{error}"),
    }
}

fn revisions(watcher: &mut Watcher) -> Vec<u64> {
    let messages = std::iter::from_fn(|| match watcher.next() {
        Next::Message(message) => Some(decode_message::<WatchPodsEvent>(&message.to_bytes())),
        _ => None,
    });
    messages.map(|event| event.revision).collect()
}

/// A client that resumes while the writer publishes and evicts old changes receives each later revision
/// exactly once, or an error.
#[test]
fn loom_resumed_watch_receives_each_change_once_or_expires() {
    for changes in [1, 8] {
        explore_preemptions(2, move || {
            let mut node = Node::with_history(HistoryLimits { changes, bytes: usize::MAX });
            node.put(1);
            let hub = node.hub.clone();
            let writer = spawn(move || (2..4).for_each(|generation| node.put(generation)));
            let resumed = resume(&hub, 1);
            writer.join().unwrap();
            match resumed {
                Some((mut watcher, mut seen)) => {
                    seen.extend(revisions(&mut watcher));
                    assert_eq!(seen, [2, 3]);
                }
                None => assert_eq!(changes, 1, "nothing was evicted"),
            }
        });
    }
}

/// A client whose watch ends at any time continues with the next change.
#[test]
fn loom_watch_that_is_opened_again_continues_without_a_gap() {
    explore_preemptions(2, || {
        let mut node = Node::new();
        node.put(1);
        let hub = node.hub.clone();
        let writer = spawn(move || (2..4).for_each(|generation| node.put(generation)));
        let (first, mut seen) = resume(&hub, 1).expect("nothing is evicted");
        drop(first);
        let last = seen.last().copied().unwrap_or(1);
        let (mut second, revisions_after) = resume(&hub, last).expect("nothing is evicted");
        seen.extend(revisions_after);
        writer.join().unwrap();
        seen.extend(revisions(&mut second));
        assert_eq!(seen, [2, 3]);
    });
}

/// A watch receives every event, even if it opens while the last other watch of its view closes.
#[test]
fn loom_log_is_kept_for_a_new_watch() {
    explore(|| {
        let mut node = Node::new();
        let hub = node.hub.clone();
        let first = hub.subscribe(View::whole(Contract::V1alpha1), WatchOptions::default()).unwrap();
        let leaving = spawn(move || drop(first));
        let mut watcher = hub.subscribe(View::whole(Contract::V1alpha1), WatchOptions::default()).unwrap();
        node.put(1);
        leaving.join().unwrap();
        node.put(2);
        let (events, next) = drain(&mut watcher);
        assert_eq!(events, [EventType::InitialSyncComplete, EventType::Added, EventType::Modified]);
        assert_eq!(next, Next::Idle);
    });
}

/// A watch that opens while the hub closes is rejected or ends.
#[test]
fn loom_closing_ends_every_watch() {
    explore(|| {
        let hub = Node::new().hub;
        let closing = {
            let hub = hub.clone();
            spawn(move || hub.close())
        };
        let watcher = hub.subscribe(View::whole(Contract::V1alpha1), WatchOptions::default());
        closing.join().unwrap();
        if let Ok(mut watcher) = watcher {
            assert_eq!(drain(&mut watcher).1, Next::End(EndReason::Shutdown));
        }
    });
}
