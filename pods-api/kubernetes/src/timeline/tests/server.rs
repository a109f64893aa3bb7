//! A store with its timeline, on a clock that the test advances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_core::pod::{
    ArcCell, ByteMeter, ChangeKind, Now, Record, Revision, Snapshot, SourcePod, StoreConfig, StoreWriter,
    Update,
};
use pods_api_wire::Mask;

use crate::timeline::{PodTimeline, Recorder};

pub(super) struct Server {
    writer: StoreWriter<Recorder>,
    snapshot: Arc<ArcCell<Snapshot>>,
    timeline: PodTimeline,
    now: Now,
    /// What a client knows from the events of the Kubernetes API alone: the UID for each name.
    informer: BTreeMap<String, String>,
    informer_revision: Revision,
}

impl Server {
    pub(super) fn start(unix_seconds: i64) -> Self {
        let config = StoreConfig { static_uid_wait: Duration::from_secs(5), ..StoreConfig::default() };
        let (timeline, recorder) = PodTimeline::new(config.first_revision);
        let snapshot = Arc::new(ArcCell::default());
        Self {
            writer: StoreWriter::new(snapshot.clone(), ByteMeter::default(), &config, recorder),
            snapshot,
            timeline,
            now: Now { instant: Instant::now(), unix_seconds },
            informer: BTreeMap::new(),
            informer_revision: config.first_revision,
        }
    }

    pub(super) fn apply(&mut self, updates: impl IntoIterator<Item = Update>) {
        self.writer.apply(updates, self.now);
        self.check_apis();
    }

    /// Lets time pass. Like the store's thread, calls the writer only when it has asked for that.
    pub(super) fn wait(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.now.instant += Duration::from_secs(1);
            self.now.unix_seconds += 1;
            if self.writer.next_due().is_some_and(|due| due <= self.now.instant) {
                self.apply([]);
            }
        }
    }

    /// The pods of the gRPC API: their UIDs, with `terminating` if they have a deletion timestamp.
    pub(super) fn grpc_pods(&self) -> BTreeSet<String> {
        self.snapshot.load().iter().map(|pod| describe(pod)).collect()
    }

    /// The pods of the Kubernetes API, in the same form.
    pub(super) fn kubernetes_pods(&self) -> BTreeSet<String> {
        self.timeline.load().newest().pods.values().map(|pod| describe(&pod.record)).collect()
    }

    /// The pods as the state directory has them.
    pub(super) fn saved_pods(&self) -> Vec<SourcePod> {
        let saved = |pod: &Arc<Record>| {
            SourcePod::new(pod.uid().clone(), pod.namespace().clone(), pod.name().clone(), pod.pod_bytes())
        };
        self.snapshot.load().iter().map(saved).collect()
    }

    /// Checks what must hold at every moment: both APIs have the same names, the Kubernetes API has the
    /// current state of a pod and prefers one that does not terminate, and its events lead to its list.
    fn check_apis(&mut self) {
        let (snapshot, steps) = (self.snapshot.load_full(), self.timeline.load());
        while let Some(step) = steps.after(self.informer_revision).unwrap() {
            assert!(step.revision > self.informer_revision);
            self.informer_revision = step.revision;
            // A publication without changes can add a step that only advances the revision.
            let Some((kind, pod)) = step.event(|_| true, &Mask::All) else { continue };
            let (name, uid) = (pod.record.name().to_string(), pod.record.uid().to_string());
            match kind {
                ChangeKind::Added => assert_eq!(self.informer.insert(name, uid), None),
                ChangeKind::Modified => assert_eq!(self.informer.get(&name), Some(&uid)),
                ChangeKind::Deleted => assert_eq!(self.informer.remove(&name), Some(uid)),
            }
        }
        let listed = || steps.newest().pods.values().map(|pod| &pod.record);
        let uids: BTreeMap<_, _> =
            listed().map(|pod| (pod.name().to_string(), pod.uid().to_string())).collect();
        assert_eq!(self.informer, uids);
        let names: BTreeSet<_> = snapshot.iter().map(|pod| pod.name().to_string()).collect();
        assert!(names.iter().eq(uids.keys()), "gRPC has {names:?}, the Kubernetes API {uids:?}");
        for pod in listed() {
            assert_eq!(snapshot.get(pod.uid().as_str()).map(|pod| pod.pod()), Some(pod.pod()));
            let mut namesakes = snapshot.by_name(pod.namespace(), pod.name());
            assert!(!is_terminating(pod) || namesakes.all(|other| is_terminating(other)), "{pod:?}");
        }
    }
}

fn is_terminating(pod: &Record) -> bool {
    pod.view().deletion_timestamp.is_some()
}

fn describe(pod: &Record) -> String {
    format!("{}{}", pod.uid(), if is_terminating(pod) { " terminating" } else { "" })
}
