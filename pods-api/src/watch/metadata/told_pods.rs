//! Decides what a watch tells about the namespaces of its pods. The worker of the client's connection owns
//! this.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::membership::Verdict;
use super::watcher::{PodsEvent, WaitingEvent};
use crate::pod::PodUid;
use crate::watch::event_queue::EventQueue;
use crate::watch::log::{Log, LogReader};

/// What the client has once it has read all queued events.
#[derive(Debug)]
pub(super) struct ToldPods {
    /// The pods that have another verdict.
    decided: LogReader<PodUid>,
    /// [`Verdict::uid`] of each pod.
    told: HashMap<PodUid, Option<Arc<str>>>,
    last_event: u64,
}

impl ToldPods {
    pub(super) fn new(decided: &Log<PodUid>) -> Self {
        Self { decided: decided.reader(), told: HashMap::new(), last_event: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.told.len()
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = &PodUid> {
        self.told.keys()
    }

    /// Adds the pods that have got another verdict since the last call.
    pub(super) fn read_decided(&mut self, pods: &mut BTreeSet<PodUid>) {
        while let Some(pod) = self.decided.peek().cloned() {
            self.decided.advance();
            pods.insert(pod);
        }
    }

    /// Queues the verdicts that the client lacks, in one event for each namespace. `None` means that it should
    /// have none.
    pub(super) fn tell(
        &mut self,
        verdicts: impl Iterator<Item = (PodUid, Option<Verdict>)>,
        queue: &mut EventQueue<WaitingEvent>,
    ) {
        let mut groups = BTreeMap::new();
        for (pod, verdict) in verdicts {
            let new = verdict.as_ref().map(Verdict::uid);
            let old = match &new {
                Some(uid) => self.told.insert(pod.clone(), uid.clone()),
                None => self.told.remove(&pod),
            };
            if old != new {
                let name = match &verdict {
                    Some(Verdict::Namespace(namespace)) => Some(namespace.object.name.clone()),
                    _ => None,
                };
                groups.entry((new, name)).or_insert_with(|| (verdict, Vec::new())).1.push(pod);
            }
        }
        for (verdict, pods) in groups.into_values() {
            self.last_event += 1;
            queue.push(WaitingEvent::Pods(Arc::new(PodsEvent { number: self.last_event, verdict, pods })));
        }
    }
}
