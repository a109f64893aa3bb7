//! The new pods that readers get only after their namespaces. Reads find them at once. No I/O and no locks.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::changes::ChangeQueue;
use crate::{Pod, PodExt as _};

/// The server asks the API server for the namespace of a new pod, so the pod arrives a moment before it.
const MAX_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct WaitingPods {
    /// Numbered in the order of their arrival.
    pods: BTreeMap<u64, WaitingPod>,
    /// By the UID of each pod.
    numbers: HashMap<String, u64>,
    last_number: u64,
}

#[derive(Debug)]
struct WaitingPod {
    /// Its newest state.
    pod: Arc<Pod>,
    until: Instant,
}

impl WaitingPods {
    pub(crate) fn add(&mut self, pod: Arc<Pod>, now: Instant) {
        self.last_number += 1;
        self.numbers.insert(pod.uid().to_owned(), self.last_number);
        self.pods.insert(self.last_number, WaitingPod { pod, until: now + MAX_WAIT });
    }

    pub(crate) fn get(&self, uid: &str) -> Option<&Arc<Pod>> {
        Some(&self.pods.get(self.numbers.get(uid)?)?.pod)
    }

    /// Returns the pods in the order of their arrival.
    pub(crate) fn all(&self) -> Vec<Arc<Pod>> {
        self.pods.values().map(|waiting| waiting.pod.clone()).collect()
    }

    /// Stores a newer state of a pod. Returns whether the pod waits.
    pub(crate) fn update(&mut self, pod: &Arc<Pod>) -> bool {
        let waiting = self.numbers.get(pod.uid()).and_then(|number| self.pods.get_mut(number));
        let Some(waiting) = waiting else { return false };
        waiting.pod = pod.clone();
        true
    }

    /// Returns whether the pod has been waiting.
    pub(crate) fn remove(&mut self, pod: &Pod) -> bool {
        let Some(number) = self.numbers.remove(pod.uid()) else { return false };
        self.pods.remove(&number);
        if self.numbers.is_empty() {
            self.numbers.shrink_to_fit();
        }
        true
    }

    /// Returns the first pod if its time is up.
    pub(crate) fn overdue(&self, now: Instant) -> Option<Arc<Pod>> {
        self.pods.values().next().filter(|first| first.until <= now).map(|first| first.pod.clone())
    }

    /// When the time of the first pod is up.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.pods.values().next().map(|first| first.until)
    }

    /// Ends the initial pods of a reader, after those that wait now.
    pub(crate) fn end_initial_pods(&self, queue: &mut ChangeQueue) {
        queue.last_waiting_initial = Some(self.last_number);
        self.check_initial_pods(queue);
    }

    /// Ends the initial pods of a reader if the last of them has stopped waiting.
    pub(crate) fn check_initial_pods(&self, queue: &mut ChangeQueue) {
        if let Some(last) = queue.last_waiting_initial
            && self.pods.keys().next().is_none_or(|first| *first > last)
        {
            queue.end_initial_pods();
        }
    }
}
