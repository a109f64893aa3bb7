//! The `readiness` thread: runs the probes that the store asks for, and sends it each outcome.
//!
//! [`pod::outage`](pods_api_core::pod::outage) decides what to probe, and what an outcome means. A pod is
//! untrusted: each probe is a task of its own, with limits on its time and bytes, and nothing of a response
//! is logged.
//!
//! Where the kubelet's prober has a verdict, this one has the same verdict or none. The test in `oracle`
//! checks that.
//!
//! An error that a known limit of this client can explain never counts, because even after a success it could
//! contradict the kubelet. The end of a probe decides whether it counts:
//!
//! - An answer that the kubelet accepts is a success.
//! - A refused connection, silence after an accepted one, and a bad HTTP or gRPC status are failures.
//! - A close, a reset, a TLS alert, a malformed answer, a connection that is not accepted in time, 401 and
//!   403 are failures, but only if this probe has passed for this server before. A firewall or a mesh can
//!   cause these.
//! - An HTTP body that breaks off does not count, as for the kubelet.
//! - Some ends do not count because the kubelet's probe can pass: the TLS alert `handshake_failure`, a
//!   refused HTTP/2 stream, an HTTP/2 response that breaks the protocol's rules for headers, more than 96 KiB
//!   of headers, and a gRPC message that is compressed or has 10 KiB. For example, the kubelet also has CBC
//!   ciphers.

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
use pods_api_core::pod::PodUid;
use pods_api_core::pod::outage::{OutageReport, ProbeOutcome, ProbeRun, ProbeTarget};
use pods_api_core::pod::status::ContainerProbe;
use pods_api_process::supervisor::isolated;
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

/// The most connections to one pod at a time. Its other probes wait.
const MAX_POD_CONNECTIONS: usize = 4;
/// The first runs are spread over this time, because all probes of the node begin together.
const FIRST_RUN_SPREAD: Duration = Duration::from_secs(1);
/// A timeout elapses in sleeps of this length. If the thread stalls, the pod so gets that time back.
const TIMEOUT_STEP: Duration = Duration::from_millis(100);
/// A step that takes longer shows that the thread has stalled.
const MAX_STEP: Duration = Duration::from_millis(300);

/// The tasks that repeat the probes, one for each target.
#[derive(Default)]
struct ProbeTasks {
    tasks: JoinSet<()>,
    /// The key is the memory address of the target. The task keeps its target allocated, so no other target
    /// can have that address.
    running: HashMap<usize, AbortHandle>,
    /// The limit of connections to each pod. Each task of the pod has a reference to it.
    connections: HashMap<PodUid, Arc<Semaphore>>,
}

impl ProbeTasks {
    /// Starts a task for each target that has none. Returns the tasks that belong to none of the targets.
    fn start_missing(
        &mut self,
        targets: Vec<Arc<ProbeTarget>>,
        sink: &(impl Fn(ProbeRun) + Clone + Send + 'static),
    ) -> HashMap<usize, AbortHandle> {
        let mut unwanted = std::mem::take(&mut self.running);
        for target in targets {
            let key = Arc::as_ptr(&target).addr();
            let task = match unwanted.remove(&key) {
                Some(task) => task,
                None => self.spawn(target, sink.clone()),
            };
            self.running.insert(key, task);
        }
        unwanted
    }

    fn spawn(&mut self, target: Arc<ProbeTarget>, sink: impl Fn(ProbeRun) + Send + 'static) -> AbortHandle {
        let new_limit = || Arc::new(Semaphore::new(MAX_POD_CONNECTIONS));
        let limit = self.connections.entry(target.pod.clone()).or_insert_with(new_limit).clone();
        self.tasks.spawn(isolated(repeat(target, limit, sink)))
    }

    /// Aborts these tasks and waits for their end. Then forgets the limits of pods that have no task.
    async fn stop(&mut self, unwanted: HashMap<usize, AbortHandle>) {
        for task in unwanted.values() {
            task.abort();
        }
        for _ in unwanted {
            self.tasks.join_next().await;
        }
        self.connections.retain(|_, limit| Arc::strong_count(limit) > 1);
    }
}

/// Runs the probes of the newest report, until the store stops.
pub async fn run(
    mut reports: watch::Receiver<OutageReport>,
    sink: impl Fn(ProbeRun) + Clone + Send + 'static,
) {
    let mut probes = ProbeTasks::default();
    loop {
        let targets = reports.borrow_and_update().targets.clone();
        let containers = targets.len();
        let was_probing = !probes.running.is_empty();
        if !was_probing && containers > 0 {
            tracing::info!(containers, "probing pods whose reports of the kubelet do not arrive");
        } else if was_probing && containers == 0 {
            tracing::info!("stopped probing pods");
        }

        let unwanted = probes.start_missing(targets, &sink);
        probes.stop(unwanted).await;

        if reports.changed().await.is_err() {
            return;
        }
    }
}

/// Runs one probe with the timing of its spec, until the task is aborted.
async fn repeat(target: Arc<ProbeTarget>, connections: Arc<Semaphore>, sink: impl Fn(ProbeRun)) {
    let probe = &target.probe;
    let container_age = probe.started_at.elapsed().unwrap_or_default();
    let delay = probe.initial_delay.saturating_sub(container_age);
    let first_run = Instant::now() + delay + FIRST_RUN_SPREAD.mul_f32(fastrand::f32());
    let mut runs = interval_at(first_run, probe.period);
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

/// Runs a probe once, within its timeout.
///
/// Discards a failure if this server has not run for a while, because the pod may have given up on it.
async fn run_once(probe: &ContainerProbe) -> ProbeOutcome {
    let mut last_step = Instant::now();
    let mut had_long_step = false;
    // The timeout elapses in short steps, so that a step that takes too long shows a stall.
    let timeout = async {
        let steps = probe.timeout.as_millis().div_ceil(TIMEOUT_STEP.as_millis());
        for _ in 0..steps {
            sleep(TIMEOUT_STEP).await;
            let now = Instant::now();
            if now.duration_since(last_step) > MAX_STEP {
                had_long_step = true;
            }
            last_step = now;
        }
    };
    let outcome = protocols::send(probe, timeout).await;

    // The outcome can also have arrived during a long step.
    let has_stalled = had_long_step || last_step.elapsed() > MAX_STEP;
    if has_stalled && outcome != ProbeOutcome::Success {
        return ProbeOutcome::Discarded;
    }
    outcome
}
