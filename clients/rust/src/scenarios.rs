//! Runs the table of scenarios that the Go library runs, too. The table explains its steps.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_proto::podsapi::v1::metadata_event::Type;
use pods_api_proto::podsapi::v1::{KindStatus, MetadataEvent, ObjectKind};
use tokio::task::{JoinSet, yield_now};

use crate::entry::now;
use crate::fake::PodBuilder;
use crate::k8s::io::api::core::v1::PodCondition;
use crate::k8s::io::apimachinery::pkg::apis::meta::v1::Time;
use crate::metadata::CallReader;
use crate::rule::HiddenFields;
use crate::writer::CacheWriter;
use crate::{Cache, Change, Changes, Error, Match, ObjectMetadata, Options, Pod, PodExt as _, Status};

const ADDRESS: [u8; 4] = [10, 0, 0, 7];

/// Plays the server for one cache.
struct Scenario {
    cache: Cache,
    writer: CacheWriter,
    reader: CallReader,
    changed_pods: i64,
    changes: Option<Changes>,
    has_had_initial_pods: bool,
    is_paused: bool,
    handled: Vec<String>,
    /// The resource versions that have been read.
    versions: Vec<String>,
    _timer: JoinSet<()>,
}

impl Scenario {
    fn new(options: Options) -> Self {
        let (cache, writer) = Cache::without_task(&options.with_namespaces().with_node());
        let state = writer.state.clone();
        Self {
            cache,
            writer,
            reader: CallReader::default(),
            changed_pods: 0,
            changes: None,
            has_had_initial_pods: false,
            is_paused: false,
            handled: Vec::new(),
            versions: Vec::new(),
            _timer: JoinSet::from_iter([async move { state.end_waits().await }]),
        }
    }

    async fn play(&mut self, words: &[&str]) {
        match *words {
            ["max-deleted", pods] => *self = Self::new(Options::default().max_deleted(pods.parse().unwrap())),
            ["handle"] => self.changes = Some(self.cache.changes()),
            [step @ ("pause" | "resume")] => self.is_paused = step == "pause",
            ["stale"] => drop(self.writer.set_problem(Some(Error::Call(Status::unavailable("lost"))))),
            ["sleep", time] => tokio::time::sleep(seconds(time)).await,
            ["sync", ref words @ ..] => {
                let (mut pods, mut deleted) = (Vec::new(), Vec::new());
                for word in words {
                    match word.split_once('~') {
                        Some((word, age)) => deleted.push((pod(word).into(), now() - seconds(age))),
                        None => pods.push(pod(word).into()),
                    }
                }
                self.writer.sync(pods, deleted, &HiddenFields::default());
            }
            ["put", word] => {
                self.changed_pods += 1;
                let mut pod = pod(word);
                pod.metadata.get_or_insert_default().generation = Some(self.changed_pods);
                self.writer.put(pod.into());
            }
            ["delete", word] => self.writer.delete(pod(word).uid()),
            [kind @ ("namespace" | "node"), word] => self.send(event(Type::Updated, kind, word, &[])),
            ["remove", kind, name] => self.send(event(Type::Removed, kind, &format!("{name}//"), &[])),
            ["tell", word, ref pods @ ..] => self.send(event(Type::PodNamespace, "namespace", word, pods)),
            ["forget", ref pods @ ..] => self.send(event(Type::PodForgotten, "namespace", "none", pods)),
            ["status", kind, state] => self.send(status(kind, state)),
            ["synced-with", word] => {
                self.send(event(Type::Updated, "namespace", word, &[]));
                self.send(status("namespace", "CURRENT"));
            }
            ["fail", "denied"] => self.fail(Status::permission_denied("denied")),
            ["fail", "lost"] => self.fail(Status::unavailable("lost")),
            _ => panic!("unknown step {words:?}"),
        }
        yield_now().await;
        self.handle();
    }

    fn send(&mut self, event: MetadataEvent) {
        self.writer.state.update_metadata(|cache| self.reader.apply(event, cache));
    }

    fn fail(&mut self, status: Status) {
        self.reader = CallReader::default();
        self.writer.state.update_metadata(|cache| cache.store.metadata.fail(&Error::Call(status)));
    }

    /// Reads the changes that are ready.
    fn handle(&mut self) {
        let Some(changes) = self.changes.as_mut().filter(|_| !self.is_paused) else { return };
        let context = &mut Context::from_waker(Waker::noop());
        loop {
            let next = if self.has_had_initial_pods {
                pin!(changes.recv()).poll(context).map_ok(Some)
            } else {
                pin!(changes.recv_initial()).poll(context)
            };
            let Poll::Ready(change) = next else { return };
            self.handled.push(match change.unwrap() {
                Some(Change::Added(pod)) => format!("add {}", pod.uid()),
                Some(Change::Modified { old, new }) => {
                    assert_ne!(version(&old), version(&new));
                    format!("update {}", new.uid())
                }
                Some(Change::Deleted(pod)) => format!("delete {}", pod.uid()),
                None => {
                    self.has_had_initial_pods = true;
                    "synced".to_owned()
                }
            });
        }
    }

    fn read(&mut self, words: &[&str]) -> String {
        let cache = &self.cache;
        match *words {
            ["uid", uid] => found(cache.by_uid(uid)),
            ["container", uid] => found(cache.by_container_id(&format!("c-{uid}"))),
            ["name"] => found(cache.by_name("shop", "web")),
            ["ip"] => found(cache.by_ip(ADDRESS.into())),
            ["owner"] => match cache.owner_of_ip(ADDRESS.into()) {
                Ok(owner) => owner.uid().to_owned(),
                Err(Error::Stale(_)) => "stale".into(),
                Err(Error::AddressReleased) => "released".into(),
                Err(Error::AddressShared) => "shared".into(),
                Err(Error::NoOwner) => "nobody".into(),
                Err(other) => panic!("{other}"),
            },
            ["held", word] => pod(word).held_ips().iter().map(ToString::to_string).collect(),
            ["version", uid] => {
                let version = version(&cache.by_uid(uid).unwrap().pod);
                if !self.versions.contains(&version) {
                    self.versions.push(version.clone());
                }
                (self.versions.iter().position(|read| *read == version).unwrap() + 1).to_string()
            }
            ["of", word] => known(cache.namespace_of(&pod(word)).map(|it| tenant(&it))),
            ["named", name] => known(cache.namespace(name).map(|it| tenant(&it))),
            ["the-node"] => known(cache.node().map(|it| tenant(&it))),
            ["cluster"] => known(cache.cluster_uid().map(|uid| uid.to_string())),
            ["list"] => cache.list().iter().map(|pod: &Arc<Pod>| pod.uid()).collect::<Vec<_>>().join(", "),
            ["handled"] => std::mem::take(&mut self.handled).join(", "),
            _ => panic!("unknown read {words:?}"),
        }
    }
}

fn seconds(word: &str) -> Duration {
    Duration::from_secs_f64(word.parse().unwrap())
}

fn pod(word: &str) -> Pod {
    let mut traits = word.split('+');
    let word = traits.next().unwrap();
    let (uid, namespace) = word.split_once('@').unwrap_or((word, "shop"));
    let source = if uid.starts_with("static") { "file" } else { "api" };
    let pod = PodBuilder::new(namespace, "web").uid(uid).annotation("kubernetes.io/config.source", source);
    let mut pod = pod.ip(ADDRESS.into()).container("main", &format!("c-{uid}")).build();
    for name in traits {
        let status = pod.status.get_or_insert_default();
        match name {
            "finished" => status.phase = Some("Failed".into()),
            "terminating" => pod.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default()),
            "host" => pod.spec.get_or_insert_default().host_network = Some(true),
            "no-container" => status.container_statuses.clear(),
            "no-sandbox" => status.conditions.push(PodCondition {
                r#type: Some("PodReadyToStartContainers".into()),
                status: Some("False".into()),
                ..PodCondition::default()
            }),
            "no-ip" => status.pod_i_ps.clear(),
            number => status.pod_i_ps[0].ip = Some(format!("10.0.0.{}", number.parse::<u8>().unwrap())),
        }
    }
    pod
}

fn version(pod: &Pod) -> String {
    let version = pod.metadata.as_ref().unwrap().resource_version();
    assert!(version.starts_with("pods-api-"), "{version}");
    version.to_owned()
}

fn event(r#type: Type, kind: &str, object: &str, pods: &[&str]) -> MetadataEvent {
    let object = match object.split('/').collect::<Vec<_>>()[..] {
        [name, uid, tenant] => Some(ObjectMetadata {
            name: name.into(),
            uid: uid.into(),
            labels: [("tenant".into(), tenant.into())].into(),
            ..ObjectMetadata::default()
        }),
        _ => None,
    };
    let kind = ObjectKind::from_str_name(&kind.to_uppercase()).unwrap();
    let pod_uids = pods.iter().map(ToString::to_string).collect();
    MetadataEvent { r#type: r#type.into(), kind: kind.into(), object, status: None, pod_uids }
}

fn status(kind: &str, name: &str) -> MetadataEvent {
    let state = State::from_str_name(name).unwrap();
    let cluster_uid = if matches!(state, State::Current | State::Outdated) { "c1" } else { "" };
    let status = KindStatus {
        state: state.into(),
        reason: name.into(),
        cluster_uid: cluster_uid.into(),
        has_pods: true,
    };
    MetadataEvent { status: Some(status), ..event(Type::Status, kind, "none", &[]) }
}

fn found(found: Option<Match>) -> String {
    match found {
        Some(found) if found.is_deleted => format!("{} deleted", found.pod.uid()),
        Some(found) => found.pod.uid().to_owned(),
        None => "none".to_owned(),
    }
}

fn tenant(object: &ObjectMetadata) -> String {
    object.labels["tenant"].clone()
}

fn known(result: Result<String, Error>) -> String {
    match result {
        Ok(text) => text,
        Err(Error::NotKnown(reason)) => format!("?{reason}"),
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn cost_of_a_new_pod_and_of_a_changed_namespace_does_not_grow() {
    // The fastest of many rounds does not depend on the load of the machine.
    let cost = async |others: usize| {
        let mut scenario = Scenario::new(Options::default());
        scenario.play(&["sync"]).await;
        scenario.play(&["status", "namespace", "CURRENT"]).await;
        let mut changes = scenario.cache.metadata_changes();
        let mut fastest = Duration::MAX;
        for uid in 0..others + 200 {
            let start = Instant::now();
            let steps = format!(
                "put {uid}@{uid}+no-ip,namespace {uid}/1/first,tell {uid}/1/first {uid},\
                 namespace {uid}/1/second,put waiting-{uid}@{uid}+no-ip"
            );
            for step in steps.split(',') {
                scenario.play(&step.split(' ').collect::<Vec<_>>()).await;
                while changes.try_recv().is_some() {}
            }
            if uid >= others {
                fastest = fastest.min(start.elapsed());
            }
        }
        fastest
    };
    let [few, many] = [cost(0).await, cost(10_000).await];
    assert!(many < 10 * few, "it takes {few:?} with few other pods, and {many:?} with many");
}

#[tokio::test(start_paused = true)]
async fn table_of_scenarios() {
    for text in include_str!("../../go/podsapi/testdata/scenarios.txt").split("\nscenario ").skip(1) {
        let (name, steps) = text.trim().split_once('\n').unwrap();
        let mut scenario = Scenario::new(Options::default());
        for (number, line) in (1..).zip(steps.lines()) {
            let Some((read, expected)) = line.split_once('=') else {
                scenario.play(&line.split_whitespace().collect::<Vec<_>>()).await;
                continue;
            };
            let got = scenario.read(&read.split_whitespace().collect::<Vec<_>>());
            let fits = match expected.trim().strip_prefix('?') {
                Some(reason) => got.starts_with('?') && got.contains(reason),
                None => got == expected.trim(),
            };
            assert!(fits, "{name}: step {number}, {line}: got {got:?}");
        }
    }
}
