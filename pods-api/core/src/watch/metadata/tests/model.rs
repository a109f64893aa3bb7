//! A generated model of the rule that gives each pod its namespace.
//!
//! Namespaces are deleted and created again, also by force. Each watch and each read is late by any time, fails,
//! or stays silent. Pods also come from the kubelet. The server restarts with saved files of any age, and the
//! node joins other clusters. The store, the cache, the decider and the watch are the real ones.
//!
//! The model stays within the limits of the rule. A name is used again at the earliest one second after the
//! deletion of its namespace. And a watch of pods stays open at a former cluster with the same CA only if the
//! server has had an answer from that cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use fastrand::Rng;
use pods_api_wire::format_rfc3339;

use super::pods::pod;
use super::*;
use crate::objects::ReadStart;
use crate::objects::pod_namespaces::{Answer, Read, SavedVerdicts};
use crate::pod::SourcePod;

const NAMES: [&str; 2] = ["shop", "bank"];
const STEPS: usize = 400;

/// Breaks one half of the rule, to show that the model would notice.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    None,
    /// A read returns an earlier state of the cluster.
    StaleReads,
    /// Namespaces have no time of creation.
    NoTimes,
}

/// One state of a namespace. Its label `team` is its version.
#[derive(Clone)]
struct Tenant {
    name: &'static str,
    uid: String,
    created: i64,
    version: u64,
}

/// A cluster, as the changes so far. A position is a number of changes, and also a resource version.
struct Cluster {
    changes: Vec<Change>,
}

#[derive(Clone)]
enum Change {
    Namespace(Tenant),
    NamespaceDeleted(Tenant),
    Pod(SourcePod),
    PodDeleted(PodUid),
}

/// A position in one cluster.
#[derive(Clone, Copy)]
struct Place {
    cluster: usize,
    position: usize,
}

/// A read by name or a consistent list, and where the API server has answered it.
struct Request<T> {
    start: T,
    /// The pods that must get their namespace from it.
    pods: BTreeSet<PodUid>,
    epoch: ClusterEpoch,
    answered_at: Option<Place>,
}

struct World {
    random: Rng,
    flaw: Flaw,
    clock: i64,
    /// The node is in the last one.
    clusters: Vec<Cluster>,
    /// The UID of each pod's namespace.
    truth: HashMap<String, String>,
    saved_verdicts: Vec<SavedVerdicts>,
    saved_pods: Vec<Vec<SourcePod>>,
    saved_namespaces: Vec<Place>,
    process: Process,
    /// How many pods have got their namespace from a read.
    decided: usize,
}

/// What ends with a restart of the server.
struct Process {
    server: Server,
    watch: MetadataWatcher,
    epoch: ClusterEpoch,
    pod_watch: Option<Place>,
    kubelet: Option<Place>,
    namespace_watch: Option<Place>,
    reads: Vec<Request<Read>>,
    list: Option<Request<ReadStart>>,
    /// Whether a read has counted in this epoch.
    has_answer: bool,
    /// The pods that the store has had, and those of them that are known to be of the listed cluster.
    seen: BTreeSet<PodUid>,
    listed: BTreeSet<PodUid>,
    /// The newest label of each namespace that a read has given a pod, while the client has had a pod in it.
    read_labels: HashMap<String, u64>,
    is_synced: bool,
    given_up: BTreeSet<String>,
    /// What a library would have: the UID of each pod's namespace, the newest label of each namespace, and the
    /// UID that each name has.
    namespaces: HashMap<String, String>,
    labels: HashMap<String, u64>,
    names: HashMap<String, String>,
}

impl Cluster {
    /// Its namespaces are older than each pod of the former cluster.
    fn new(number: usize) -> Self {
        let mut cluster = Self { changes: Vec::new() };
        for name in ["kube-system", NAMES[0], NAMES[1]] {
            cluster.put(name, format!("{name}{number}"), 0);
        }
        cluster
    }

    fn put(&mut self, name: &'static str, uid: String, created: i64) {
        self.changes.push(Change::Namespace(Tenant { name, uid, created, version: self.next_version() }));
    }

    fn next_version(&self) -> u64 {
        self.changes.len() as u64 + 1
    }

    fn namespaces(&self, position: usize) -> BTreeMap<&'static str, Tenant> {
        let mut namespaces = BTreeMap::new();
        for change in &self.changes[..position] {
            match change {
                Change::Namespace(it) => namespaces.insert(it.name, it.clone()),
                Change::NamespaceDeleted(it) => namespaces.remove(it.name),
                Change::Pod(_) | Change::PodDeleted(_) => None,
            };
        }
        namespaces
    }

    fn pods(&self, position: usize) -> Vec<SourcePod> {
        let mut pods = Vec::new();
        for change in &self.changes[..position] {
            match change {
                Change::Pod(pod) => pods.push(pod.clone()),
                Change::PodDeleted(uid) => pods.retain(|pod| pod.uid != *uid),
                Change::Namespace(_) | Change::NamespaceDeleted(_) => {}
            }
        }
        pods
    }
}

impl Process {
    fn new() -> Self {
        let mut server = Server::new();
        server.watched = None;
        Self {
            watch: server.watch_pods(&WatchOptions::default()),
            server,
            epoch: ClusterEpoch::default(),
            pod_watch: None,
            kubelet: None,
            namespace_watch: None,
            reads: Vec::new(),
            list: None,
            has_answer: false,
            seen: BTreeSet::new(),
            listed: BTreeSet::new(),
            read_labels: HashMap::new(),
            is_synced: false,
            given_up: BTreeSet::new(),
            namespaces: HashMap::new(),
            labels: HashMap::new(),
            names: HashMap::new(),
        }
    }

    fn receive(&mut self, source: SourceId, pods: &[SourcePod]) {
        for pod in pods {
            let is_new = self.seen.insert(pod.uid.clone());
            if source == SourceId::ApiServer || (is_new && self.pod_watch.is_some()) {
                self.listed.insert(pod.uid.clone());
            }
        }
    }

    /// A pod that returns after it was forgotten counts as a new one.
    fn expire_tombstones(&mut self) {
        self.server.expire_tombstones();
        let snapshot = self.server.snapshots.load();
        for read in &mut self.reads {
            read.pods.retain(|pod| snapshot.get_or_deleted(pod.as_str()).is_some());
        }
    }

    fn request<T>(&self, start: T) -> Request<T> {
        let snapshot = self.server.snapshots.load();
        let pods = self.listed.iter().filter(|pod| snapshot.get_or_deleted(pod.as_str()).is_some());
        Request { start, pods: pods.cloned().collect(), epoch: self.epoch, answered_at: None }
    }
}

impl World {
    fn new(seed: u64, flaw: Flaw) -> Self {
        Self {
            random: Rng::with_seed(seed),
            flaw,
            clock: 1,
            clusters: vec![Cluster::new(0)],
            truth: HashMap::new(),
            saved_verdicts: vec![SavedVerdicts::default()],
            saved_pods: vec![Vec::new()],
            saved_namespaces: Vec::new(),
            process: Process::new(),
            decided: 0,
        }
    }

    fn run(&mut self) -> Result<(), String> {
        // Each run has its own speeds, so that some watches and reads are late by a long time.
        let weights: Vec<_> = [8, 3, 3, 3, 10, 10, 10, 2, 1, 2, 1, 8, 8, 8, 2, 2, 1, 1]
            .iter()
            .enumerate()
            .flat_map(|(action, most)| std::iter::repeat_n(action, self.random.usize(1..=4 * most)))
            .collect();
        for _ in 0..STEPS {
            match weights[self.random.usize(..weights.len())] {
                0 => self.create_pod(),
                1 => self.delete_pod(),
                2 => self.put_namespace(),
                3 => self.delete_namespace(),
                4 => self.deliver_pod(SourceId::ApiServer),
                5 => self.deliver_pod(SourceId::Upstream),
                6 => self.deliver_namespace(),
                7 => self.list_pods(),
                8 => self.process.server.watched = None,
                9 => self.advance_list(),
                10 => self.list_cached_namespaces(),
                11 => self.start_read(),
                12 => self.answer_read(),
                13 => self.finish_read()?,
                14 => self.fail_read(),
                15 => self.save(),
                16 if self.random.bool() => self.restart(),
                16 => self.process.expire_tombstones(),
                _ if self.random.usize(..3) == 0 => self.join_other_cluster(),
                _ => {}
            }
            // The control thread and the worker can both be behind.
            if self.random.bool() {
                self.process.server.decide();
            }
            if self.random.bool() {
                self.check()?;
            }
        }
        self.recover()
    }

    /// Ends all faults. Each pod must then have its namespace, if that still exists.
    fn recover(&mut self) -> Result<(), String> {
        self.process.server.watched = None;
        self.process.server.decide();
        self.list_pods_at(self.now());
        self.list_cached_namespaces();
        for _ in 0..20 {
            self.process.server.now.instant += Duration::from_secs(60);
            self.start_read();
            self.answer_read();
            self.finish_read()?;
        }
        self.check()?;

        let now = self.now();
        let cluster = &self.clusters[now.cluster];
        let namespaces = cluster.namespaces(now.position);
        for pod in cluster.pods(now.position) {
            let own = &self.truth[pod.uid.as_str()];
            let exists = namespaces.values().any(|namespace| namespace.uid == *own);
            let is_served = self.process.server.snapshots.load().get_or_deleted(pod.uid.as_str()).is_some();
            if exists && is_served && !self.process.namespaces.contains_key(pod.uid.as_str()) {
                return Err(format!("{} lacks {own} in the end", pod.uid));
            }
        }
        Ok(())
    }

    /// Applies the events of the watch as a library does.
    fn check(&mut self) -> Result<(), String> {
        let process = &mut self.process;
        for event in messages(&mut process.watch) {
            match (event.r#type(), &event.object) {
                (Type::PodNamespace, None) => {
                    let exists = |uid: &String| {
                        let mut all = self.clusters.iter().flat_map(|it| it.namespaces(it.changes.len()));
                        all.any(|(_, namespace)| namespace.uid == *uid)
                    };
                    if let Some(pod) = event.pod_uids.iter().find(|pod| exists(&self.truth[*pod])) {
                        return Err(format!("{pod} has no namespace for good, although its own exists"));
                    }
                    // A consistent list can overtake a read that has still found the namespace.
                    process.given_up.extend(event.pod_uids.iter().cloned());
                }
                (Type::PodForgotten, _) => {
                    for pod in &event.pod_uids {
                        process.namespaces.remove(pod);
                    }
                    process.read_labels.retain(|uid, _| process.namespaces.values().any(|own| own == uid));
                }
                (Type::Synced, _) => process.is_synced = true,
                (Type::Removed, Some(object)) => drop(process.names.remove(&object.name)),
                (Type::Updated, Some(object)) => {
                    process.names.insert(object.name.clone(), object.uid.clone());
                    process.labels.insert(object.uid.clone(), object.labels["team"].parse().unwrap());
                }
                (Type::PodNamespace, Some(object)) => {
                    if let Some(pod) = event.pod_uids.iter().find(|pod| self.truth[*pod] != object.uid) {
                        return Err(format!("{pod} of {} has got {}", self.truth[pod], object.uid));
                    }
                    process
                        .namespaces
                        .extend(event.pod_uids.iter().map(|pod| (pod.clone(), object.uid.clone())));
                    if process.names.get(&object.name) != Some(&object.uid) {
                        process.labels.insert(object.uid.clone(), object.labels["team"].parse().unwrap());
                    }
                }
                _ => {}
            }
        }

        // No pod has older labels than a read has returned.
        for uid in process.namespaces.values() {
            let read = process.read_labels.get(uid).copied().unwrap_or_default();
            if process.labels[uid] < read {
                return Err(format!(
                    "{uid} has the labels of {}, after a read of {read}",
                    process.labels[uid]
                ));
            }
        }
        Ok(())
    }

    fn now(&self) -> Place {
        let cluster = self.clusters.len() - 1;
        Place { cluster, position: self.clusters[cluster].changes.len() }
    }

    /// A place from which a cache of the API server can answer. It is not before `known`.
    fn earlier(&mut self, known: Option<Place>) -> Place {
        let now = self.now();
        let oldest = known.filter(|known| known.cluster == now.cluster).map_or(3, |known| known.position);
        Place { position: self.random.usize(oldest..=now.position), ..now }
    }

    fn cluster(&mut self) -> &mut Cluster {
        self.clusters.last_mut().unwrap()
    }

    fn any_namespace(&mut self) -> (&'static str, Option<Tenant>) {
        let name = NAMES[self.random.usize(..NAMES.len())];
        let position = self.now().position;
        (name, self.cluster().namespaces(position).remove(name))
    }

    fn object(&self, tenant: &Tenant) -> Arc<ClusterObject> {
        let version = tenant.version.to_string();
        let created = format_rfc3339(tenant.created).filter(|_| self.flaw != Flaw::NoTimes);
        let metadata = json!({
            "name": tenant.name, "uid": tenant.uid, "resourceVersion": version, "creationTimestamp": created,
            "labels": {"team": version},
        });
        decode(json!({"metadata": metadata}).to_string().as_bytes(), &ObjectsByName::new()).unwrap()
    }

    fn create_pod(&mut self) {
        let (name, Some(tenant)) = self.any_namespace() else { return };
        self.clock += self.random.i64(0..=1);
        let uid = format!("pod{}", self.truth.len());
        let pod = pod(&uid, name, self.clock);
        self.cluster().changes.push(Change::Pod(pod));
        self.truth.insert(uid, tenant.uid);
    }

    fn delete_pod(&mut self) {
        let position = self.now().position;
        let pods = self.cluster().pods(position);
        if let Some(pod) = self.random.choice(pods) {
            self.cluster().changes.push(Change::PodDeleted(pod.uid));
        }
    }

    /// Creates a namespace, or changes its label.
    fn put_namespace(&mut self) {
        let (name, known) = self.any_namespace();
        let new = (format!("{name}-{}-{}", self.now().cluster, self.now().position), self.clock);
        let (uid, created) = known.map_or(new, |known| (known.uid, known.created));
        self.cluster().put(name, uid, created);
    }

    fn delete_namespace(&mut self) {
        let (name, Some(tenant)) = self.any_namespace() else { return };
        let is_forced = self.random.bool();
        let cluster = self.cluster();
        for pod in cluster.pods(cluster.changes.len()) {
            if !is_forced && pod.namespace.as_str() == name {
                cluster.changes.push(Change::PodDeleted(pod.uid));
            }
        }
        cluster.changes.push(Change::NamespaceDeleted(Tenant { version: cluster.next_version(), ..tenant }));
        self.clock += 1;
        if self.random.bool() {
            self.put_namespace();
        }
    }

    fn join_other_cluster(&mut self) {
        self.clusters.push(Cluster::new(self.clusters.len()));
        let stays_open = self.process.has_answer && self.random.bool();
        if !stays_open {
            self.process.server.watched = None;
        }
    }

    /// Sends the store the next change of pods. The former cluster's API server can go on sending.
    fn deliver_pod(&mut self, source: SourceId) {
        let now = self.now();
        let process = &mut self.process;
        if source == SourceId::Upstream && process.kubelet.is_none_or(|place| place.cluster != now.cluster) {
            let pods = self.clusters[now.cluster].pods(now.position);
            process.kubelet = Some(now);
            process.receive(source, &pods);
            process.server.send(Update::Set { source, pods });
            return process.server.send(Update::Connected(source));
        }

        let watch = if source == SourceId::Upstream { &mut process.kubelet } else { &mut process.pod_watch };
        let Some(place) = watch else { return };
        while let Some(change) = self.clusters[place.cluster].changes.get(place.position) {
            place.position += 1;
            let (pods, gone) = match change {
                Change::Pod(pod) => (vec![pod.clone()], Vec::new()),
                Change::PodDeleted(uid) => (Vec::new(), vec![uid.clone()]),
                Change::Namespace(_) | Change::NamespaceDeleted(_) => continue,
            };
            process.receive(source, &pods);
            return process.server.send(Update::Changes { source, pods, gone });
        }
    }

    fn list_pods(&mut self) {
        let place = self.earlier(self.process.pod_watch);
        self.list_pods_at(place);
    }

    fn list_pods_at(&mut self, place: Place) {
        let process = &mut self.process;
        if process.pod_watch.is_some_and(|known| known.cluster != place.cluster) {
            process.epoch.0 += 1;
            process.has_answer = false;
            process.listed.clear();
            process.server.send(Update::OtherCluster(process.epoch));
        }
        let pods = self.clusters[place.cluster].pods(place.position);
        process.pod_watch = Some(place);
        process.receive(SourceId::ApiServer, &pods);
        process.server.list_pods(pods);
        process.server.send(Update::Connected(SourceId::ApiServer));
        process.server.watched = Some(process.epoch);
    }

    fn deliver_namespace(&mut self) {
        let Some(mut place) = self.process.namespace_watch else { return };
        while let Some(change) = self.clusters[place.cluster].changes.get(place.position) {
            place.position += 1;
            let event = match change {
                Change::Namespace(it) => Event::Changed(self.object(it)),
                Change::NamespaceDeleted(it) => Event::Deleted(self.object(it)),
                Change::Pod(_) | Change::PodDeleted(_) => continue,
            };
            self.process.server.apply(Namespace, event);
            break;
        }
        self.process.namespace_watch = Some(place);
    }

    fn list_cached_namespaces(&mut self) {
        self.process.list = None;
        let place = self.earlier(self.process.namespace_watch);
        let mut start = self.process.server.begin_list();
        start.is_consistent = false;
        self.apply_list(place, Some(start));
    }

    /// Starts a consistent list, answers it, or applies it.
    fn advance_list(&mut self) {
        match self.process.list.take() {
            None => {
                let start = self.process.server.begin_list();
                self.process.list = Some(self.process.request(start));
                self.process.namespace_watch = None;
            }
            Some(list) => match list.answered_at {
                None => self.process.list = Some(Request { answered_at: Some(self.now()), ..list }),
                Some(place) => self.apply_list(place, Some(list.start)),
            },
        }
    }

    fn apply_list(&mut self, place: Place, start: Option<ReadStart>) {
        let namespaces = self.clusters[place.cluster].namespaces(place.position);
        let objects = namespaces.values().map(|it| self.object(it)).collect();
        let list = Event::Listed(objects, ResourceVersion(place.position as u64));
        let server = &self.process.server;
        server.objects.get(Namespace).apply_after(start, list, &server.snapshots.load());
        self.process.namespace_watch = Some(place);
    }

    fn start_read(&mut self) {
        if let Some(read) = self.process.server.start_read() {
            let request = self.process.request(read);
            self.process.reads.push(request);
        }
    }

    fn answer_read(&mut self) {
        let place = if self.flaw == Flaw::StaleReads { self.earlier(None) } else { self.now() };
        if let Some(read) = self.process.reads.iter_mut().find(|read| read.answered_at.is_none()) {
            read.answered_at = Some(place);
        }
    }

    fn fail_read(&mut self) {
        if let Some(read) = self.process.reads.pop() {
            self.process
                .server
                .with_decider(|decider, evidence| decider.fail_read(read.start, None, evidence.now));
        }
    }

    /// Applies an answer. Each pod that was there before the read must get its namespace, if the answer has that.
    fn finish_read(&mut self) -> Result<(), String> {
        let Some(index) = self.process.reads.iter().rposition(|read| read.answered_at.is_some()) else {
            return Ok(());
        };
        let read = self.process.reads.remove(index);
        let place = read.answered_at.unwrap();
        let tenant = self.clusters[place.cluster].namespaces(place.position).remove(read.start.name.as_str());
        let cluster = Some(format!("kube-system{}", place.cluster).into());
        let answer = Answer { namespace: tenant.as_ref().map(|it| self.object(it)), cluster };
        self.process.server.decide();
        self.check()?;
        let earlier = self.process.namespaces.clone();
        let is_accepted = self.process.server.finish_read(read.start, &answer);
        self.check()?;

        let process = &mut self.process;
        let is_of_pods =
            read.epoch == process.epoch && process.pod_watch.is_some_and(|it| it.cluster == place.cluster);
        let must_count = is_of_pods && (process.has_answer || process.server.watched.is_some());
        if !must_count || self.flaw != Flaw::None {
            return Ok(());
        }
        if !is_accepted {
            return Err("an answer from the cluster of the pods was dropped".to_owned());
        }
        process.has_answer = true;

        let Some(tenant) = tenant.filter(|_| process.is_synced) else { return Ok(()) };
        let snapshot = process.server.snapshots.load();
        for pod in read.pods.iter().map(PodUid::as_str).filter(|pod| !process.given_up.contains(*pod)) {
            if self.truth[pod] == tenant.uid && snapshot.get_or_deleted(pod).is_some() {
                if !process.namespaces.contains_key(pod) {
                    return Err(format!("{pod} lacks {} after a read", tenant.uid));
                }
                if !earlier.contains_key(pod) {
                    self.decided += 1;
                    process.read_labels.insert(tenant.uid.clone(), tenant.version);
                }
            }
        }
        self.check()
    }

    fn save(&mut self) {
        let server = &self.process.server;
        self.saved_verdicts.push(server.saved_verdicts());
        let snapshot = server.snapshots.load();
        let pods = snapshot.iter();
        let pods = pods.map(|it| {
            SourcePod::new(it.uid().clone(), it.namespace().clone(), it.name().clone(), it.pod_bytes())
        });
        self.saved_pods.push(pods.collect());
        self.saved_namespaces.extend(self.process.namespace_watch);
    }

    /// Each of the three files has its own age.
    fn restart(&mut self) {
        self.process = Process::new();
        let pods = self.random.choice(&self.saved_pods).unwrap().clone();
        self.process.seen.extend(pods.iter().map(|pod| pod.uid.clone()));
        self.process.server.send(Update::Shown(pods.clone()));
        if self.random.bool() {
            self.process.server.send(Update::Saved { pods });
        }
        self.process.server.decider.restore(self.random.choice(&self.saved_verdicts).unwrap().clone());
        if let Some(&place) = self.random.choice(&self.saved_namespaces) {
            self.apply_list(place, None);
        }
    }
}

/// `NAMESPACE_SEEDS=0..100000` runs more.
fn seeds() -> Range<u64> {
    let Ok(seeds) = std::env::var("NAMESPACE_SEEDS") else { return 0..100 };
    let (first, end) = seeds.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn no_pod_gets_another_namespace_and_each_gets_its_own() {
    let mut decided = 0;
    for seed in seeds() {
        let mut world = World::new(seed, Flaw::None);
        assert_eq!(world.run(), Ok(()), "seed {seed}");
        decided += world.decided;
    }
    assert!(decided >= seeds().count(), "only {decided} pods were read");
}

#[tokio::test(start_paused = true)]
async fn model_fails_without_either_half_of_the_rule() {
    for flaw in [Flaw::StaleReads, Flaw::NoTimes] {
        let mut results = (0..200).map(|seed| World::new(seed, flaw).run());
        assert!(results.any(|result| result.is_err_and(|error| error.contains("has got"))));
    }
}
