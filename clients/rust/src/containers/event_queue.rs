//! Holds the events of a tracer whose cgroups are not known yet.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::origin::{RECHECK_INTERVAL, wait_for_change};
use super::resolver::Answer;
use super::{ContainerCache, Origin};

/// How long after the first event of an unknown cgroup its events are held. That outlasts a restart of the
/// server.
pub(super) const HOLD_TIME: Duration = Duration::from_secs(5);
pub(super) const MAX_HELD: usize = 16_384;

/// Gives each event of a tracer its [`Origin`], and never waits for the server.
///
/// An event of a known cgroup is ready at once. The queue holds the others until their cgroup is known, but
/// at most 16,384 events, and for five seconds. After that, they are ready with [`Origin::Unknown`]. The
/// events of one cgroup stay in order.
///
/// ```no_run
/// use pods_api_client::{ContainerCache, EventQueue, Origin, PodExt as _};
///
/// # async fn example(containers: ContainerCache, mut kernel: tokio::sync::mpsc::Receiver<(u64, String)>) {
/// let mut queue = EventQueue::new(containers);
/// loop {
///     tokio::select! {
///         biased;
///         (event, origin) = queue.recv() => if let Origin::Pod(found) = origin {
///             println!("{} {event}", found.pod.name());
///         },
///         Some((cgroup_id, event)) = kernel.recv() => queue.push(cgroup_id, event),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct EventQueue<E> {
    cache: ContainerCache,
    changed: watch::Receiver<()>,
    ready: VecDeque<(E, Origin)>,
    /// The events of each unknown cgroup, and until when they are held.
    held: HashMap<u64, (Vec<E>, Instant)>,
    held_count: usize,
    next_check: Instant,
}

impl<E> EventQueue<E> {
    /// Creates an empty queue.
    pub fn new(cache: ContainerCache) -> Self {
        let changed = cache.changed.subscribe();
        let next_check = Instant::now();
        Self { cache, changed, ready: VecDeque::new(), held: HashMap::new(), held_count: 0, next_check }
    }

    /// Adds an event with its cgroup ID. Events that are ready stay in memory until they are received.
    pub fn push(&mut self, cgroup_id: u64, event: E) {
        let answer = self.cache.answer_for(cgroup_id);
        let Some(until) = held_until(&answer) else {
            self.release(cgroup_id, &answer.origin);
            return self.ready.push_back((event, answer.origin));
        };
        self.held.entry(cgroup_id).or_insert((Vec::new(), until)).0.push(event);
        self.held_count += 1;
        // The cgroup with the most events must not crowd out the others.
        if self.held_count > MAX_HELD
            && let Some((&busiest, _)) = self.held.iter().max_by_key(|(_, (events, _))| events.len())
        {
            self.release(busiest, &Origin::Unknown);
        }
    }

    /// Waits for the next event that is ready. This is cancel safe.
    pub async fn recv(&mut self) -> (E, Origin) {
        loop {
            if let Some(ready) = self.try_recv() {
                return ready;
            }
            if self.held.is_empty() {
                // Only `push` could end this wait, and the caller must cancel it for that.
                std::future::pending::<()>().await;
            }
            wait_for_change(&mut self.changed.clone(), self.next_check).await;
        }
    }

    /// Returns all events, for a tracer that ends. Waits for the origins of the held ones, for five seconds
    /// at most. This is cancel safe.
    pub async fn drain(&mut self) -> Vec<(E, Origin)> {
        while !self.held.is_empty() {
            wait_for_change(&mut self.changed.clone(), self.next_check).await;
            self.release_due();
        }
        std::mem::take(&mut self.ready).into()
    }

    /// Returns the next event that is ready, if there is one.
    pub fn try_recv(&mut self) -> Option<(E, Origin)> {
        self.release_due();
        self.ready.pop_front()
    }

    fn release_due(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let has_changed = self.changed.has_changed().unwrap_or(false);
        if !has_changed && Instant::now() < self.next_check {
            return;
        }
        self.changed.mark_unchanged();
        self.next_check = Instant::now() + RECHECK_INTERVAL;

        let mut due = Vec::new();
        for (cgroup, (_, until)) in &self.held {
            let answer = self.cache.answer_for(*cgroup);
            if held_until(&answer).is_none() || *until <= Instant::now() {
                due.push((*cgroup, answer.origin));
            }
        }
        for (cgroup, origin) in due {
            self.release(cgroup, &origin);
        }
    }

    fn release(&mut self, cgroup: u64, origin: &Origin) {
        if let Some((events, _)) = self.held.remove(&cgroup) {
            self.held_count -= events.len();
            self.ready.extend(events.into_iter().map(|event| (event, origin.clone())));
        }
    }
}

fn held_until(answer: &Answer) -> Option<Instant> {
    let missed = answer.missed.filter(|_| answer.origin == Origin::Unknown)?;
    Some(missed + HOLD_TIME).filter(|until| Instant::now() < *until)
}
