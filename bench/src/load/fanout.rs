//! Changes of pods that many watches receive: the latency and cost of each delivery.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use anyhow::ensure;
use pods_bench::load::{Target, Watchers};
use pods_bench::measure::{Latency, Sample};

use super::pod_changer::PodChanger;
use crate::generate::sequence_of;

const SYNC_TIMEOUT: Duration = Duration::from_secs(120);
/// Time to wait for events after the last change.
const GRACE: Duration = Duration::from_secs(10);
/// Changes before the measurement, and how many of them a second.
const WARM_UP_CHANGES: u64 = 2;
const WARM_UP_RATE: f64 = 200.0;

/// Which watches to open, and which changes to make.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FanoutPlan {
    pub(crate) connections: usize,
    /// Watches on each connection.
    pub(crate) streams: usize,
    pub(crate) changes: u64,
    /// Changes per second. Infinite: all changes at once.
    pub(crate) rate: f64,
}

/// A change, and its events.
struct PublishedChange {
    at: Instant,
    /// The number of watches that have received it. All of them, unless the server has merged it with a later
    /// change.
    received: u64,
    last_received: Instant,
}

/// Opens the watches, changes pods, and measures the deliveries. The latency is that from a change to the
/// last watch.
pub(crate) fn fan_out(target: &Target, changer: &mut PodChanger, plan: FanoutPlan) -> anyhow::Result<Sample> {
    let mut watchers = Watchers::open(target, plan.connections, plan.streams)?;
    watchers.sync(SYNC_TIMEOUT)?;
    publish(&mut watchers, changer, WARM_UP_CHANGES, WARM_UP_RATE)?;
    let meter = target.meter()?;
    let published = publish(&mut watchers, changer, plan.changes, plan.rate)?;
    let costs = meter.finish()?;
    let mut latency = Latency::new();
    for change in published.values().filter(|change| change.received > 0) {
        latency.record(change.last_received - change.at);
    }
    Sample::new(published.values().map(|change| change.received).sum(), costs, latency.summary())
}

/// Changes pods while no watch is open. Returns the CPU time that the server takes to read a change, in
/// microseconds.
pub(crate) fn read_changes(
    target: &Target,
    changer: &mut PodChanger,
    count: u64,
    rate: f64,
) -> anyhow::Result<f64> {
    let mut no_watchers = Watchers::open(target, 0, 0)?;
    publish(&mut no_watchers, changer, WARM_UP_CHANGES, WARM_UP_RATE)?;
    let meter = target.meter()?;
    publish(&mut no_watchers, changer, count, rate)?;
    Ok(meter.finish()?.server.micros_per(count))
}

/// Publishes changes at a rate. Returns them by sequence number when all watches have received the last
/// change of each pod. Fails if a watch has ended, or has lost an event.
fn publish(
    watchers: &mut Watchers,
    changer: &mut PodChanger,
    count: u64,
    rate: f64,
) -> anyhow::Result<HashMap<u64, PublishedChange>> {
    let mut published = HashMap::new();
    let gap = Duration::from_secs_f64(1.0 / rate);
    let mut staged = (0..count).map(|_| changer.stage()).collect::<anyhow::Result<VecDeque<_>>>()?;
    let start = Instant::now();
    // The last change of each pod. A server may leave out those before it.
    let mut last_changes = HashMap::new();
    let mut deadline = start + GRACE;
    loop {
        let now = Instant::now();
        let due = start + gap * published.len() as u32;
        if due <= now
            && let Some(change) = staged.pop_front()
        {
            let sequence = change.sequence;
            let pod = change.pod;
            let at = change.publish()?;
            published.insert(sequence, PublishedChange { at, received: 0, last_received: at });
            last_changes.insert(pod, sequence);
            deadline = now + GRACE;
            continue;
        }
        let open = (watchers.all().len() - watchers.ended()) as u64;
        let is_complete = || last_changes.values().all(|sequence| published[sequence].received >= open);
        if staged.is_empty() && (now >= deadline || is_complete()) {
            break;
        }
        let wake = if staged.is_empty() { deadline } else { due };
        watchers.receive(wake.saturating_duration_since(now), &mut |delivery| {
            // Events of the warm-up can still arrive. They are not counted.
            if let Some(change) = sequence_of(delivery.head).and_then(|sequence| published.get_mut(&sequence))
            {
                change.received += 1;
                change.last_received = delivery.at;
            }
        })?;
    }
    ensure!(watchers.ended() == 0, "the server ended {} watches", watchers.ended());
    let last_changes = last_changes.into_values().collect();
    let lost = lost_events(&published, &last_changes, watchers.all().len() as u64);
    ensure!(lost == 0, "{lost} events had not arrived {GRACE:?} after the last change");

    if watchers.all().is_empty() {
        // Without a watch, nothing shows when the server has read the last change. An idle server uses no CPU
        // time during this pause.
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(published)
}

/// Counts the events that watches lack. A server may skip a change if the pod has changed again before it was
/// read, but then no watch gets it.
fn lost_events(published: &HashMap<u64, PublishedChange>, last_changes: &HashSet<u64>, watches: u64) -> u64 {
    let due =
        published.iter().filter(|(sequence, change)| change.received > 0 || last_changes.contains(sequence));
    due.map(|(_, change)| watches.saturating_sub(change.received)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_is_lost_if_it_is_the_last_of_its_pod_or_another_watch_has_got_it() {
        let at = Instant::now();
        // Three watches, and two changes of one pod.
        for (received, lost) in [([3, 3], 0), ([0, 3], 0), ([2, 3], 1), ([3, 0], 3)] {
            let changes = received.map(|received| PublishedChange { at, received, last_received: at });
            let published = (0..).zip(changes).collect();
            assert_eq!(lost_events(&published, &HashSet::from([1]), 3), lost, "{received:?}");
        }
    }
}
