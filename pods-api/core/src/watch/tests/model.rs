//! Compares watches with a simple model, for random sequences of operations.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum ModelStep {
    /// Adds or changes a pod without publishing it. `web` sets the label `app=web`.
    Put {
        pod: u8,
        web: bool,
    },
    Remove {
        pod: u8,
    },
    /// Publishes the changes since the last publication.
    Publish,
    Open {
        queue_capacity: usize,
        coalesce: bool,
        only_web: bool,
    },
    Fill {
        client: u8,
    },
    Take {
        client: u8,
        messages: usize,
    },
    Close {
        client: u8,
    },
}

fn model_step() -> impl Strategy<Value = ModelStep> {
    prop_oneof![
        8 => (0..12u8, any::<bool>()).prop_map(|(pod, web)| ModelStep::Put { pod, web }),
        3 => (0..12u8).prop_map(|pod| ModelStep::Remove { pod }),
        8 => Just(ModelStep::Publish),
        1 => (1..6usize, any::<bool>(), any::<bool>())
            .prop_map(|(queue_capacity, coalesce, only_web)| ModelStep::Open { queue_capacity, coalesce, only_web }),
        6 => any::<u8>().prop_map(|client| ModelStep::Fill { client }),
        4 => (any::<u8>(), 0..8usize).prop_map(|(client, messages)| ModelStep::Take { client, messages }),
        1 => any::<u8>().prop_map(|client| ModelStep::Close { client }),
    ]
}

struct OpenWatch {
    client: Client,
    only_web: bool,
    coalesce: bool,
    ended: Option<EndReason>,
}

/// Returns the events after `since`, as a client receives them. `history` has each event, and whether the
/// client sees the pod before and after it.
pub(super) fn selected(history: &[(Event, bool, bool)], since: u64) -> Vec<(ChangeKind, String, i64)> {
    history
        .iter()
        .filter(|(event, ..)| event.revision > since)
        .filter_map(|(event, before, after)| {
            let kind = match (before, after) {
                (false, false) => return None,
                (false, true) => ChangeKind::Added,
                (true, true) => ChangeKind::Modified,
                (true, false) => ChangeKind::Deleted,
            };
            let generation = if kind == ChangeKind::Deleted { 0 } else { event.generation };
            Some((kind, event.uid.clone(), generation))
        })
        .collect()
}

/// Returns each event, and whether the pod exists before and after it.
pub(super) fn whole_history(history: &[Event]) -> Vec<(Event, bool, bool)> {
    let exists =
        |event: &Event| (event.clone(), event.kind != ChangeKind::Added, event.kind != ChangeKind::Deleted);
    history.iter().map(exists).collect()
}

/// Returns each event, and whether the selector `app=web` matches the pod before and after it. `web` says
/// which generations have that label.
pub(super) fn web_history(history: &[Event], web: &BTreeMap<i64, bool>) -> Vec<(Event, bool, bool)> {
    let mut current = BTreeMap::<String, bool>::new();
    history
        .iter()
        .map(|event| {
            let before = current.remove(&event.uid).unwrap_or(false);
            let after = event.kind != ChangeKind::Deleted && web[&event.generation];
            current.insert(event.uid.clone(), after);
            (event.clone(), before, after)
        })
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn state_of_every_client_ends_equal_to_the_list(steps in prop::collection::vec(model_step(), 1..250)) {
        let mut node = Node::with_history(usize::MAX, UNLIMITED, 0);
        let mut web = BTreeMap::new();
        let mut watched: Vec<OpenWatch> = Vec::new();
        for step in steps {
            match step {
                ModelStep::Put { pod, web: is_web } => {
                    let uid = format!("{pod:02}");
                    let sketch = PodSketch::new(&uid);
                    node.stage_as(&uid, if is_web { sketch.label("app", "web") } else { sketch });
                    web.insert(node.last_generation as i64, is_web);
                }
                ModelStep::Remove { pod } => {
                    node.pods.remove(&format!("{pod:02}"));
                }
                ModelStep::Publish => node.publish(),
                ModelStep::Open { queue_capacity, coalesce, only_web } => {
                    let selector = if only_web { selecting("app=web") } else { None };
                    let client = node.watch(WatchOptions { selector, ..options(queue_capacity, coalesce) });
                    watched.push(OpenWatch { client, only_web, coalesce, ended: None });
                }
                ModelStep::Fill { client } if !watched.is_empty() => {
                    let index = usize::from(client) % watched.len();
                    watched[index].client.watcher.fill();
                }
                ModelStep::Take { client, messages } if !watched.is_empty() => {
                    let index = usize::from(client) % watched.len();
                    if let Some(Next::End(reason)) = watched[index].client.take(messages) {
                        watched[index].ended = Some(reason);
                    }
                }
                ModelStep::Close { client } if !watched.is_empty() => {
                    drop(watched.swap_remove(usize::from(client) % watched.len()));
                }
                ModelStep::Fill { .. } | ModelStep::Take { .. } | ModelStep::Close { .. } => {}
            }
        }
        node.publish();
        let list = node.list();
        prop_assert_eq!(&list, &node.events.state_at(u64::MAX));
        let all = node.events.after(0);
        let (all_events, web_events) = (whole_history(&all), web_history(&all, &web));
        for OpenWatch { mut client, only_web, coalesce, ended } in watched {
            let ended = ended.or_else(|| client.drain());
            prop_assert!(client.synced);
            let history = if only_web { &web_events } else { &all_events };
            let expected = selected(history, client.since);
            if ended.is_some() {
                prop_assert!(!coalesce);
                prop_assert!(expected.len() > client.events.len());
            } else {
                let is_listed = |generation: &i64| !only_web || web[generation];
                let wanted: State =
                    list.clone().into_iter().filter(|(_, generation)| is_listed(generation)).collect();
                prop_assert_eq!(&client.state, &wanted);
            }
            if !coalesce && client.events.len() == expected.len() {
                prop_assert_eq!(client.events, expected);
            }
        }
        node.writer.apply([], Now { instant: Instant::now(), unix_seconds: 0 });
        prop_assert_eq!(node.meter.bytes(), node.kept_bytes(), "nothing is kept for closed watches");
    }
}
