//! Decides what a watch tells about the namespaces of its pods. The worker of the client's connection owns
//! this.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::take_pods;
use super::watcher::{PodsEvent, PodsNews, WaitingEvent};
use crate::objects::pod_namespaces::{Verdict, Verdicts};
use crate::pod::PodUid;
use crate::watch::event_queue::EventQueue;
use crate::watch::log::{Log, LogReader};

/// What the client has once it has read all queued events.
#[derive(Debug)]
pub(super) struct ToldPods {
    /// The pods that have another verdict.
    decided: LogReader<PodUid>,
    told: HashMap<PodUid, Verdict>,
    last_event: u64,
}

impl ToldPods {
    pub(super) fn new(log: &Log<PodUid>) -> Self {
        let mut decided = log.reader();
        decided.seek(log.appended());
        Self { decided, told: HashMap::new(), last_event: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.told.len()
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = &PodUid> {
        self.told.keys()
    }

    /// How many entries of the log of verdicts are unread.
    pub(super) fn unread(&self, log: &Log<PodUid>) -> usize {
        log.appended().saturating_sub(self.decided.position()) as usize
    }

    /// Returns up to `limit` pods that have got another verdict. Load the verdicts afterwards.
    pub(super) fn take_decided(&mut self, limit: usize) -> Vec<PodUid> {
        take_pods(&mut self.decided, limit)
    }

    /// Queues the verdicts of these pods that the client lacks, in one event for each namespace. The client
    /// should have none of a pod that is not visible.
    pub(super) fn tell(
        &mut self,
        pods: BTreeSet<PodUid>,
        verdicts: &Verdicts,
        is_visible: impl Fn(&PodUid) -> bool,
        queue: &mut EventQueue<WaitingEvent>,
    ) {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for pod in pods {
            let new = verdicts.of(&pod).filter(|_| is_visible(&pod));
            let old = match new {
                Some(verdict) => self.told.insert(pod.clone(), verdict.clone()),
                None => self.told.remove(&pod),
            };
            if old.as_ref() != new {
                groups.entry(new).or_default().push(pod);
            }
        }

        for (verdict, pods) in groups {
            let news = match verdict {
                Some(Verdict::Namespace(uid)) => PodsNews::Namespace(verdicts.namespace(uid).cloned()),
                Some(Verdict::Unknown) => PodsNews::Namespace(None),
                None => PodsNews::Forgotten,
            };
            self.last_event += 1;
            queue.push(WaitingEvent::Pods(Arc::new(PodsEvent { number: self.last_event, news, pods })));
        }
    }
}
