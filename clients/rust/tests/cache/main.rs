//! Tests of a cache at a server that fails when the test wants it to.

#![allow(clippy::unwrap_used, reason = "test code that clippy takes for the product's")]

mod log_paths;
mod memory;
mod metadata;
mod server;

use std::time::Duration;

use pods_api_client::fake::{self, PodBuilder};
use pods_api_client::{Cache, Change, Changes, Client, Error, Key, Options, Pod, PodExt as _, Status, Watch};
use pods_api_proto::v1alpha1::EventType::{Added, Deleted, Modified, Unspecified};
use pods_api_proto::v1alpha1::WatchPodsEvent;
use prost::Message as _;
use server::{FakeCall, FakeServer};
use tokio::time::timeout;
use tokio_stream::StreamExt as _;

const TIMEOUT: Duration = Duration::from_secs(60);

fn pod(uid: &str, name: &str) -> Pod {
    let mut pod = Pod::default();
    let metadata = pod.metadata.get_or_insert_default();
    (metadata.uid, metadata.name) = (Some(uid.into()), Some(name.into()));
    pod
}

async fn expect(changes: &mut Changes, expected: &[&str]) {
    for expected in expected {
        let change = match timeout(TIMEOUT, changes.next()).await.unwrap().unwrap() {
            Ok(Change::Added(pod)) => format!("add {}", pod.name()),
            Ok(Change::Modified { old, new }) => format!("modify {} {}", old.name(), new.name()),
            Ok(Change::Deleted(pod)) => format!("delete {}", pod.name()),
            Err(error) => error.to_string(),
        };
        assert_eq!(change, *expected);
    }
}

/// Adds a pod, and waits until the cache has it.
async fn catch_up(cache: &Cache, call: &FakeCall, name: &str) {
    call.send(Added, &pod(name, name), 2).await;
    let mut changes = cache.changes();
    while timeout(TIMEOUT, changes.recv()).await.unwrap().unwrap().pod().name() != name {}
}

#[tokio::test]
async fn cache_resumes_or_replaces_its_pods_at_once() {
    let mut server = FakeServer::start();
    let cache = Cache::start(server.options().fields(["metadata.labels"]));
    let mut changes = cache.changes();
    server.reject(Status::failed_precondition("not ready")).await;
    let call = server.accept("0").await;
    assert!(call.mask.as_ref().unwrap().contains(",metadata.ownerReferences,"));
    let undecodable = WatchPodsEvent { r#type: Added.into(), pod: "no pod".into(), ..Default::default() };
    call.events.send(Ok(undecodable)).await.unwrap();
    call.sync(&[pod("a", "a1"), pod("b", "b1")], 5).await;
    cache.wait_for_sync(Duration::MAX).await.unwrap();
    expect(&mut changes, &["add a1", "add b1"]).await;
    call.send(Unspecified, &Pod::default(), 7).await;
    drop(call);

    let call = server.accept("7").await;
    call.send(Modified, &pod("a", "a2"), 8).await;
    expect(&mut changes, &["modify a1 a2"]).await;
    assert!(cache.stale().is_none());
    drop(call);

    server.reject(Status::out_of_range("expired")).await;
    server.accept("0").await.send(Added, &pod("h", "of half a sync"), 0).await;
    let call = server.accept("0").await;
    assert!(cache.stale().is_some());
    assert_eq!(cache.list().len(), 2);
    call.sync(&[pod("b", "b1"), pod("c", "c1")], 20).await;
    expect(&mut changes, &["delete a2", "add c1"]).await;
    call.send(Added, &pod("w", "without a revision"), 0).await;
    drop(call);

    let call = server.accept("0").await;
    drop((cache, changes));
    timeout(TIMEOUT, call.events.closed()).await.expect("the watch ends with its cache");
}

#[tokio::test]
async fn only_a_cache_asks_for_deleted_pods() {
    let mut server = FakeServer::start();
    let cache = Cache::start(server.options());
    let call = server.accept("0").await;
    assert!(call.with_deleted);
    for (uid, deleted_ms_ago) in [("old", 121_000), ("job", 1)] {
        let pod = pod(uid, uid).encode_to_vec().into();
        let event = WatchPodsEvent { r#type: Deleted.into(), pod, revision: 0, deleted_ms_ago };
        call.events.send(Ok(event)).await.unwrap();
    }
    call.sync(&[], 1).await;
    cache.wait_for_sync(TIMEOUT).await.unwrap();
    assert_eq!(["old", "job"].map(|uid| cache.by_uid(uid).map(|found| found.is_deleted)), [None, Some(true)]);

    let _without = Cache::start(server.options().max_deleted(0));
    let call = server.accept("0").await;
    assert!(!call.with_deleted);
    let mut watch = Watch::new(server.options());
    let (_, call) = tokio::join!(watch.recv(), server.accept("0"));
    assert!(!call.with_deleted);
}

#[tokio::test]
async fn slow_reader_gets_one_change_for_each_pod() {
    let mut server = FakeServer::start();
    let cache = Cache::start(server.options());
    let (mut changes, call) = (cache.changes(), server.accept("0").await);
    call.sync(&[pod("a", "a1"), pod("b", "b1")], 1).await;
    expect(&mut changes, &["add a1", "add b1"]).await;
    let first = [(Modified, "a2"), (Modified, "b2"), (Added, "c1"), (Deleted, "c"), (Deleted, "b")];
    for (kind, name) in first.into_iter().chain([(Deleted, "a"), (Added, "a3")]) {
        call.send(kind, &pod(&name[..1], name), 2).await;
    }
    catch_up(&cache, &call, "last").await;
    expect(&mut changes, &["modify a1 a3", "delete b2", "add last"]).await;
}

#[tokio::test]
async fn refusals_reach_the_caller() {
    let mut server = FakeServer::start();
    let options = server.options();
    let start = |field| Cache::start(options.clone().fields([field]));
    let refusal = async |cache: Cache| cache.wait_for_sync(Duration::MAX).await.unwrap_err().to_string();
    assert!(refusal(start("spec\n")).await.contains("invalid field mask"));

    let cache = start("spek");
    server.reject(Status::invalid_argument("no such field")).await;
    expect(&mut cache.changes(), &[&refusal(cache).await]).await;

    let cache = start("spec");
    server.accept("0").await.sync(&[pod("", "hidden")], 1).await;
    assert!(refusal(cache).await.contains("add metadata.uid"));

    let (mut changes, call) = (start("*").changes(), server.accept("0").await);
    assert_eq!(call.mask, None);
    call.sync(&[pod("a", "a1")], 1).await;
    drop(call);
    server.reject(Status::permission_denied("no rule")).await;
    expect(&mut changes, &["add a1", "no rule (PermissionDenied)"]).await;
}

#[tokio::test]
async fn missing_server_is_no_refusal_and_the_error_says_what_to_do() {
    let options = Options::default().socket(FakeServer::start().directory.path().join("missing"));
    let error = Watch::new(options.clone()).recv().await.unwrap_err();
    assert!(error.to_string().contains("(os error 2); check that pods-api runs"), "{error}");
    // Other threads can run the futures, too.
    let wait = tokio::spawn(async { Cache::start(options).wait_for_sync(Duration::ZERO).await });
    assert!(!error.is_refusal() && !wait.await.unwrap().unwrap_err().is_refusal());
}

#[tokio::test]
async fn lookup_that_begins_without_a_server_waits_for_it() {
    let server = FakeServer::start();
    let [socket, later] = ["socket", "later"].map(|name| server.directory.path().join(name));
    let client = Client::new(Options::default().socket(&later));
    for wait in [Duration::ZERO, Duration::from_millis(1)] {
        assert!(matches!(client.lookup(Key::Pid(1), wait).await, Err(Error::Connect { .. })));
    }
    let mut waiting = std::pin::pin!(client.lookup(Key::Pid(1), TIMEOUT));
    assert!(timeout(Duration::from_millis(10), &mut waiting).await.is_err());
    std::fs::rename(socket, later).unwrap();
    // This server lacks the call.
    assert!(matches!(waiting.await, Err(Error::Unsupported)));
}

#[tokio::test]
async fn at_the_kubelet_only_a_sync_removes_a_pod_and_lookups_are_unsupported() {
    let mut server = FakeServer::start();
    server.is_kubelet = true;
    let cache = Cache::start(server.options());
    let (mut changes, first) = (cache.changes(), server.accept("0").await);
    first.sync(&[pod("a", "finished")], 0).await;
    first.send(Deleted, &pod("a", "finished"), 0).await;
    first.send(Modified, &pod("b", "forced"), 0).await;
    expect(&mut changes, &["add finished"]).await;
    let second = server.accept("0").await;
    assert_eq!(cache.list().iter().map(|pod| pod.name()).collect::<Vec<_>>(), ["finished"]);
    assert!(cache.stale().is_none());
    second.sync(&[], 0).await;
    expect(&mut changes, &["delete finished"]).await;

    let client = Client::new(server.options());
    let found = tokio::spawn(async move { client.lookup(Key::Pid(1), Duration::MAX).await }).await.unwrap();
    assert!(matches!(found, Err(Error::Unsupported)), "{found:?}");
}

#[tokio::test]
async fn restarted_kubelet_with_only_static_pods_removes_no_other_pod() {
    let of_file = |name| PodBuilder::new("", name).annotation("kubernetes.io/config.source", "file").build();
    let mut server = FakeServer::start();
    server.is_kubelet = true;
    let cache = Cache::start(server.options());
    let mut changes = cache.changes();
    server.accept("0").await.sync(&[pod("a", "api"), of_file("old")], 0).await;
    expect(&mut changes, &["add api", "add old"]).await;
    server.reject(Status::failed_precondition("Kubelet is initializing")).await;
    for _ in 0..2 {
        server.accept("0").await.sync(&[of_file("new")], 0).await;
    }
    let call = server.accept("0").await;
    expect(&mut changes, &["delete old", "add new"]).await;
    assert!(matches!(cache.stale(), Some(Error::OnlyStaticPods)), "{:?}", cache.stale());
    call.sync(&[of_file("new"), pod("b", "other")], 0).await;
    expect(&mut changes, &["delete api", "add other"]).await;
    assert!(cache.stale().is_none());
}

#[tokio::test]
async fn reader_learns_when_it_has_had_the_initial_pods() {
    let initial = async |changes: &mut Changes| {
        let mut names = Vec::new();
        while let Some(change) = timeout(TIMEOUT, changes.recv_initial()).await.unwrap().unwrap() {
            names.push(change.pod().name().to_owned());
        }
        names
    };
    for names in [&[][..], &["a", "b"]] {
        let mut server = FakeServer::start();
        let cache = Cache::start(server.options());
        let (mut early, call) = (cache.changes(), server.accept("0").await);
        call.sync(&names.iter().map(|name| pod(name, name)).collect::<Vec<_>>(), 1).await;
        assert_eq!(initial(&mut early).await, names);
        let mut late = cache.changes();
        catch_up(&cache, &call, "later").await;
        assert_eq!(initial(&mut late).await, names);
        expect(&mut late, &["add later"]).await;
    }
}

#[tokio::test]
async fn fake_cache_can_be_stale_and_outlives_its_writer() {
    let (cache, writer) = fake::cache([pod("a", "a1")]);
    writer.set_stale(Some(Error::Call(Status::permission_denied("no rule"))));
    expect(&mut cache.changes(), &["add a1", "no rule (PermissionDenied)"]).await;
    writer.set_stale(None);
    drop(writer);
    assert!(cache.stale().is_none(), "{:?}", cache.stale());
}
