//! Tests of the namespaces, the Node and the cluster's UID in a cache.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use pods_api_client::fake::{self, PodBuilder};
use pods_api_client::{Cache, Error, MetadataChange, MetadataChanges, ObjectMetadata, PodExt as _, Status};
use pods_api_proto::podsapi::v1::ObjectKind::{self, Namespace, Node};
use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_proto::podsapi::v1::metadata_event::Type;
use pods_api_proto::podsapi::v1::{KindStatus, MetadataEvent};
use tokio::time::timeout;
use tokio_stream::StreamExt as _;

use crate::TIMEOUT;
use crate::memory::without_allocation;
use crate::server::{FakeServer, MetadataCall};

fn object(name: &str, tenant: &str) -> ObjectMetadata {
    ObjectMetadata {
        name: name.into(),
        labels: [("tenant".into(), tenant.into())].into(),
        ..Default::default()
    }
}

fn updated(kind: ObjectKind, name: &str, tenant: &str) -> MetadataEvent {
    let object = Some(object(name, tenant));
    MetadataEvent { r#type: Type::Updated.into(), kind: kind.into(), object, ..Default::default() }
}

fn told(name: &str, tenant: &str, pod: &str) -> MetadataEvent {
    let r#type = Type::PodNamespace.into();
    MetadataEvent { r#type, pod_uids: vec![pod.into()], ..updated(Namespace, name, tenant) }
}

fn status(kind: ObjectKind, state: State, reason: &str, cluster_uid: &str) -> MetadataEvent {
    let status = KindStatus {
        state: state.into(),
        reason: reason.into(),
        cluster_uid: cluster_uid.into(),
        has_pods: true,
    };
    MetadataEvent {
        r#type: Type::Status.into(),
        kind: kind.into(),
        status: Some(status),
        ..Default::default()
    }
}

fn synced() -> MetadataEvent {
    MetadataEvent { r#type: Type::Synced.into(), ..Default::default() }
}

async fn send((_, sender): &MetadataCall, events: impl IntoIterator<Item = MetadataEvent>) {
    for event in events {
        sender.send(Ok(event)).await.unwrap();
    }
}

async fn expect(changes: &mut MetadataChanges, expected: &[&str]) {
    let tenant =
        |object: Option<Arc<ObjectMetadata>>| object.map_or("none".into(), |it| it.labels["tenant"].clone());
    for expected in expected {
        let change = match timeout(TIMEOUT, changes.next()).await.unwrap().unwrap() {
            MetadataChange::Namespace(name, namespace) => format!("{name} {}", tenant(namespace)),
            MetadataChange::Node(node) => format!("node {}", tenant(node)),
            MetadataChange::ClusterUid(uid) => format!("cluster {}", uid.unwrap_or_default()),
            other => panic!("{other:?}"),
        };
        assert_eq!(change, *expected);
    }
}

#[tokio::test]
async fn cache_follows_namespaces_and_the_node_over_a_lost_connection() {
    let mut server = FakeServer::start();
    let cache = Cache::start(server.options().with_namespaces().with_node().labels("app"));
    let mut changes = cache.metadata_changes();
    let pods = server.accept("0").await;
    pods.sync(&[PodBuilder::new("shop", "web").build()], 1).await;
    cache.changes().recv().await.unwrap();
    let call = server.metadata_calls.recv().await.unwrap();
    assert_eq!(call.0.metadata().get("x-pods-api-labels").unwrap(), "app");

    // One kind does not wait for the other, but the first sync waits for both.
    send(&call, [updated(Node, "node-1", "all"), status(Node, State::Current, "", "")]).await;
    expect(&mut changes, &["node all"]).await;
    assert!(matches!(cache.wait_for_sync(Duration::ZERO).await, Err(Error::MetadataStale(_))));
    send(&call, [updated(Namespace, "other", "b"), updated(Namespace, "shop", "a")]).await;
    send(&call, [told("shop", "a", "shop/web")]).await;
    send(&call, [status(Namespace, State::Current, "", "c1"), synced()]).await;
    cache.wait_for_sync(TIMEOUT).await.unwrap();
    assert!(cache.metadata_stale().is_none());
    let (shop, missing, node, uid) = without_allocation(|| {
        (cache.namespace("shop"), cache.namespace("missing"), cache.node(), cache.cluster_uid())
    });
    assert_eq!([&*shop.unwrap(), &node.unwrap()], [&object("shop", "a"), &object("node-1", "all")]);
    assert!(matches!(missing, Err(Error::NotKnown(_))) && &*uid.unwrap() == "c1");
    let [own, other] = ["web", "other"].map(|name| PodBuilder::new("shop", name).build());
    let found = without_allocation(|| [&own, &other].map(|pod| cache.namespace_of(pod).is_ok()));
    assert_eq!(found, [true, false]);
    expect(&mut changes, &["cluster c1", "other b", "shop a"]).await;
    send(&call, [updated(Namespace, "shop", "a2")]).await;
    expect(&mut changes, &["shop a2"]).await;

    // The next server has lost both namespaces, and the cache has a pod in one of them.
    drop(call);
    let call = server.metadata_calls.recv().await.unwrap();
    assert!(matches!(cache.metadata_stale(), Some(Error::Call(_))));
    send(&call, [updated(Node, "node-1", "all"), status(Node, State::Current, "", "")]).await;
    send(&call, [status(Namespace, State::Outdated, "an outage", "c1")]).await;
    expect(&mut changes, &["other none"]).await;
    assert_eq!(*cache.namespace("shop").unwrap(), object("shop", "a2"));
    assert_eq!(cache.metadata_stale().unwrap().to_string(), "an outage");
    send(&call, [status(Node, State::Forbidden, "grant list", "")]).await;
    expect(&mut changes, &["node none"]).await;
}

#[tokio::test]
async fn pods_work_if_namespaces_are_not_known() {
    for (reason, answer) in [
        ("install pods-api 0.12.0", vec![Err(Status::unimplemented("unknown service"))]),
        ("add metadata", vec![Err(Status::permission_denied("add metadata"))]),
        ("grant list", vec![Ok(status(Namespace, State::Forbidden, "grant list", "")), Ok(synced())]),
    ] {
        let mut server = FakeServer::start();
        let cache = Cache::start(server.options().with_namespaces());
        let pods = server.accept("0").await;
        pods.sync(&[], 1).await;
        let (request, events) = server.metadata_calls.recv().await.unwrap();
        assert_eq!(request.get_ref().kinds, [i32::from(Namespace)]);
        assert!(request.get_ref().with_pods);
        for event in answer {
            events.send(event).await.unwrap();
        }
        cache.wait_for_sync(TIMEOUT).await.unwrap();
        for error in [cache.namespace("shop").unwrap_err(), cache.cluster_uid().unwrap_err()] {
            assert!(matches!(&error, Error::NotKnown(text) if text.contains(reason)), "{error}");
        }
        assert!(cache.stale().is_none() && cache.metadata_stale().unwrap().to_string().contains(reason));
        assert_eq!(cache.node().unwrap_err().to_string(), "not known: call Options::with_node");
    }
}

#[tokio::test]
async fn fake_cache_can_be_given_namespaces_and_the_node() {
    let (cache, writer) = fake::cache([]);
    cache.wait_for_sync(Duration::ZERO).await.unwrap();
    assert!(cache.node().is_err() && cache.metadata_stale().is_none());
    writer.put_namespace(object("shop", "a"));
    writer.put_node(object("node-1", "all"));
    writer.set_cluster_uid("c1");
    let mut changes = cache.metadata_changes();
    expect(&mut changes, &["cluster c1", "node all", "shop a"]).await;
    writer.delete_namespace("shop");
    writer.set_metadata_stale(Some(Error::NoMetadata));
    expect(&mut changes, &["shop none"]).await;
    assert!(matches!(cache.metadata_stale(), Some(Error::NoMetadata)));
}

#[test]
fn fake_cache_never_waits_and_knows_the_namespaces_of_its_pods() {
    let [old, new] = ["old", "new"].map(|name| PodBuilder::new("shop", name).build());
    let (cache, writer) = fake::cache([old.clone()]);
    let mut changes = cache.changes();
    let context = &mut Context::from_waker(Waker::noop());
    assert!(pin!(changes.recv()).poll(context).is_ready());
    for tenant in ["first", "second"] {
        writer.put_namespace(ObjectMetadata { uid: tenant.into(), ..object("shop", tenant) });
        writer.delete(old.uid());
    }
    writer.put(new.clone());
    assert_eq!([old, new].map(|pod| cache.namespace_of(&pod).unwrap().uid.clone()), ["first", "second"]);
}

#[tokio::test]
async fn denied_agent_works_once_it_is_admitted() {
    let mut server = FakeServer::start();
    let cache = Cache::start(server.options().with_namespaces());
    let mut changes = cache.changes();
    server.reject(Status::permission_denied("no rule")).await;
    assert!(changes.recv().await.unwrap_err().is_refusal());

    // The call for the metadata is denied later, so its own pause has not ended when the pods sync.
    skip(Duration::from_secs(1)).await;
    let (_, events) = server.metadata_calls.recv().await.unwrap();
    events.send(Err(Status::permission_denied("no rule"))).await.unwrap();
    while !cache.metadata_stale().unwrap().is_refusal() {
        tokio::task::yield_now().await;
    }
    skip(Duration::from_secs(29)).await;

    let pods = server.accept("0").await;
    pods.sync(&[PodBuilder::new("shop", "web").build()], 1).await;
    let call = server.metadata_calls.recv().await.unwrap();
    send(&call, [updated(Namespace, "shop", "a"), told("shop", "a", "shop/web")]).await;
    send(&call, [status(Namespace, State::Current, "", "c1"), synced()]).await;
    let added = timeout(TIMEOUT, changes.recv()).await.unwrap().unwrap();
    cache.wait_for_sync(TIMEOUT).await.unwrap();
    assert_eq!(*cache.namespace_of(added.pod()).unwrap(), object("shop", "a"));
}

async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[test]
fn metadata_is_stale_when_the_cache_has_ended() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let cache = runtime.block_on(async { Cache::start(FakeServer::start().options().with_node()) });
    drop(runtime);
    assert!(cache.metadata_stale().unwrap().to_string().contains("has ended"));
}
