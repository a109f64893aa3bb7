//! The store's thread, which owns the [`StoreWriter`], and the handle with which other threads read the pods.
//!
//! Sources send [`Update`]s through a bounded channel. If it is full, the source waits, so no update is lost.
//! Updates that arrive during a publication are published together afterwards, so a burst of updates causes
//! few publications.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use crossbeam::channel::{self, Receiver, Sender};
use pods_api_process::supervisor::spawn_thread;
use tokio::sync::watch;

use super::activity::ApiServerActivity;
use super::arc_cell::{ArcCell, ArcCellGuard};
use super::byte_meter::ByteMeter;
use super::id::Revision;
use super::outage::{NodeReadiness, OutageReport, ProbeRun};
use super::pool::PodPool;
use super::readiness::Readiness;
use super::snapshot::Snapshot;
use super::stats::StoreStats;
use super::update::{SourceId, Update};
use super::writer::{EventSink, Now, StoreWriter};

/// The maximum number of updates in a publication, so that the first one does not wait long.
const MAX_BATCH: usize = 64;

/// The configuration of the store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// The sources that the server has to read before it is ready.
    pub required: Vec<SourceId>,
    /// How long Lookup finds a pod that has left.
    pub tombstones_kept_for: Duration,
    /// How long Lookup finds a pod by an address that it has released.
    pub released_for: Duration,
    /// How long a new manifest without a UID waits until another source has the kubelet's UID. Zero without
    /// such a source.
    pub static_uid_wait: Duration,
    /// How many updates can be queued before the sources wait.
    pub queue: usize,
    /// The revision before the first change. Greater than all that earlier processes used.
    pub first_revision: Revision,
    /// Whether a thread runs the probes in an outage.
    pub has_prober: bool,
    /// Whether the kubelet may not read the manifests that this server reads. Each manifest then needs proof
    /// that the kubelet has its pod.
    pub is_manifest_path_guessed: bool,
    /// The pool that the sources use.
    pub pool: Arc<PodPool>,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            required: vec![SourceId::Manifest],
            tombstones_kept_for: Duration::from_secs(60),
            released_for: Duration::from_secs(60),
            static_uid_wait: Duration::ZERO,
            queue: 256,
            first_revision: Revision::default(),
            has_prober: false,
            is_manifest_path_guessed: false,
            pool: Arc::default(),
        }
    }
}

/// The handle of the store. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PodStore {
    snapshot: Arc<ArcCell<Snapshot>>,
    readiness: Arc<Readiness>,
    stats: Arc<StoreStats>,
    pub api_server_activity: Arc<ApiServerActivity>,
    updates: Sender<Update>,
    /// The `readiness` thread runs the probes in `outage`, and sends each run to `probe_runs`. It waits if
    /// that is full.
    outage: watch::Receiver<OutageReport>,
    pub probe_runs: Sender<ProbeRun>,
    /// The `apiserver` thread sends each reading of the Node's condition. It waits if this is full.
    pub node_readings: Sender<NodeReadiness>,
    released_for: Duration,
}

/// What the store's thread receives. In one queue, the outcome of a probe would wait behind a burst of pods.
pub struct StoreQueues {
    updates: Receiver<Update>,
    probe_runs: Receiver<ProbeRun>,
    node_readings: Receiver<NodeReadiness>,
}

impl PodStore {
    /// Starts the store's thread. It publishes to `snapshot`, counts bytes with `meter`, and sends changes to
    /// `sink`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn spawn(
        config: &StoreConfig,
        snapshot: Arc<ArcCell<Snapshot>>,
        meter: ByteMeter,
        sink: impl EventSink,
    ) -> io::Result<(Self, StoreThread)> {
        let (store, writer, queue) = Self::without_thread(config, snapshot, meter, sink);

        // Nothing is sent on this channel. The thread ends when `stop` is dropped.
        let (stop, stopped) = channel::bounded(0);
        let thread = spawn_thread("store", move || run(writer, &queue, &stopped))?;
        Ok((store, StoreThread { stop, thread }))
    }

    /// Creates the store's handle, its writer, and the receiving ends of its queues, but starts no thread.
    /// The caller runs the writer: [`PodStore::spawn`] does so on a new thread, and tests call it
    /// directly.
    pub fn without_thread<S: EventSink>(
        config: &StoreConfig,
        snapshot: Arc<ArcCell<Snapshot>>,
        meter: ByteMeter,
        sink: S,
    ) -> (Self, StoreWriter<S>, StoreQueues) {
        let (updates, update_queue) = channel::bounded(config.queue);
        let (probe_runs, probe_queue) = channel::bounded(config.queue);
        let (node_readings, node_queue) = channel::bounded(config.queue);
        let queues =
            StoreQueues { updates: update_queue, probe_runs: probe_queue, node_readings: node_queue };

        let writer = StoreWriter::new(snapshot.clone(), meter, config, sink);
        let store = Self {
            snapshot,
            readiness: writer.readiness.clone(),
            stats: writer.stats.clone(),
            api_server_activity: writer.api_server_activity.clone(),
            updates,
            outage: writer.outage_reports(),
            probe_runs,
            node_readings,
            released_for: config.released_for,
        };
        (store, writer, queues)
    }

    /// Borrows the newest snapshot, for one request.
    pub fn load(&self) -> ArcCellGuard<Snapshot> {
        self.snapshot.load()
    }

    /// Returns the newest snapshot.
    pub fn load_full(&self) -> Arc<Snapshot> {
        self.snapshot.load_full()
    }

    /// Where the store publishes its snapshots.
    pub fn snapshots(&self) -> Arc<ArcCell<Snapshot>> {
        self.snapshot.clone()
    }

    /// Whether the server is ready, and which sources it waits for.
    pub fn readiness(&self) -> &Arc<Readiness> {
        &self.readiness
    }

    /// How long Lookup finds a pod by an address that it has released.
    pub fn released_for(&self) -> Duration {
        self.released_for
    }

    /// The store's counters.
    pub fn stats(&self) -> &StoreStats {
        &self.stats
    }

    /// The queue to which sources send their updates. Sending blocks while it is full.
    pub fn updates(&self) -> Sender<Update> {
        self.updates.clone()
    }

    /// The probes to run, and what they achieve.
    pub fn outage(&self) -> &watch::Receiver<OutageReport> {
        &self.outage
    }

    /// The number of queued updates.
    pub fn queued(&self) -> usize {
        self.updates.len()
    }
}

/// The store's thread. Dropping this stops it without waiting for its end.
#[derive(Debug)]
pub struct StoreThread {
    stop: Sender<()>,
    thread: thread::JoinHandle<()>,
}

impl StoreThread {
    /// Whether the thread runs. It does until it is stopped, unless it panics.
    pub fn is_running(&self) -> bool {
        !self.thread.is_finished()
    }

    /// Stops the thread and waits for its end. Drops the updates in the queue. Sending fails from then on.
    ///
    /// # Errors
    /// The thread panicked.
    pub fn stop(self) -> thread::Result<()> {
        drop(self.stop);
        self.thread.join()
    }
}

/// The store's thread. Applies what the queues bring and what is due, until it is stopped or the queue of
/// updates has no sender.
fn run<S: EventSink>(mut writer: StoreWriter<S>, queues: &StoreQueues, stopped: &Receiver<()>) {
    pods_api_process::scheduling::ask_for_short_slice();
    let updates = &queues.updates;
    let mut probe_runs = queues.probe_runs.clone();
    let mut node_readings = queues.node_readings.clone();
    loop {
        // This channel fires when the writer's next timer is due.
        let due = writer.next_due().map_or_else(channel::never, channel::at);
        channel::select! {
            recv(stopped) -> _ => return,
            recv(updates) -> update => match update {
                Ok(first) => {
                    let batch = std::iter::once(first).chain(updates.try_iter().take(MAX_BATCH - 1));
                    writer.apply(batch, Now::read());
                }
                Err(channel::RecvError) => return,
            },
            recv(probe_runs) -> run => match run {
                Ok(first) => {
                    let batch = std::iter::once(first).chain(probe_runs.try_iter().take(MAX_BATCH - 1));
                    writer.apply_probes(batch, Now::read());
                }
                // All handles of the store were dropped, but a sender of updates can outlive them. So keep
                // running, and only stop selecting this closed queue. The same holds for the next queue.
                Err(channel::RecvError) => probe_runs = channel::never(),
            },
            recv(node_readings) -> reading => match reading {
                Ok(readiness) => writer.apply_node_readiness(readiness, Now::read()),
                Err(channel::RecvError) => node_readings = channel::never(),
            },
            recv(due) -> _ => writer.apply([], Now::read()),
        }
    }
}

#[cfg(test)]
mod tests {
    use pods_api_process::testing::eventually;

    use super::*;
    use crate::pod::testing::PodSketch;

    #[test]
    fn updates_are_published_and_tombstones_expire_without_further_updates() {
        let config = StoreConfig { tombstones_kept_for: Duration::from_millis(200), ..Default::default() };
        let published = Arc::new(ArcCell::default());
        let (store, thread) = PodStore::spawn(&config, published, ByteMeter::default(), ()).unwrap();
        let set = |pods: &[&str]| Update::Set {
            source: SourceId::Manifest,
            pods: pods.iter().map(|uid| PodSketch::new(uid).source_pod()).collect(),
        };
        assert!(!store.readiness().is_ready());
        store.updates().send(set(&["a", "b"])).unwrap();
        eventually("the server becomes ready", || store.readiness().is_ready());
        assert_eq!(store.load().len(), 2);
        store.updates().send(set(&["b"])).unwrap();
        eventually("the pod has a tombstone", || store.load().tombstones().get("a").is_some());
        eventually("the tombstone expires", || store.load().tombstones().get("a").is_none());
        assert_eq!(store.load().revision(), Revision(3), "two additions and a deletion");
        thread.stop().unwrap();
        assert!(store.updates().send(set(&[])).is_err());
    }
}
