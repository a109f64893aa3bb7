//! The initial sync of many watches at once, as after a restart of all agents on a node.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::outcome::{LoadOutcome, Observer};
use super::target::Target;
use super::watchers::Watchers;
use crate::client::EncodedCall;
use crate::measure::Sample;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Opens watches at once, each on its own connection, and receives until each has all pods or has ended. The
/// latency is that from the first connection to each INITIAL_SYNC_COMPLETE. Returns the number of pods in all
/// watches.
pub fn initial_sync(
    target: &Target,
    call: &EncodedCall,
    watches: usize,
    outcome: &mut LoadOutcome,
    observer: Observer<'_>,
) -> anyhow::Result<u64> {
    let mut watchers = Watchers::open_with(target, watches, 1, call)?;
    let start = Instant::now();
    while watchers.all().iter().any(|watch| watch.synced_after.is_none() && watch.ended.is_none())
        && observer(outcome)
    {
        ensure!(start.elapsed() < TIMEOUT, "the initial sync takes more than {TIMEOUT:?}");
        watchers.receive(super::STEP, &mut |_| {})?;
    }
    for watch in watchers.all() {
        match (watch.synced_after, &watch.ended) {
            (Some(latency), _) => outcome.record(tonic::Code::Ok, "", latency),
            (None, Some((code, message))) => outcome.record(*code, message, Duration::ZERO),
            (None, None) => {}
        }
    }
    Ok(watchers.all().iter().map(|watch| watch.added).sum())
}

/// Measures an initial sync in which no watch may fail. The operations are the pods.
pub fn sync_sample(target: &Target, watches: usize) -> anyhow::Result<Sample> {
    let mut outcome = LoadOutcome::start(target)?;
    let pods = initial_sync(target, &EncodedCall::watch(), watches, &mut outcome, &mut |_| true)?;
    let outcome = outcome.finish()?;
    Sample::new(pods, outcome.costs, outcome.sample()?.latency)
}
