//! Applies updates, and publishes the result: a new snapshot, and a change for each pod that is different.
//!
//! The store's thread owns the writer, and no other code changes the served pods. A publication can have many
//! changes. Each has its own revision.

mod apply_update;
mod earlier_pods;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use jiff::Timestamp;
use pods_api_wire::PodView;
use tokio::sync::watch;

use super::activity::ApiServerActivity;
use super::arc_cell::ArcCell;
use super::byte_meter::ByteMeter;
use super::change::PodChange;
use super::container::ContainerRef;
use super::exit_delay::NewExits;
use super::id::{PodUid, Revision};
use super::live::LivePods;
use super::merge::{AffectedPods, SourcePods};
use super::origins::PodOrigins;
use super::outage::{NodeReadiness, OutageReport, ProbeRun};
use super::pool::PodPool;
use super::readiness::Readiness;
use super::record::Record;
use super::snapshot::Snapshot;
use super::static_pods::{StaticChanges, StaticPods};
use super::stats::StoreStats;
use super::store::StoreConfig;
use super::table::PodTable;
use super::tombstone::{Tombstone, Tombstones};
use super::update::{SourceId, SourcePod, Update};

/// Receives all changes, on the store's thread. Must not block.
pub trait EventSink: Send + 'static {
    /// Receives the changes since the previous snapshot, in order. `snapshot` is already published, so a
    /// watch that opens during this call begins with a snapshot that has all of them.
    fn publish(&mut self, snapshot: &Snapshot, changes: &[Arc<PodChange>]);
}

/// Passes all changes to both, in this order.
impl<A: EventSink, B: EventSink> EventSink for (A, B) {
    fn publish(&mut self, snapshot: &Snapshot, changes: &[Arc<PodChange>]) {
        self.0.publish(snapshot, changes);
        self.1.publish(snapshot, changes);
    }
}

/// Passes on all changes, if there is a sink.
impl<S: EventSink> EventSink for Option<S> {
    fn publish(&mut self, snapshot: &Snapshot, changes: &[Arc<PodChange>]) {
        if let Some(sink) = self {
            sink.publish(snapshot, changes);
        }
    }
}

/// Drops all changes, for servers without watches and for tests.
impl EventSink for () {
    fn publish(&mut self, _: &Snapshot, _: &[Arc<PodChange>]) {}
}

/// The current time.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// On the monotonic clock, for durations.
    pub instant: Instant,
    /// In seconds since 1970, for the pods' fields.
    pub unix_seconds: i64,
}

impl Now {
    /// Reads both clocks.
    pub fn read() -> Self {
        Self { instant: Instant::now(), unix_seconds: Timestamp::now().as_second() }
    }
}

/// Applies updates and publishes the result.
#[derive(Debug)]
pub struct StoreWriter<S> {
    /// Before any source was read.
    started: Instant,
    sources: SourcePods,
    static_pods: StaticPods,
    live: LivePods,
    table: PodTable,
    /// How many more pods than names the table has. Usually none, and then a change needs no search by name.
    namesakes: usize,
    tombstones: Tombstones,
    tombstones_kept_for: Duration,
    revision: Revision,
    changes: Vec<Arc<PodChange>>,
    exits: NewExits,
    /// See [`Snapshot::reindexed`]. These have to be published although no pod has changed.
    reindexed: Vec<PodUid>,
    /// See [`Snapshot::forgotten`]. These have to be published, too.
    forgotten: Vec<PodUid>,
    origins: Arc<PodOrigins>,
    /// Whether `origins` have changed since the last publication.
    has_new_origins: bool,
    /// See [`Snapshot::newly_listed`].
    newly_listed: Vec<PodUid>,
    /// The pods that an earlier process has saved, until the sources have shown which of them have gone.
    saved: BTreeMap<PodUid, SourcePod>,
    /// Whether the pods of the API server have come, or those that stand in for them.
    has_api_pods: bool,
    /// The sources whose complete set of pods is in the next publication. Readiness needs the first one of
    /// each.
    delivered: Vec<SourceId>,
    published: Arc<ArcCell<Snapshot>>,
    /// Whether the required sources have been published.
    pub readiness: Arc<Readiness>,
    /// The store's counters.
    pub stats: Arc<StoreStats>,
    pub(super) api_server_activity: Arc<ApiServerActivity>,
    /// Has the buffers of listed pods, which their records use instead of a copy.
    pub(super) pool: Arc<PodPool>,
    meter: ByteMeter,
    sink: S,
}

impl<S: EventSink> StoreWriter<S> {
    /// Publishes a snapshot without pods at the first revision. `meter` counts the bytes of records.
    pub fn new(published: Arc<ArcCell<Snapshot>>, meter: ByteMeter, config: &StoreConfig, sink: S) -> Self {
        let revision = config.first_revision;
        published.store(Arc::new(Snapshot::new(revision, PodTable::default(), Tombstones::default())));
        let mut sources = SourcePods::default();
        sources.has_cluster = config.required.contains(&SourceId::ApiServer);
        let mut static_pods = StaticPods::new(config.static_uid_wait);
        static_pods.is_path_guessed = config.is_manifest_path_guessed;
        let mut live = LivePods::new(config.required.contains(&SourceId::Cri));
        live.outage.has_prober = config.has_prober;
        Self {
            started: Instant::now(),
            api_server_activity: sources.api_server_activity.clone(),
            sources,
            static_pods,
            live,
            table: PodTable::default(),
            namesakes: 0,
            tombstones: Tombstones::default(),
            tombstones_kept_for: config.tombstones_kept_for,
            revision,
            changes: Vec::new(),
            exits: NewExits::default(),
            reindexed: Vec::new(),
            forgotten: Vec::new(),
            origins: Arc::default(),
            has_new_origins: false,
            newly_listed: Vec::new(),
            saved: BTreeMap::new(),
            has_api_pods: false,
            delivered: Vec::new(),
            published,
            readiness: Arc::new(Readiness::new(&config.required)),
            stats: Arc::default(),
            pool: config.pool.clone(),
            meter,
            sink,
        }
    }

    /// Applies updates in order, and publishes the result once. Also handles all timers that are due, so it
    /// is called without updates, too.
    pub fn apply(&mut self, updates: impl IntoIterator<Item = Update>, now: Now) {
        let start = Instant::now();
        // Exits from before the server is ready do not count for the metric of how late exits are published.
        if !self.readiness.is_ready() {
            self.exits.ignore_until(SystemTime::now());
        }

        for update in updates {
            let affected = self.apply_update(update, now);
            self.update_table(affected, now);
            self.apply_static_pods(now);
            self.advance_outage(now);
        }

        // Handle the timers: the stages of an outage, the time that the API server gets to catch up, the
        // waits for a newer report and for the UID of a static pod, and the expiry of deleted pods.
        self.advance_outage(now);
        let settled = self.sources.settle(now.instant);
        self.update_table(settled, now);
        self.end_disputes(now);
        self.apply_static_pods(now);
        if !self.saved.is_empty() {
            self.delete_missing_saved_pods(now);
        }
        self.forgotten.extend(self.tombstones.expire(now.instant, self.tombstones_kept_for));

        // Publish only if the snapshot differs. `reindexed` has the pods that got a new container or sandbox
        // without a change of their status.
        let has_news = !self.forgotten.is_empty() || !self.reindexed.is_empty() || !self.changes.is_empty();
        if has_news || self.has_new_origins || self.revision != self.published.load().revision() {
            self.publish(start);
        }
        self.live.outage.publish();

        // Record which sources have sent their complete list. Do this after publishing, so that a client
        // finds all pods as soon as the server is ready.
        for source in self.delivered.drain(..) {
            self.readiness.record_delivery(source);
        }
        if self.readiness.is_ready() {
            // From now on, clients get the pods of this process, so those that they got before the restart
            // are no longer needed.
            self.live.saved = None;
        }
    }

    /// Counts runs of this server's own probes, and publishes the result once.
    pub fn apply_probes(&mut self, runs: impl IntoIterator<Item = ProbeRun>, now: Now) {
        for run in runs {
            let (target, outcome) = &run;
            self.stats.count_probe(*outcome);
            let has_new_result = self.live.outage.record(&run);
            if has_new_result {
                self.update_table(self.sources.affected([target.pod.clone()]), now);
            }
        }
        self.apply([], now);
    }

    /// Applies a reading of the Node's condition `Ready`, and publishes the result.
    pub fn apply_node_readiness(&mut self, readiness: NodeReadiness, now: Now) {
        if self.live.outage.set_node_readiness(readiness) {
            self.advance_outage(now);
            self.update_table(self.all_pods(), now);
        }
        self.apply([], now);
    }

    /// The probes to run, and what they achieve.
    pub fn outage_reports(&self) -> watch::Receiver<OutageReport> {
        self.live.outage.report.subscribe()
    }

    /// Lets the outage follow the sources and the time, and decides all pods again if that affects them.
    fn advance_outage(&mut self, now: Now) {
        let has_reports = !self.sources.lacks_reports();
        let relies_on_api_server = self.sources.relies_on_api_server();
        let affects_pods = self.live.outage.advance(has_reports, relies_on_api_server, now.instant);
        if affects_pods {
            self.update_table(self.all_pods(), now);
        }
    }

    /// Decides those pods again that have waited long enough for a newer report of the kubelet.
    fn end_disputes(&mut self, now: Now) {
        if self.next_dispute_end().is_some_and(|end| end <= now.instant) {
            self.update_table(self.sources.affected(self.live.overdue(now.instant)), now);
            self.live.end_disputes(now.instant);
        }
    }

    /// The pods of all sources and of the runtime.
    fn all_pods(&self) -> AffectedPods {
        let mut uids = self.sources.uids();
        uids.extend(self.live.uids().cloned());
        self.sources.affected(uids)
    }

    /// Applies the changes of static pods.
    fn apply_static_pods(&mut self, now: Now) {
        let StaticChanges { pods, gone, completes_first_set } = self.static_pods.take_changes(now.instant);
        self.stats.set_manifest_path_unused(self.static_pods.is_path_unused());
        if completes_first_set {
            self.delivered.push(SourceId::Manifest);
        }
        if !pods.is_empty() || !gone.is_empty() {
            let affected = self.sources.change(SourceId::Manifest, pods, gone, now.instant);
            self.update_table(affected, now);
        }
        // These pods may have confirmed the runtime, which affects other static pods.
        if self.static_pods.has_changes() {
            self.apply_static_pods(now);
        }
    }

    /// When to call [`StoreWriter::apply`] without an update: a tombstone expires, a static pod no longer
    /// waits for its UID, the API server has had time to confirm what the kubelet reported, a wait for a
    /// newer report of the kubelet ends, or an outage reaches its next stage.
    pub fn next_due(&self) -> Option<Instant> {
        let expiry = self.tombstones.oldest().map(|left| left + self.tombstones_kept_for);
        [
            expiry,
            self.static_pods.next_due(),
            self.sources.next_due(),
            self.next_dispute_end(),
            self.live.outage.next_due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// When the next wait for a newer report of the kubelet ends.
    pub fn next_dispute_end(&self) -> Option<Instant> {
        self.live.next_due()
    }

    /// Brings the table of served pods up to date for the `affected` pods, each of which comes with its state
    /// in the sources.
    ///
    /// Deletes, adds and modifies pods, in this order. So if a new pod has the name of an old one, DELETED
    /// comes before ADDED.
    fn update_table(&mut self, affected: AffectedPods, now: Now) {
        if affected.is_empty() {
            return;
        }

        let mut added = Vec::new();
        let mut modified = Vec::new();
        // `confirm_runtime` returns `affected`, except once: when the runtime first proves to be the
        // kubelet's, all pods must be decided again.
        for (uid, source_pod) in self.confirm_runtime(affected) {
            // Forget an earlier rejection of the pod. It is recorded again if the pod still does not decode.
            self.stats.rejected.resolve(uid.as_str());

            // A pod that the sources no longer have is served from its last record while its containers run.
            // That can be the record of a deleted pod, whose containers have started only afterwards.
            let served = self.table.get(uid.as_str()).cloned();
            let last_record = served.clone().or_else(|| self.deleted_while_starting(&uid));
            let to_serve = self.live.keep_while_running(&uid, source_pod, last_record.as_deref(), now);
            match (served, to_serve) {
                (Some(_), None) => self.delete(&uid, now),
                (Some(old), Some(pod)) if has_same_name(&old, &pod) => modified.push((pod, old)),
                (Some(_), Some(pod)) => {
                    // The UID has another name now, so clients see it as another pod.
                    self.delete(&uid, now);
                    added.push(pod);
                }
                (None, Some(pod)) => added.push(pod),
                (None, None) => {}
            }
        }

        for pod in added {
            self.serve(pod, None, now);
        }
        for (pod, old) in modified {
            self.serve(pod, Some(&old), now);
        }
    }

    /// Decides the status of a pod, and puts it into the table. `served` is its current record.
    fn serve(&mut self, pod: SourcePod, served: Option<&Arc<Record>>, now: Now) {
        let base = self.sources.base(&pod, self.live.base(&pod.uid));
        let expects_report = self.sources.has_cluster;
        let pod = self.live.with_live_status(pod, base, expects_report, served.map(Arc::as_ref), now);
        self.upsert(&pod, served, now);
    }

    /// Notices when the runtime has one of the sources' pods for the first time. From then on, it also counts
    /// where it lacks a pod, so this returns all pods in place of the affected ones.
    fn confirm_runtime(&mut self, affected: AffectedPods) -> AffectedPods {
        if !self.live.confirm(affected.iter().filter_map(|(_, pod)| pod.as_ref())) {
            return affected;
        }
        self.stats.confirm_runtime();
        self.static_pods.confirm_runtime();
        let mut uids = self.sources.uids();
        uids.extend(affected.into_iter().map(|(uid, _)| uid));
        self.sources.affected(uids)
    }

    /// The last state of a pod that has left before it had a container. If someone deletes a pod by force
    /// while the kubelet creates its containers, they run nevertheless, and the pod returns until they have
    /// ended.
    fn deleted_while_starting(&self, uid: &PodUid) -> Option<Arc<Record>> {
        let left = &self.tombstones.get(uid.as_str())?.record;
        // A static pod returns only with its manifest.
        let is_static = || PodView::parse(left.pod_bytes()).is_ok_and(|pod| pod.is_static());
        (left.containers().is_empty() && !is_static()).then(|| left.clone())
    }

    /// Puts a new or changed pod into the table, and records its event. `served` is its current record, if it
    /// has one. An unchanged pod gets no event, and a pod that does not decode is rejected.
    fn upsert(&mut self, pod: &SourcePod, served: Option<&Arc<Record>>, now: Now) {
        let containers = self.live.containers(&pod.uid);
        if let Some(served) = served
            && served.pod_bytes() == pod.pod
        {
            // The pod is unchanged. Free the copies of its bytes, and keep the index of containers current.
            self.share(served);
            self.index_new_containers(served, &containers);
            return;
        }

        // Find out whether another pod has the same name, because the change then takes two revisions.
        // `namesakes` counts such pods in the table. While it is 0, only a new pod needs the search.
        let may_share_name = served.is_none() || self.namesakes > 0;
        let shares_name = may_share_name
            && self.table.by_name(&pod.namespace, &pod.name).any(|other| *other.uid() != pod.uid);
        let revision = self.next_revision(shares_name);

        // Create the record. It takes over the IDs of earlier containers from the old one, also from that of
        // a deleted pod that returns.
        let old = served.or_else(|| self.deleted_record(pod)).map(Arc::as_ref);
        let buffer = self.pool.record_buffer(&pod.uid, &pod.pod);
        let record = match Record::with_buffer(buffer, pod, &containers, old, revision, &self.meter) {
            Ok(record) => Arc::new(record),
            Err(error) => {
                self.stats.rejected.record(pod.uid.as_str(), &error);
                tracing::warn!(uid = %pod.uid, namespace = %pod.namespace, name = %pod.name, %error, "rejected a pod that does not decode");
                return;
            }
        };

        if let Some(served) = served {
            // Note the exits that this change shows for the first time, to measure their delay.
            self.exits.add(&self.live.last_exits(&pod.uid), served.pod_bytes(), &pod.pod);
        } else if shares_name {
            self.namesakes += 1;
        }

        // Store the record, and queue its event.
        self.revision = revision;
        self.share(&record);
        self.tombstones.remove(record.uid());
        let change = match self.table.insert(&record) {
            Some(old) => PodChange::modified(old, record, now.unix_seconds),
            None => PodChange::added(record, now.unix_seconds),
        };
        self.record_change(change);
    }

    /// Adds the containers that the record of an unchanged pod lacks. The status does not show these, such as
    /// a new sandbox. So only the index changes, without an event.
    fn index_new_containers(&mut self, served: &Arc<Record>, containers: &[ContainerRef]) {
        if containers.iter().any(|container| !served.containers().contains(container)) {
            self.table.insert(&Arc::new(served.with_containers(containers)));
            self.reindexed.push(served.uid().clone());
        }
    }

    /// The last record of a deleted pod with the same UID and name. A static pod can return with its UID.
    fn deleted_record(&self, pod: &SourcePod) -> Option<&Arc<Record>> {
        let record = &self.tombstones.get(pod.uid.as_str())?.record;
        has_same_name(record, pod).then_some(record)
    }

    /// Replaces all copies of a pod with the bytes of its record.
    fn share(&mut self, record: &Record) {
        let pod = record.pod();
        self.sources.share(record.uid(), &pod);
        self.live.share(record.uid(), &pod);
        self.static_pods.share(record.namespace(), record.name(), &pod);
    }

    /// The revision of the next change. `shares_name` is whether another pod has the name of the changed one.
    ///
    /// Clients of the Kubernetes API see one pod of a name. If there are several, a change can replace that
    /// pod with another one, which takes two events. So this leaves out one revision for the first of them.
    fn next_revision(&self, shares_name: bool) -> Revision {
        Revision(self.revision.0 + 1 + u64::from(shares_name))
    }

    fn delete(&mut self, uid: &PodUid, now: Now) {
        self.sources.record_deletion(uid);
        self.live.outage.remove(uid);
        self.move_to_tombstones(uid, now);
    }

    fn move_to_tombstones(&mut self, uid: &PodUid, now: Now) {
        let Some(old) = self.table.remove(uid.as_str()) else { return };
        let shares_name =
            self.namesakes > 0 && self.table.by_name(old.namespace(), old.name()).next().is_some();
        if shares_name {
            self.namesakes -= 1;
        }
        self.revision = self.next_revision(shares_name);
        let tombstone = Tombstone { record: old.clone(), deleted: self.revision, left: now.instant };
        self.forgotten.extend(self.tombstones.insert(tombstone));
        self.record_change(PodChange::deleted(old, self.revision, now.unix_seconds));
    }

    fn record_change(&mut self, change: PodChange) {
        tracing::debug!(kind = ?change.kind(), pod = ?change.record(), "pod event");
        self.stats.count_event(change.kind());
        self.changes.push(Arc::new(change));
    }

    fn publish(&mut self, start: Instant) {
        self.forget_origins();
        let origins = self.origins.clone();
        let mut snapshot =
            Snapshot::with_origins(self.revision, self.table.clone(), self.tombstones.clone(), origins);
        snapshot.has_new_origins = std::mem::take(&mut self.has_new_origins);
        snapshot.newly_listed = std::mem::take(&mut self.newly_listed);
        snapshot.reindexed = std::mem::take(&mut self.reindexed);
        snapshot.forgotten = std::mem::take(&mut self.forgotten);
        let snapshot = Arc::new(snapshot);
        self.published.store(snapshot.clone());
        self.sink.publish(&snapshot, &self.changes);

        for change in &self.changes {
            self.stats.newer_fields.record(change);
        }
        self.exits.record_delays(&self.stats.exit_delays);
        self.changes.clear();
        self.stats.count_publication(start.elapsed());
    }
}

fn has_same_name(record: &Record, pod: &SourcePod) -> bool {
    *record.namespace() == pod.namespace && *record.name() == pod.name
}

#[cfg(test)]
mod tests;
