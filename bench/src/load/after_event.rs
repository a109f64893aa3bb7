//! ListPods right after an event. A server that caches its list must update it first.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use pods_bench::client::EncodedCall;
use pods_bench::load::{Channels, Target, Watchers};
use pods_bench::measure::{Latency, LatencySummary, Sample};

use super::pod_changer::PodChanger;
use crate::generate::sequence_of;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Changes a pod, waits for the event, and lists the pods, `rounds` times. Returns the cost and latency of
/// the lists, and the latency from each change to its event. The cost includes that of the changes and of
/// their delivery to one watch.
pub(crate) fn list_after_event(
    target: &Target,
    changer: &mut PodChanger,
    rounds: u64,
) -> anyhow::Result<(Sample, LatencySummary)> {
    let mut watchers = Watchers::open(target, 1, 1)?;
    watchers.sync(TIMEOUT)?;
    let mut channels = Channels::connect(target, 1)?;
    channels.call(&EncodedCall::list())?;
    let meter = target.meter()?;
    let mut lists = Latency::new();
    let mut events = Latency::new();
    for _ in 0..rounds {
        let staged = changer.stage()?;
        let sequence = staged.sequence;
        let published = staged.publish()?;
        events.record(wait_for_event(&mut watchers, sequence)? - published);
        let start = Instant::now();
        channels.call(&EncodedCall::list())?;
        lists.record(start.elapsed());
    }
    Ok((Sample::new(rounds, meter.finish()?, lists.summary())?, events.summary()))
}

/// Returns when the watch received a change.
fn wait_for_event(watchers: &mut Watchers, sequence: u64) -> anyhow::Result<Instant> {
    let deadline = Instant::now() + TIMEOUT;
    let mut received = None;
    loop {
        if let Some(at) = received {
            return Ok(at);
        }
        let left = deadline
            .checked_duration_since(Instant::now())
            .with_context(|| format!("the watch did not receive change {sequence} within {TIMEOUT:?}"))?;
        watchers.receive(left, &mut |delivery| {
            if sequence_of(delivery.head) == Some(sequence) {
                received = Some(delivery.at);
            }
        })?;
    }
}
