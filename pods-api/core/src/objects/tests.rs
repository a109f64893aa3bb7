//! The running cache on a paused clock, against the fake API server.

use crate::sizing::memory::{MemoryLimit, RESERVED_BYTES};
use pods_api_fake_apiserver::{Cluster, Disruption, FakeApiServer, NODE, Refusal};
use serde_json::json;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::*;
use crate::apiserver::testing::{SECOND, client, connect_with, connector, fake_api_server};
use crate::apiserver::{ApiResource, ApiServerError, ApiUser, Event, Reflector};
use crate::pod::ClusterSign;
use crate::pod::testing::{PodSketch, snapshot_of};

/// A cache of both kinds on a node with a pod in the namespace `shop`.
struct Fixture {
    /// The API server that new connections reach.
    server: Arc<Mutex<FakeApiServer>>,
    objects: Arc<ClusterObjects>,
    facts: Sender<ClusterFacts>,
    pods: Arc<ArcCell<Snapshot>>,
    _follower: JoinSet<()>,
}

impl Fixture {
    fn start(server: &FakeApiServer) -> Self {
        Self::with(server, None, ListLimit::default())
    }

    fn with(server: &FakeApiServer, state: Option<&TempDir>, limit: ListLimit) -> Self {
        let server = Arc::new(Mutex::new(server.clone()));
        let [with_token, anonymous] = [server.clone(), server.clone()];
        let monitor = HealthMonitor::new(
            connect_with(move || client(&lock(&with_token), "own")),
            connect_with(move || connector(&lock(&anonymous))),
        );
        let objects = Arc::new(ClusterObjects::new(state.map(TempDir::path)));
        for kind in ObjectKind::ALL {
            objects.get(kind).start(&NODE.into());
        }
        let facts = Sender::<ClusterFacts>::default();
        let pods = Arc::new(ArcCell::new(snapshot_of(&[PodSketch::new("web").namespace("shop")])));

        let follow = {
            let (objects, facts, pods) = (objects.clone(), facts.subscribe(), pods.clone());
            async move { objects.follow(&monitor, facts, &pods, limit).await }
        };
        Self { server, objects, facts, pods, _follower: JoinSet::from_iter([follow]) }
    }

    /// Returns the first state of the objects for which the condition holds.
    async fn until(&self, kind: ObjectKind, holds: impl Fn(&CachedObjects) -> bool) -> ObjectsState {
        let mut changes = self.objects.get(kind).subscribe();
        let found = timeout_at(Instant::now() + 600 * SECOND, changes.wait_for(|cached| holds(cached))).await;
        found.unwrap_or_else(|_| panic!("{:?}", self.objects.get(kind).borrow().state)).unwrap().state.clone()
    }

    async fn until_current(&self, kind: ObjectKind) {
        self.until(kind, |cached| cached.state == ObjectsState::Current).await;
    }

    /// Acts as the source of pods after a change of the CA.
    fn find_other_authorities(&self) {
        self.facts.send_modify(|facts| {
            facts.cluster.learn(ClusterSign::Authorities(1));
            facts.cluster.observe([ClusterSign::Authorities(2)]);
        });
    }

    fn namespaces(&self) -> Ref<'_, CachedObjects> {
        self.objects.get(ObjectKind::Namespace).borrow()
    }
}

/// A cluster whose Node and `kube-system` have this UID.
fn cluster(uid: &str) -> FakeApiServer {
    let server = fake_api_server();
    server.change(|cluster| {
        cluster.put("nodes", json!({"metadata": {"name": NODE, "uid": uid}}));
        cluster.put("namespaces", json!({"metadata": {"name": "kube-system", "uid": uid}}));
    });
    server
}

fn add_namespaces(cluster: &mut Cluster, count: usize) {
    for number in 0..count {
        cluster.add_namespace(&format!("team-{number}"));
    }
}

fn requests_for_namespaces(server: &FakeApiServer) -> Vec<String> {
    let targets = server.cluster().requests.iter().map(|request| request.target.clone()).collect::<Vec<_>>();
    targets.into_iter().filter(|target| target.contains("/namespaces?")).collect()
}

fn busy(matches: &'static str, seconds: u32) -> Refusal {
    Refusal { matches, code: 429, reason: "TooManyRequests", message: "busy", retry_after: Some(seconds) }
}

#[tokio::test(start_paused = true)]
async fn first_list_and_the_watch_are_one_request_for_the_latest_state() {
    let server = cluster("first");
    add_namespaces(&mut server.cluster(), 1200);
    let fixture = Fixture::start(&server);
    fixture.until_current(ObjectKind::Namespace).await;
    server.cluster().add_namespace("new");
    fixture.until(ObjectKind::Namespace, |cached| cached.objects.len() == 1203).await;

    let requests = requests_for_namespaces(&server);
    assert!(
        matches!(&requests[..], [only] if only.ends_with("resourceVersionMatch=NotOlderThan")),
        "{requests:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn long_streaming_list_can_take_longer_than_another_response() {
    let server = cluster("first");
    server.change(|cluster| {
        add_namespaces(cluster, 3000);
        cluster.piece_delay = Some(20 * SECOND);
    });
    let started = Instant::now();
    let fixture = Fixture::start(&server);
    fixture.until_current(ObjectKind::Namespace).await;
    assert!(started.elapsed() > 120 * SECOND);
    assert_eq!(requests_for_namespaces(&server).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn first_ordinary_list_is_consistent_and_has_no_pages_but_a_later_one_is_from_the_cache() {
    let server = cluster("first");
    server.change(|cluster| {
        add_namespaces(cluster, 1200);
        cluster.no_streaming_lists = true;
    });
    let fixture = Fixture::start(&server);
    fixture.until_current(ObjectKind::Namespace).await;
    server.cluster().add_namespace("new");
    fixture.until(ObjectKind::Namespace, |cached| cached.objects.len() == 1203).await;
    server.cluster().disrupt(Disruption::Expire);
    fixture.until(ObjectKind::Namespace, |cached| cached.lists == 2).await;

    let mut lists = requests_for_namespaces(&server);
    lists.retain(|target| !target.contains("watch=1"));
    let [first, second] = &lists[..] else { panic!("{lists:?}") };
    assert_eq!(first, "/api/v1/namespaces?");
    assert!(second.contains("resourceVersionMatch=NotOlderThan"), "{second}");
}

#[tokio::test(start_paused = true)]
async fn first_list_comes_from_the_cache_if_the_consistent_one_fails() {
    let server = cluster("first");
    server.change(|cluster| {
        cluster.no_streaming_lists = true;
        // These are the streaming list, the ordinary one, and its repetition.
        for _ in 0..3 {
            cluster.refuse("/namespaces?", 500, "InternalError");
        }
    });
    Fixture::start(&server).until_current(ObjectKind::Namespace).await;

    let mut lists = requests_for_namespaces(&server);
    lists.retain(|target| !target.contains("watch=1"));
    lists.dedup();
    assert_eq!(lists, ["/api/v1/namespaces?", "/api/v1/namespaces?limit=500&resourceVersion=0"]);
}

/// Lists all Nodes of a cluster that has this many and no streaming lists. Returns how many have arrived.
async fn list_in_pages(server: &FakeApiServer, nodes: usize) -> Result<usize, ApiServerError> {
    server.change(|cluster| {
        cluster.no_streaming_lists = true;
        for number in 1..nodes {
            cluster.put("nodes", json!({"metadata": {"name": format!("other-{number}")}}));
        }
    });
    let cached = Sender::<CachedObjects>::default().subscribe();
    let collection = follow::collection(ApiResource::Nodes, ApiUser::Own, None, ListLimit::default(), cached);
    let server = server.clone();
    let mut reflector = Reflector::new(connect_with(move || client(&server, "own")), collection);
    loop {
        if let Event::Listed(nodes, _) = reflector.next().await? {
            return Ok(nodes.len());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_refused_page_is_repeated_and_not_before_the_api_server_allows_it() {
    let server = cluster("first");
    server.change(|cluster| {
        cluster.refusals.extend([
            busy("limit=500&resource", 3),
            busy("A500", 7),
            busy("A1000", 1),
            busy("A1000", 9),
        ]);
        cluster.refuse("A1000", 503, "ServiceUnavailable");
    });
    assert_eq!(list_in_pages(&server, 1200).await.unwrap(), 1200);

    let cluster = server.cluster();
    let pages: Vec<_> = cluster.requests.iter().filter(|it| it.target.contains("/nodes?limit")).collect();
    assert_eq!(pages.iter().filter(|page| page.answered().unwrap().1 == 200).count(), 3);
    assert!(cluster.refusals.is_empty());
    for pair in pages.windows(2) {
        assert!(pair[0].retry_after.as_ref().is_none_or(|pause| pause.end <= pair[1].at), "{pair:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn page_that_is_always_refused_ends_its_list() {
    let server = cluster("first");
    server.cluster().refusals.extend(vec![busy("continue=", 1); 100]);
    let error = list_in_pages(&server, 600).await.unwrap_err();
    assert!(error.to_string().contains("429"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn list_is_never_older_than_the_watch_or_the_saved_objects() {
    for no_streaming_lists in [false, true] {
        let (server, state) = (cluster("first"), tempfile::tempdir().unwrap());
        server.cluster().no_streaming_lists = no_streaming_lists;
        let first = Fixture::with(&server, Some(&state), ListLimit::default());
        first.until_current(ObjectKind::Namespace).await;
        server.change(|cluster| {
            cluster.stale_namespaces = Some((cluster.version, cluster.all("namespaces").cloned().collect()));
            cluster.delete("namespaces", "shop");
        });
        first.until(ObjectKind::Namespace, |cached| cached.objects.len() == 1).await;

        server.cluster().disrupt(Disruption::Expire);
        sleep(60 * SECOND).await;
        assert_eq!(first.namespaces().state, ObjectsState::Current);
        assert_eq!(first.namespaces().replacements, 1, "the second list has found no change");

        first.objects.keep_saved(async {}).await;
        let second = Fixture::with(&server, Some(&state), ListLimit::default());
        second.until_current(ObjectKind::Namespace).await;
        assert_eq!((second.namespaces().objects.len(), second.namespaces().replacements), (1, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn watch_resumes_without_a_list_in_the_same_cluster() {
    let server = cluster("first");
    let fixture = Fixture::start(&server);
    fixture.until_current(ObjectKind::Namespace).await;
    for disruption in [Disruption::Close, Disruption::Cut, Disruption::Stall] {
        server.change(|cluster| {
            cluster.disrupt(disruption);
            cluster.add_namespace(&format!("{disruption:?}"));
        });
        fixture
            .until(ObjectKind::Namespace, |cached| cached.objects.contains_key(&*format!("{disruption:?}")))
            .await;
    }
    // The certificate authority is renewed.
    fixture.find_other_authorities();
    sleep(10 * SECOND).await;
    assert_eq!(fixture.namespaces().state, ObjectsState::Current);
    assert_eq!(
        requests_for_namespaces(&server).iter().filter(|it| it.contains("sendInitialEvents")).count(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn objects_of_the_former_cluster_are_never_current() {
    // The versions of the new cluster are below or above those of the former one, which may still run.
    for (version, does_former_run) in [(0, false), (1000, false), (0, true), (1000, true)] {
        for kind in ObjectKind::ALL {
            let former = cluster("former");
            former.cluster().version += 500;
            let fixture = Fixture::start(&former);
            fixture.until_current(kind).await;
            sleep(5 * SECOND).await;

            let new = cluster("new");
            new.change(|cluster| {
                cluster.delete("namespaces", "shop");
                cluster.version += version;
                cluster.hanging = Some("/api/");
            });
            *lock(&fixture.server) = new.clone();
            if does_former_run {
                fixture.find_other_authorities();
            } else {
                former.set_unreachable(true);
            }
            fixture.until(kind, |cached| cached.state != ObjectsState::Current).await;
            new.cluster().hanging = None;
            fixture.until_current(kind).await;

            let cached = fixture.objects.get(kind).borrow();
            assert_eq!(cached.objects.values().map(|object| object.uid()).collect::<Vec<_>>(), ["new"]);
            assert!(
                cached.get_or_deleted("shop", &fixture.pods.load()).is_none(),
                "although its pod is known"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cluster_that_is_restored_from_a_backup_is_listed_again() {
    let server = cluster("first");
    server.cluster().add_namespace("lost");
    let fixture = Fixture::start(&server);
    fixture.until_current(ObjectKind::Namespace).await;
    *lock(&fixture.server) = cluster("first");
    server.set_unreachable(true);
    fixture.until(ObjectKind::Namespace, |cached| cached.state != ObjectsState::Current).await;
    fixture.until_current(ObjectKind::Namespace).await;
    assert!(!fixture.namespaces().objects.contains_key("lost"));
}

#[tokio::test(start_paused = true)]
async fn denial_counts_only_once_the_api_server_is_ready() {
    for has_objects in [false, true] {
        let server = cluster("first");
        let fixture = Fixture::start(&server);
        if has_objects {
            fixture.until_current(ObjectKind::Namespace).await;
        }
        server.change(|cluster| {
            cluster.is_starting = true;
            cluster.forbids_server = true;
            cluster.disrupt(Disruption::Cut);
        });
        sleep(20 * SECOND).await;
        let state = fixture.namespaces().state.clone();
        assert!(
            matches!(&state, ObjectsState::Behind(it) if it.contains("starting") && !it.contains("grant")),
            "{state:?}"
        );
        assert_eq!(fixture.namespaces().exist(), has_objects);

        server.cluster().is_starting = false;
        let state = fixture.until(ObjectKind::Namespace, |cached| cached.failures > 0).await;
        assert!(matches!(&state, ObjectsState::Stale(it) if it.is_forbidden && it.reason.contains("grant")));
        server.cluster().forbids_server = false;
        fixture.until_current(ObjectKind::Namespace).await;
        assert_eq!(fixture.namespaces().objects.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn first_client_waits_for_the_confirmed_denial() {
    let server = cluster("first");
    server.cluster().forbids_server = true;
    let state = Fixture::start(&server).objects.get(ObjectKind::Namespace).until_started().await;
    assert!(matches!(&state, ObjectsState::Stale(problem) if problem.is_forbidden), "{state:?}");
}

#[tokio::test(start_paused = true)]
async fn list_beyond_the_memory_is_refused_until_the_limit_is_raised() {
    for no_streaming_lists in [false, true] {
        let server = cluster("first");
        server.change(|cluster| {
            add_namespaces(cluster, 100);
            cluster.no_streaming_lists = no_streaming_lists;
        });
        let memory =
            Arc::new(Mutex::new(MemoryLimit { bytes: RESERVED_BYTES + 100_000, setting: "the limit" }));
        let current = memory.clone();
        let fixture =
            Fixture::with(&server, None, ListLimit::following(move || *lock(&current)).of_namespaces(|| 0));

        let state = fixture.until(ObjectKind::Namespace, |cached| cached.failures > 0).await;
        let advice = "raise the limit, or delete unused namespaces";
        assert!(
            matches!(&state, ObjectsState::Stale(problem) if problem.reason.contains(advice)),
            "{state:?}"
        );
        assert_eq!(fixture.objects.namespace_bytes(), 0);
        fixture.until_current(ObjectKind::Node).await;

        lock(&memory).bytes *= 2;
        fixture.until_current(ObjectKind::Namespace).await;
        assert!(fixture.objects.namespace_bytes() > 50_000);
    }
}
