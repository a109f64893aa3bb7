//! Resumes many watches after their connections were lost.

use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::pod_changer::PodChanger;
use super::target::Target;
use super::watchers::Watchers;
use crate::client::EncodedCall;

const TIMEOUT: Duration = Duration::from_secs(120);

/// What it cost to open many watches and to receive the messages that they start with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchStartCost {
    pub(crate) time: Duration,
    pub(crate) server_cpu: Duration,
    /// The messages of all watches.
    pub(crate) message_bytes: u64,
}

/// Opens `streams` watches on each of `connections` connections and closes the connections. Then changes
/// pods, and resumes the watches. Returns the cost of the first sync, in which each watch receives all pods,
/// and that of the resumption, in which it receives only the changes.
pub(crate) fn resume(
    target: &Target,
    changer: &mut PodChanger,
    connections: usize,
    streams: usize,
    changes: u64,
) -> anyhow::Result<[WatchStartCost; 2]> {
    let start = |revision: u64, receive: &dyn Fn(&mut Watchers) -> anyhow::Result<()>| {
        let meter = target.meter()?;
        let started = Instant::now();
        let call = EncodedCall::resumed_watch(revision);
        let mut watchers = Watchers::open_with(target, connections, streams, &call)?;
        receive(&mut watchers)?;
        let time = started.elapsed();
        let cost = WatchStartCost {
            time,
            server_cpu: Duration::from_nanos(meter.finish()?.server.cpu_nanos),
            message_bytes: watchers.all().iter().map(|watch| watch.message_bytes).sum(),
        };
        anyhow::Ok((watchers, cost))
    };
    // A watch from revision 0 begins with all pods.
    let (watchers, initial_sync) = start(0, &|watchers| watchers.sync(TIMEOUT))?;
    // From the earliest revision, no watch misses a change.
    let revision = watchers.all().iter().map(|watch| watch.revision).min().context("no watch was opened")?;
    drop(watchers);

    // Wait until the server has read the changes, so that the resumed watches receive them at once.
    let mut observer = Watchers::open(target, 1, 1)?;
    observer.sync(TIMEOUT)?;
    for _ in 0..changes {
        changer.stage()?.publish()?;
    }
    observer.receive_changes(changes, TIMEOUT)?;
    drop(observer);

    let (_, resumption) = start(revision, &|watchers| watchers.receive_changes(changes, TIMEOUT))?;
    Ok([initial_sync, resumption])
}
