//! The new pods that readers get only after their namespaces. Reads find them at once. No I/O and no locks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::changes::ChangeQueue;
use crate::{Pod, PodExt as _};

/// Pods and namespaces come in two streams, so a new pod can arrive a moment before its namespace.
const MAX_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct WaitingPods {
    /// In the order of their numbers.
    pods: VecDeque<WaitingPod>,
    last_number: u64,
}

#[derive(Debug)]
struct WaitingPod {
    /// Its newest state.
    pod: Arc<Pod>,
    number: u64,
    until: Instant,
}

impl WaitingPods {
    pub(crate) fn add(&mut self, pod: Arc<Pod>, now: Instant) {
        self.last_number += 1;
        self.pods.push_back(WaitingPod { pod, number: self.last_number, until: now + MAX_WAIT });
    }

    pub(crate) fn contains(&self, pod: &Pod) -> bool {
        self.position(pod).is_some()
    }

    /// Stores a newer state of a pod. Returns whether the pod waits.
    pub(crate) fn update(&mut self, pod: &Arc<Pod>) -> bool {
        let Some(position) = self.position(pod) else { return false };
        self.pods[position].pod = pod.clone();
        true
    }

    /// Returns whether the pod has been waiting.
    pub(crate) fn remove(&mut self, pod: &Pod) -> bool {
        self.position(pod).and_then(|position| self.pods.remove(position)).is_some()
    }

    /// Removes and returns the pods whose time is up, or that no longer expect their namespaces.
    pub(crate) fn release(
        &mut self,
        expects_namespace: impl Fn(&Pod) -> bool,
        now: Instant,
    ) -> Vec<Arc<Pod>> {
        let mut released = Vec::new();
        self.pods.retain(|waiting| {
            let keeps_waiting = now < waiting.until && expects_namespace(&waiting.pod);
            if !keeps_waiting {
                released.push(waiting.pod.clone());
            }
            keeps_waiting
        });
        if self.pods.is_empty() {
            self.pods.shrink_to_fit();
        }
        released
    }

    /// When the time of the first pod is up.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.pods.front().map(|waiting| waiting.until)
    }

    /// Ends the initial pods of a reader, after those that wait now.
    pub(crate) fn end_initial_pods(&self, queue: &mut ChangeQueue) {
        queue.last_waiting_initial = Some(self.last_number);
        self.check_initial_pods(queue);
    }

    /// Ends the initial pods of a reader if the last of them has stopped waiting.
    pub(crate) fn check_initial_pods(&self, queue: &mut ChangeQueue) {
        if let Some(last) = queue.last_waiting_initial
            && self.pods.front().is_none_or(|first| first.number > last)
        {
            queue.end_initial_pods();
        }
    }

    fn position(&self, pod: &Pod) -> Option<usize> {
        self.pods.iter().position(|waiting| waiting.pod.uid() == pod.uid())
    }
}
