//! Tests of clients that continue after the last revision they have received.

use pods_api_proto::documented::PodWatchResponse;
use pods_api_wire::Mask;
use proptest::prelude::*;

use super::model::{selected, web_history, whole_history};
use super::*;
use crate::watch::SubscribeError;

/// A client that opens its next watch where the last one ended.
struct ResumingClient {
    view: View,
    options: WatchOptions,
    watcher: Option<Watcher>,
    /// The last revision that the client has received.
    revision: u64,
    /// The revision of the last complete sync.
    since: u64,
    is_synced: bool,
    /// All events since the last complete sync: kind, UID and generation.
    events: Vec<(ChangeKind, String, i64)>,
    state: State,
}

impl ResumingClient {
    fn new(options: WatchOptions) -> Self {
        let view = View::whole(Contract::V1alpha1).with_revisions();
        let (events, state) = (Vec::new(), State::new());
        Self { view, options, watcher: None, revision: 0, since: 0, is_synced: false, events, state }
    }

    /// Opens a watch. Returns false if the revision has expired. The client then starts with all pods.
    fn connect(&mut self, hub: &Hub) -> bool {
        let after = (self.revision > 0).then_some(Revision(self.revision));
        self.is_synced = after.is_some();
        if !self.is_synced {
            self.state.clear();
        }
        match hub.subscribe(self.view.clone(), WatchOptions { after, ..self.options.clone() }) {
            Ok(watcher) => self.watcher = Some(watcher),
            Err(SubscribeError::Expired(revision)) => {
                assert_eq!(revision.0, self.revision);
                self.revision = 0;
                assert!(self.connect(hub), "a watch that starts with all pods does not expire");
                return false;
            }
            Err(error) => panic!("{error}"),
        }
        true
    }

    /// Receives up to `messages` messages. Returns false if there are no more.
    fn take(&mut self, messages: usize) -> bool {
        (0..messages).all(|_| match self.watcher.as_mut().unwrap().next() {
            Next::Message(message) => {
                self.receive(&message);
                true
            }
            Next::Idle => false,
            Next::End(reason) => panic!("{reason:?}"),
        })
    }

    fn receive(&mut self, message: &EventMessage) {
        let event: WatchPodsEvent = decode_message(&message.to_bytes());
        assert!(event.revision == 0 || event.revision > self.revision, "revisions grow");
        self.revision = self.revision.max(event.revision);
        let kind = match event.r#type() {
            EventType::Unspecified => return assert!(event.pod.is_empty() && event.revision > 0),
            EventType::InitialSyncComplete => {
                (self.since, self.is_synced) = (event.revision, true);
                return self.events.clear();
            }
            EventType::Added => ChangeKind::Added,
            EventType::Modified => ChangeKind::Modified,
            EventType::Deleted => ChangeKind::Deleted,
        };
        assert!(self.is_synced || event.revision == 0, "a client cannot continue within a sync");
        let metadata = Pod::decode(event.pod).unwrap().metadata.unwrap();
        let (uid, generation) = (metadata.uid().to_owned(), metadata.generation());
        match kind {
            ChangeKind::Deleted => self.state.remove(&uid),
            _ => self.state.insert(uid.clone(), generation),
        };
        self.events.push((kind, uid, generation));
    }
}

#[derive(Debug, Clone)]
enum ResumeStep {
    /// Adds or changes a pod without publishing it. `web` sets the label `app=web`.
    Put {
        pod: u8,
        web: bool,
    },
    Remove {
        pod: u8,
    },
    Publish,
    /// Opens a watch, or closes the open one and continues.
    Connect {
        client: usize,
    },
    Disconnect {
        client: usize,
    },
    Take {
        client: usize,
        messages: usize,
    },
}

fn resume_step() -> impl Strategy<Value = ResumeStep> {
    prop_oneof![
        8 => (0..8u8, any::<bool>()).prop_map(|(pod, web)| ResumeStep::Put { pod, web }),
        3 => (0..8u8).prop_map(|pod| ResumeStep::Remove { pod }),
        8 => Just(ResumeStep::Publish),
        3 => (0..4usize).prop_map(|client| ResumeStep::Connect { client }),
        1 => (0..4usize).prop_map(|client| ResumeStep::Disconnect { client }),
        6 => (0..4usize, 0..6usize).prop_map(|(client, messages)| ResumeStep::Take { client, messages }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn resumed_watches_receive_each_change_once_or_expire(
        first_revision in prop_oneof![Just(0u64), Just(1_785_000_000_000_000)],
        kept_changes in 0..60usize,
        steps in prop::collection::vec(resume_step(), 1..250),
    ) {
        let limits = HistoryLimits { changes: kept_changes, bytes: usize::MAX };
        let mut node = Node::with_history(usize::MAX, limits, first_revision);
        let mut web = BTreeMap::new();
        // The last two have a selector. The second and the fourth coalesce events, because their queues have
        // one place.
        let mut clients: Vec<_> = (0..4)
            .map(|index| {
                let selector = if index < 2 { None } else { selecting("app=web") };
                let is_slow = index % 2 == 1;
                let queue_capacity = if is_slow { 1 } else { 1 << 20 };
                ResumingClient::new(WatchOptions { selector, ..options(queue_capacity, is_slow) })
            })
            .collect();
        for step in steps {
            match step {
                ResumeStep::Put { pod, web: is_web } => {
                    let uid = format!("{pod:02}");
                    let sketch = PodSketch::new(&uid);
                    node.stage_as(&uid, if is_web { sketch.label("app", "web") } else { sketch });
                    web.insert(node.last_generation as i64, is_web);
                }
                ResumeStep::Remove { pod } => {
                    node.pods.remove(&format!("{pod:02}"));
                }
                ResumeStep::Publish => {
                    node.publish();
                    clients.iter_mut().filter_map(|client| client.watcher.as_mut()).for_each(Watcher::fill);
                }
                ResumeStep::Connect { client } => {
                    let client = &mut clients[client];
                    let missed = node.events.after(client.revision).len();
                    let continued = client.connect(&node.hub);
                    prop_assert!(continued || missed > kept_changes, "all {missed} changes were kept");
                }
                ResumeStep::Disconnect { client } => clients[client].watcher = None,
                ResumeStep::Take { client, messages } if clients[client].watcher.is_some() => {
                    clients[client].take(messages);
                }
                ResumeStep::Take { .. } => {}
            }
        }
        node.publish();
        let list = node.list();
        let all = node.events.after(0);
        let (all_events, web_events) = (whole_history(&all), web_history(&all, &web));
        for (index, client) in clients.iter_mut().enumerate() {
            client.connect(&node.hub);
            client.take(usize::MAX);
            let (only_web, is_slow) = (index >= 2, index % 2 == 1);
            let is_listed = |generation: &i64| !only_web || web[generation];
            let wanted: State =
                list.clone().into_iter().filter(|(_, generation)| is_listed(generation)).collect();
            prop_assert_eq!(&client.state, &wanted);
            if !is_slow {
                let history = if only_web { &web_events } else { &all_events };
                prop_assert_eq!(&client.events, &selected(history, client.since));
            }
        }
        drop(clients);
        node.writer.apply([], Now { instant: Instant::now(), unix_seconds: 0 });
        // A log keeps up to a segment of 32 entries, and these pods have less than 200 bytes.
        let kept_by_logs = node.meter.bytes() - node.kept_bytes();
        prop_assert!(kept_by_logs < 32 * 200, "{kept_by_logs} bytes are kept");
    }
}

#[test]
fn client_continues_although_its_selector_and_its_mask_hide_all_changes() {
    let limits = HistoryLimits { changes: 200, bytes: usize::MAX };
    for (mask, selector) in [("metadata.name", None), ("*", selecting("app=none"))] {
        let mut node = Node::with_history(usize::MAX, limits, 0);
        node.put("000");
        let mut client = ResumingClient::new(WatchOptions { selector, ..WatchOptions::default() });
        client.view = View::new(Contract::V1alpha1, &Mask::parse(mask).unwrap()).with_revisions();
        client.connect(&node.hub);
        client.take(usize::MAX);
        for _ in 0..1_000 {
            node.put("000");
            client.take(usize::MAX);
        }
        assert!(client.events.is_empty());
        // INITIAL_SYNC_COMPLETE, the pod if it is selected, and a revision after each 64 changes.
        let (sent, revisions) = (node.hub.watchers()[0].sent, 1_000 / 64);
        assert!((revisions + 1..=revisions + 2).contains(&sent), "{sent} messages");
        assert!(client.connect(&node.hub), "the revision has not expired");
    }
}

#[test]
fn resumed_watches_share_messages_with_selected_fields() {
    let mut node = Node::with_history(usize::MAX, HistoryLimits::default(), 0);
    node.put("000");
    let revision = node.snapshot.load().revision();
    (0..3).for_each(|_| node.put("000"));
    let view = View::new(Contract::V1alpha1, &Mask::parse("metadata.generation").unwrap()).with_revisions();
    let mut watchers = [(); 2].map(|()| {
        let options = WatchOptions { after: Some(revision), ..WatchOptions::default() };
        node.hub.subscribe(view.clone(), options).unwrap()
    });
    for _ in 0..3 {
        let [a, b] = watchers.each_mut().map(|watcher| match watcher.next() {
            Next::Message(message) => message.to_bytes().as_ptr(),
            other => panic!("{other:?}"),
        });
        assert_eq!(a, b);
    }
    assert!(watchers.iter_mut().all(|watcher| watcher.next() == Next::Idle));
    assert!(node.hub.watchers().iter().all(|watch| watch.synced));
}

#[test]
fn documented_watch_can_be_resumed() {
    let receive = |node: &Node, after| {
        let view = View::whole(Contract::Documented).with_revisions();
        let mut watcher =
            node.hub.subscribe(view, WatchOptions { after, ..WatchOptions::default() }).unwrap();
        let messages = std::iter::from_fn(|| match watcher.next() {
            Next::Message(message) => Some(decode_message::<PodWatchResponse>(&message.to_bytes())),
            _ => None,
        });
        messages.map(|response| (response.pod.is_some(), response.revision)).collect::<Vec<_>>()
    };
    let mut node = Node::with_history(usize::MAX, HistoryLimits::default(), 0);
    node.put("000");
    assert_eq!(receive(&node, None), [(true, 0), (false, 1)]);
    node.put("000");
    node.remove("000");
    assert_eq!(receive(&node, Some(Revision(1))), [(true, 2), (true, 3)]);
}
