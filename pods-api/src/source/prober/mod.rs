//! The `readiness` thread: runs the probes that the store asks for, and sends it each outcome.
//!
//! [`pod::outage`](crate::pod::outage) decides what to probe, and what an outcome means. A pod is untrusted: each probe
//! is a task of its own, with limits on its time and bytes, and nothing of a response is logged.
//!
//! Where the kubelet's prober has a verdict, this one has the same verdict or none. The test in `oracle` checks that.

mod connection;
mod http1;
mod http2;
#[cfg(test)]
mod oracle;
mod protocols;
#[cfg(test)]
mod tests;
mod url;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use crate::pod::PodUid;
use crate::pod::outage::{OutageReport, ProbeOutcome, ProbeRun, ProbeTarget};
use crate::pod::status::ContainerProbe;
use crate::util::supervisor::isolated;

/// The most connections to one pod at a time. Its other probes wait.
const MAX_POD_CONNECTIONS: usize = 4;
/// The first runs are spread over this time, because all probes of the node begin together.
const FIRST_RUN_SPREAD: Duration = Duration::from_secs(1);
/// A timeout elapses in sleeps of this length. If the thread stalls, the pod so gets that time back.
const TIMEOUT_STEP: Duration = Duration::from_millis(100);
/// A step that takes longer shows that the thread has stalled.
const MAX_STEP: Duration = Duration::from_millis(300);

/// Runs the probes of the newest report, until the store stops.
pub(crate) async fn run(
    mut reports: watch::Receiver<OutageReport>,
    sink: impl Fn(ProbeRun) + Clone + Send + 'static,
) {
    let mut tasks = JoinSet::new();
    // By the address of the target. The task keeps its target allocated, so no other one can have that address.
    let mut running = HashMap::<usize, AbortHandle>::new();
    let mut connections = HashMap::<PodUid, Arc<Semaphore>>::new();
    loop {
        let targets = reports.borrow_and_update().targets.clone();
        match (running.len(), targets.len()) {
            (0, containers @ 1..) => {
                tracing::info!(containers, "probing pods whose reports of the kubelet do not arrive");
            }
            (1.., 0) => tracing::info!("stopped probing pods"),
            _ => {}
        }
        let mut unwanted = std::mem::take(&mut running);
        for target in targets {
            let key = Arc::as_ptr(&target).addr();
            let task = unwanted.remove(&key).unwrap_or_else(|| {
                let of_pod = connections.entry(target.pod.clone());
                let of_pod = of_pod.or_insert_with(|| Semaphore::new(MAX_POD_CONNECTIONS).into()).clone();
                tasks.spawn(isolated(repeat(target, of_pod, sink.clone())))
            });
            running.insert(key, task);
        }
        unwanted.values().for_each(AbortHandle::abort);
        for _ in unwanted {
            tasks.join_next().await;
        }
        connections.retain(|_, of_pod| Arc::strong_count(of_pod) > 1);
        if reports.changed().await.is_err() {
            return;
        }
    }
}

/// Runs one probe with the timing of its spec, until the task is aborted.
async fn repeat(target: Arc<ProbeTarget>, connections: Arc<Semaphore>, sink: impl Fn(ProbeRun)) {
    let probe = &target.probe;
    let delay = probe.initial_delay.saturating_sub(probe.started_at.elapsed().unwrap_or_default());
    let mut runs =
        interval_at(Instant::now() + delay + FIRST_RUN_SPREAD.mul_f32(fastrand::f32()), probe.period);
    runs.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        runs.tick().await;
        let _permit = connections.acquire().await;
        // Boxed, so that a task has the state of TLS and HTTP only while it runs.
        let outcome = discard_on_panic(Box::pin(run_once(probe))).await;
        tracing::debug!(pod = %target.pod, container = %probe.container, ?outcome, "probed");
        sink((target.clone(), outcome));
    }
}

/// A pod chooses what the parsers of TLS and HTTP get. If one of them panics, only that run is lost.
async fn discard_on_panic(run: impl Future<Output = ProbeOutcome>) -> ProbeOutcome {
    AssertUnwindSafe(run).catch_unwind().await.unwrap_or(ProbeOutcome::Discarded)
}

/// Discards a failure if this server has not run for a while, because the pod may have given up on it.
async fn run_once(probe: &ContainerProbe) -> ProbeOutcome {
    let (mut last_step, mut has_stalled) = (Instant::now(), false);
    let timeout = async {
        for _ in 0..probe.timeout.as_millis().div_ceil(TIMEOUT_STEP.as_millis()) {
            sleep(TIMEOUT_STEP).await;
            has_stalled |= std::mem::replace(&mut last_step, Instant::now()).elapsed() > MAX_STEP;
        }
    };
    let outcome = protocols::send(probe, timeout).await;
    has_stalled |= last_step.elapsed() > MAX_STEP;
    if outcome != ProbeOutcome::Success && has_stalled { ProbeOutcome::Discarded } else { outcome }
}
