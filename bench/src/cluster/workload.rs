//! Measures what events for many watches cost pods-api and the kubelet.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::TestNode;

use crate::load::{Target, Watchers};
use crate::measure::{Cost, Costs, Latency, Usage};
use crate::report::{PODS_API, Sample, WorkloadResult};
use crate::setup::{ExperimentSetup, STEP};

/// The most pods that are deleted at a time. The kubelet sends several events for each pod, and ends a watch for which
/// more than 100 are queued.
pub(super) const MAX_DELETIONS: usize = 20;
const SYNC_TIMEOUT: Duration = Duration::from_secs(120);
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the measurement continues after the last deletion, because the kubelet then removes the pods' directories.
const SETTLE: Duration = Duration::from_secs(3);

/// The results of [`events`].
pub(super) fn events_result() -> WorkloadResult {
    let title = "deletions of pods, sent to many watches on a Kubernetes node";
    WorkloadResult::new("events-on-node", title, "delivery", [PODS_API, "kubelet"])
}

/// The names of the workloads, to check those in the budget file.
#[cfg(test)]
pub(crate) fn workload_names() -> Vec<String> {
    vec![events_result().id]
}

/// Deletes pods while clients watch the first server, and as many again while they watch the second one.
///
/// Both servers process both deletions. What a server uses while the clients watch the other one is the cost of the
/// deletion itself. It is subtracted, so that the cost of the events remains.
pub(super) fn events(
    node: &TestNode,
    servers: &[Target; 2],
    clients: usize,
    pods: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<[Sample; 2]> {
    let mut runs = Vec::new();
    // The kubelet sends no DELETED for a rejected pod if its housekeeping runs before the pod's worker.
    for (watched, reported) in servers.iter().zip([pods, pods.min(1)]) {
        let mut watchers = Watchers::open(watched, clients, 1)?;
        watchers.sync(SYNC_TIMEOUT)?;
        let run = delete_pods(node, servers, &mut watchers, pods, reported, setup);
        runs.push(run.with_context(|| format!("watching {}", watched.socket.display()))?);
    }
    let sample = |server: usize| {
        let [watched, unwatched] = [&runs[server], &runs[1 - server]];
        let costs = Costs { server: watched.costs[server], client: watched.client };
        let mut sample = Sample::new(watched.deliveries, costs, watched.spread.summary())?;
        sample.cpu_micros -= unwatched.costs[server].micros_per(watched.deliveries);
        anyhow::Ok(sample)
    };
    Ok([sample(0)?, sample(1)?])
}

/// The cost of one deletion of pods, and its events.
struct Deletion {
    costs: [Cost; 2],
    client: Cost,
    deliveries: u64,
    /// The time between the first and the last watch that receives the same event.
    spread: Latency,
}

/// Deletes `pods` pods, and waits until each watch has the deletions of `reported` of them, and no more follow.
fn delete_pods(
    node: &TestNode,
    servers: &[Target; 2],
    watchers: &mut Watchers,
    pods: usize,
    reported: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<Deletion> {
    let names = node.kubectl(&["get", "pods", "--output=name"])?;
    let names: Vec<_> = names.lines().take(pods).collect();
    let awaited = reported * watchers.all().len();
    let usage =
        || anyhow::Ok([Usage::of(servers[0].pid)?, Usage::of(servers[1].pid)?, Usage::of_this_process()?]);
    let before = usage()?;
    node.kubectl(&[&["delete", "--wait=false"], &names[..]].concat())?;
    let start = Instant::now();
    let (mut deliveries, mut deletions, mut arrivals) = (0, 0, HashMap::new());
    let mut last_deletion = start;
    while deletions < awaited || last_deletion.elapsed() < SETTLE {
        setup.check_for_signal()?;
        ensure!(watchers.ended() == 0, "{} watches have ended", watchers.ended());
        ensure!(
            start.elapsed() < EVENT_TIMEOUT,
            "{deletions} of {awaited} deletions arrived in {EVENT_TIMEOUT:?}"
        );
        watchers.receive(STEP, &mut |delivery| {
            deliveries += 1;
            if delivery.is_deletion {
                deletions += 1;
                last_deletion = delivery.at;
            }
            // All watches receive the same changes in the same order, so a change has the same number in each.
            let (_, last) = arrivals.entry(delivery.number).or_insert((delivery.at, delivery.at));
            *last = delivery.at;
        })?;
    }
    let after = usage()?;
    let [ours, kubelet, client] = [0, 1, 2].map(|index| after[index].since(&before[index]));
    let mut spread = Latency::new();
    arrivals.values().for_each(|(first, last): &(Instant, Instant)| spread.record(*last - *first));
    Ok(Deletion { costs: [ours, kubelet], client, deliveries, spread })
}
