//! The task that makes the reads, on a paused clock, against the fake API server.

use std::path::Path;

use crate::sizing::memory::ListLimit;
use pods_api_fake_apiserver::{FakeApiServer, Refusal};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::pods::{pod, told};
use super::*;
use crate::apiserver::HealthMonitor;
use crate::apiserver::testing::{SECOND, client, connect_with, connector, fake_api_server};
use crate::pod::{ClusterIdentity, ClusterSign};

const READ: &str = "metadata.name%3Dshop";
const NOTHING: [&str; 0] = [];

/// A server with the pod `web` in `shop`, and a watch that has asked for its namespace.
struct Running {
    server: Server,
    watch: MetadataWatcher,
    facts: watch::Sender<ClusterFacts>,
    stop: CancellationToken,
    saver: JoinSet<()>,
    _tasks: JoinSet<()>,
}

impl Running {
    fn start(api: &FakeApiServer, directory: Option<&Path>) -> Self {
        let mut server = Server::with_state(directory);
        server.list_pods(vec![pod("web", "shop", 0)]);
        let watch = server.watch_pods(&WatchOptions::default());

        let [with_token, anonymous] = [api.clone(), api.clone()];
        let api_server = Arc::new(HealthMonitor::new(
            connect_with(move || client(&with_token, "own")),
            connect_with(move || connector(&anonymous)),
        ));
        let facts = watch::Sender::new(ClusterFacts {
            cluster: ClusterIdentity::of(ClusterSign::Authorities(0)),
            ..ClusterFacts::default()
        });
        let sources = PodSources {
            pods: server.snapshots.clone(),
            facts: facts.subscribe(),
            api_server: api_server.clone(),
            authorities: Arc::default(),
            limit: ListLimit::default(),
        };

        let mut tasks = JoinSet::new();
        let hub = server.hub.clone();
        tasks.spawn(async move { hub.metadata().decide_pod_namespaces(sources).await });
        let (objects, pods, changes) = (server.objects.clone(), server.snapshots.clone(), facts.subscribe());
        tasks.spawn(async move { objects.follow(&api_server, changes, &pods, ListLimit::default()).await });
        let stop = CancellationToken::new();
        let (objects, stopped) = (server.objects.clone(), stop.clone().cancelled_owned());
        let saver = JoinSet::from_iter([async move { objects.keep_saved(stopped).await }]);
        Self { server, watch, facts, stop, saver, _tasks: tasks }
    }

    async fn synced(api: &FakeApiServer) -> Self {
        let mut running = Self::start(api, None);
        assert_eq!(running.told_after(SECOND).await, ["web in shop1"]);
        assert_eq!(api.count(READ), 0, "the first list was the read");
        api.cluster().requests.clear();
        running
    }

    async fn told_after(&mut self, time: Duration) -> Vec<String> {
        sleep(time).await;
        told(&mut self.watch)
    }

    /// Returns the events of the first sync. It waits in real time, because the files are read by threads.
    async fn sync(&mut self) -> Vec<String> {
        let mut sync = Vec::new();
        let deadline = Instant::now() + 120 * SECOND;
        while sync.last().is_none_or(|event| event != "Synced") {
            assert!(Instant::now() < deadline, "{sync:?}");
            sleep(SECOND / 100).await;
            sync.extend(events(&mut self.watch));
        }
        sync
    }
}

fn cluster() -> FakeApiServer {
    let api = fake_api_server();
    for name in ["kube-system", "shop"] {
        api.cluster().put("namespaces", object(name, "1", "red"));
    }
    api
}

#[tokio::test(start_paused = true)]
async fn new_pod_causes_one_consistent_read_and_many_share_one() {
    let api = cluster();
    let mut running = Running::synced(&api).await;
    running.server.add(pod("new", "shop", 0));
    assert_eq!(running.told_after(SECOND / 1000).await, ["new in shop1"]);
    let targets: Vec<_> = api.cluster().requests.iter().map(|request| request.target.clone()).collect();
    assert_eq!(targets, [format!("/api/v1/namespaces?fieldSelector={READ}&limit=1")]);

    for number in 0..200 {
        running.server.add(pod(&number.to_string(), "shop", 0));
    }
    sleep(SECOND).await;
    assert_eq!(messages(&mut running.watch).iter().map(|event| event.pod_uids.len()).sum::<usize>(), 200);
    assert_eq!(api.count(READ), 2);
}

#[tokio::test(start_paused = true)]
async fn reads_do_not_depend_on_a_list_that_hangs() {
    let api = cluster();
    api.cluster().hanging = Some("sendInitialEvents");
    assert_eq!(Running::start(&api, None).told_after(11 * SECOND).await, ["web in shop1"]);
    assert_eq!(api.count(READ), 1);
}

#[tokio::test]
async fn first_sync_has_the_namespaces_of_the_pods_without_streaming_lists() {
    let api = cluster();
    api.change(|cluster| {
        cluster.no_streaming_lists = true;
        cluster.hanging = Some(READ);
    });
    let directory = tempfile::tempdir().unwrap();
    // The second start has saved namespaces, but no saved verdict.
    for _ in 0..2 {
        let mut running = Running::start(&api, Some(directory.path()));
        let sync = running.sync().await;
        assert!(sync.contains(&"web in shop1".to_owned()), "{sync:?}");
        running.stop.cancel();
        running.saver.join_next().await;
        std::fs::remove_file(directory.path().join("pod-namespaces")).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn refused_read_is_repeated_when_the_api_server_allows_it() {
    let api = cluster();
    let mut running = Running::synced(&api).await;
    let refusal = Refusal { matches: READ, code: 429, reason: "", message: "busy", retry_after: Some(7) };
    api.cluster().refusals.push_back(refusal);
    running.server.add(pod("new", "shop", 0));
    assert_eq!(running.told_after(6 * SECOND).await, NOTHING);
    assert!(running.server.hub.metadata().read_problem().unwrap().contains("busy"));
    assert_eq!(running.told_after(2 * SECOND).await, ["new in shop1"]);
    assert_eq!((api.count(READ), running.server.hub.metadata().read_problem()), (2, None));
}

#[tokio::test(start_paused = true)]
async fn silent_read_has_a_deadline_and_is_repeated_at_once_after_a_reconnect() {
    let api = cluster();
    let mut running = Running::synced(&api).await;
    api.cluster().hanging = Some(READ);
    running.server.add(pod("new", "shop", 0));
    assert_eq!(running.told_after(300 * SECOND).await, NOTHING);
    assert!((5..12).contains(&api.count(READ)), "{} reads", api.count(READ));

    // Wait until a read has just run into its deadline, so that a long backoff begins.
    let reads = api.count(READ);
    while api.count(READ) == reads {
        sleep(SECOND).await;
    }
    sleep(21 * SECOND).await;
    api.cluster().hanging = None;
    assert_eq!(running.told_after(SECOND).await, NOTHING);
    running.facts.send_modify(|facts| facts.attempts += 1);
    assert_eq!(running.told_after(SECOND / 1000).await, ["new in shop1"]);
}

#[tokio::test(start_paused = true)]
async fn namespace_that_the_watch_lacks_counts_only_if_the_cluster_is_that_of_the_pods() {
    for (cluster_uid, expected) in [("1", &["new in shop2"][..]), ("2", &[])] {
        let api = cluster();
        let mut running = Running::synced(&api).await;
        api.change(|cluster| {
            cluster.holds_events = true;
            cluster.put("namespaces", object("shop", "2", "blue"));
            cluster.put("namespaces", object("kube-system", cluster_uid, "red"));
        });
        running.server.add(pod("new", "shop", 0));
        assert_eq!(running.told_after(60 * SECOND).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_namespace_stops_neither_a_list_nor_a_watch() {
    let api = cluster();
    let odd = json!({"metadata": {"name": "odd", "labels": 5}});
    api.cluster().put("namespaces", odd.clone());
    let mut running = Running::synced(&api).await;
    api.cluster().put("namespaces", odd);
    api.cluster().put("namespaces", object("shop", "1", "blue"));
    sleep(SECOND).await;
    assert_eq!(events(&mut running.watch), ["shop1 blue"]);
}

#[tokio::test]
async fn saved_verdict_is_in_the_first_sync_without_an_api_server_and_without_saved_namespaces() {
    let api = cluster();
    let directory = tempfile::tempdir().unwrap();
    let mut first = Running::start(&api, Some(directory.path()));
    assert!(first.sync().await.contains(&"web in shop1".to_owned()));
    first.stop.cancel();
    first.saver.join_next().await;
    drop(first);

    std::fs::remove_file(directory.path().join("namespaces")).unwrap();
    api.set_unreachable(true);
    let sync = Running::start(&api, Some(directory.path())).sync().await;
    assert_eq!(sync, ["shop1 red", "web in shop1", "Namespace Outdated kube-system1", "Synced"]);
}
