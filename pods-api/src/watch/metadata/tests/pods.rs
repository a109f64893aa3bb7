//! Watches that ask for the namespace of each pod.

use pods_api_proto::k8s::io::api::core::v1::Pod;
use prost::Message as _;
use tokio::task::{JoinSet, yield_now};

use super::*;

const CURRENT: &str = "Namespace Current kube-system1";

impl Server {
    fn watch_pods(&self, options: &WatchOptions) -> MetadataWatcher {
        let request = MetadataRequest {
            kinds: vec![Namespace],
            has_pod_namespaces: true,
            ..MetadataRequest::default()
        };
        self.hub.subscribe_to_metadata(options, request, Waker::noop()).unwrap()
    }

    /// Opens a watch, and returns what it tells about pods.
    fn told(&self) -> Vec<String> {
        told(&mut self.watch_pods(&WatchOptions::default()))
    }

    /// Puts a pod into `shop`. It terminates if it has a grace period.
    fn put_special_pod(&mut self, uid: &str, source: &str, grace_seconds: Option<i64>) {
        let mut sent = PodSketch::new(uid).namespace("shop").source_pod();
        let mut pod = Pod::decode(sent.pod).unwrap();
        let metadata = pod.metadata.as_mut().unwrap();
        metadata.annotations.insert("kubernetes.io/config.source".into(), source.into());
        if grace_seconds.is_some() {
            metadata.deletion_timestamp.get_or_insert_default().seconds = Some(1);
            metadata.deletion_grace_period_seconds = grace_seconds;
        }
        sent.pod = pod.encode_to_vec().into();
        let update = Update::Changes { source: SourceId::Manifest, pods: vec![sent], gone: Vec::new() };
        self.writer.apply([update], self.now);
    }

    fn make_shop_again(&mut self) {
        self.delete_namespace(&object("shop", "1", "red"));
        self.change(Namespace, &object("shop", "2", "blue"));
    }

    fn interrupt_namespaces(&self) {
        self.objects.get(Namespace).fail(FollowProblem { reason: "cut off".into(), is_forbidden: false });
    }
}

fn told(watch: &mut MetadataWatcher) -> Vec<String> {
    events(watch).into_iter().filter(|event| event.contains(" in ") || event.starts_with("forget")).collect()
}

#[test]
fn old_pod_keeps_its_namespace_also_in_a_later_watch() {
    let mut server = Server::with_namespaces();
    let mut watch = server.watch_pods(&WatchOptions::default());
    assert_eq!(events(&mut watch), ["shop1 red", "web in shop1", CURRENT, "Synced"]);
    server.change(Namespace, &object("shop", "1", "green"));
    server.remove_pod("web");
    assert_eq!(events(&mut watch), ["shop1 green"]);
    server.make_shop_again();
    server.put_pod("new", "shop", "web");
    assert_eq!(events(&mut watch), ["shop2 blue", "new in shop2"]);

    let mut later = server.watch_pods(&WatchOptions::default());
    later.fill();
    let old = std::iter::from_fn(|| later.next_event().unwrap()).find(|event| event.pod_uids == ["web"]);
    assert_eq!(old.unwrap().object.as_ref().unwrap().labels["team"], "green");
    assert_eq!(server.told(), ["web in shop1", "new in shop2"]);
    assert_eq!(
        events(&mut server.watch(&[Namespace])),
        ["shop2 blue", CURRENT, "Synced"],
        "it has not asked"
    );

    server.expire_tombstones();
    assert_eq!(events(&mut watch), ["forget web"]);
}

#[tokio::test(start_paused = true)]
async fn namespaces_are_noted_while_no_watch_is_open() {
    let mut server = Server::with_namespaces();
    let hub = server.hub.clone();
    let _relay = JoinSet::from_iter([async move { hub.metadata().relay().await }]);
    assert_eq!(server.told(), ["web in shop1"]);
    server.put_pod("job", "shop", "job");
    for pod in ["job", "web"] {
        server.remove_pod(pod);
    }
    yield_now().await;
    server.make_shop_again();
    yield_now().await;
    assert_eq!(server.told(), ["job web in shop1"]);
}

#[test]
fn pod_that_was_deleted_before_the_first_watch_has_no_namespace() {
    let mut server = Server::with_namespaces();
    server.put_special_pod("forced", "api", Some(0));
    server.remove_pod("web");
    server.make_shop_again();
    server.put_special_pod("ending", "api", Some(30));
    assert_eq!(server.told(), ["forced web in ?", "ending in shop2"]);
}

#[test]
fn only_a_static_pod_moves_to_the_next_namespace() {
    let mut server = Server::with_namespaces();
    server.put_special_pod("static", "file", None);
    server.put_pod("forced", "shop", "web");
    let mut watch = server.watch_pods(&WatchOptions::default());
    assert_eq!(told(&mut watch), ["forced static web in shop1"]);
    server.put_special_pod("forced", "api", Some(0));
    server.delete_namespace(&object("shop", "1", "red"));
    assert_eq!(told(&mut watch), [""; 0]);
    server.change(Namespace, &object("shop", "2", "blue"));
    assert_eq!(told(&mut watch), ["web in ?", "static in shop2"], "an active pod can be of either");
}

#[test]
fn pod_that_comes_to_a_terminating_namespace_waits_for_the_next_change() {
    let mut server = Server::with_namespaces();
    server.remove_pod("web");
    let mut watch = server.watch_pods(&WatchOptions::default());
    told(&mut watch);
    let mut terminating = object("shop", "1", "red");
    terminating["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z".into();
    server.change(Namespace, &terminating);
    for pod in ["old", "new"] {
        server.put_special_pod(pod, "api", None);
    }
    assert_eq!(told(&mut watch), [""; 0]);
    server.put_special_pod("old", "api", Some(30));
    assert_eq!(told(&mut watch), ["old in shop1"]);
    server.make_shop_again();
    assert_eq!(told(&mut watch), ["new in shop2"]);
}

#[tokio::test(start_paused = true)]
async fn pods_that_come_before_the_news_of_their_namespaces_wait_for_them() {
    let mut server = Server::with_namespaces();
    let mut watch = server.watch_pods(&WatchOptions::default());
    told(&mut watch);
    server.interrupt_namespaces();
    told(&mut watch);
    for (pod, namespace) in [("new", "shop"), ("brief", "shop"), ("teller", "bank")] {
        server.put_pod(pod, namespace, "web");
    }
    for pod in ["web", "brief", "teller"] {
        server.remove_pod(pod);
    }
    server.apply(Namespace, Event::Watching);
    assert_eq!(told(&mut watch), [""; 0]);
    server.make_shop_again();
    assert_eq!(told(&mut watch), [""; 0]);
    advance(Duration::from_secs(1)).await;
    assert_eq!(server.told(), ["brief in ?", "teller in bank1", "web in shop1", "new in shop2"]);
    assert_eq!(told(&mut watch), ["brief in ?", "teller in bank1", "new in shop2"]);
}

#[tokio::test(start_paused = true)]
async fn old_pods_whose_news_come_late_never_get_the_new_namespace() {
    let mut server = Server::with_namespaces();
    let hub = server.hub.clone();
    let _relay = JoinSet::from_iter([async move { hub.metadata().relay().await }]);
    let mut watch = server.watch_pods(&WatchOptions::default());
    told(&mut watch);
    server.facts.send_modify(|facts| facts.feed = PodFeed::Failed);
    server.make_shop_again();
    yield_now().await;
    server.facts.send_modify(|facts| facts.feed = PodFeed::Current);
    server.put_pod("brief", "shop", "web");
    yield_now().await;
    for pod in ["brief", "web"] {
        server.remove_pod(pod);
    }
    server.put_pod("new", "shop", "web");
    assert_eq!(told(&mut watch), [""; 0]);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(told(&mut watch), ["brief in ?", "new in shop2"]);
}

#[tokio::test(start_paused = true)]
async fn restored_pod_has_the_restored_namespace_until_a_list_has_another() {
    let mut server = Server::new();
    server.put_pod("web", "shop", "web");
    server.put_pod("teller", "bank", "web");
    server.facts.send_modify(|facts| facts.has_only_saved_pods = true);
    // A cache that has objects without a list is like one that has restored them.
    server.objects.get(Namespace).start(&"n1".into());
    for name in ["shop", "bank"] {
        server.change(Namespace, &object(name, "1", "red"));
    }
    server.interrupt_namespaces();
    let mut watch = server.watch_pods(&WatchOptions::default());
    assert_eq!(told(&mut watch), ["teller in bank1", "web in shop1"]);

    server.list(Namespace, &[object("shop", "2", "blue"), object("bank", "1", "red")]);
    assert_eq!(told(&mut watch), ["forget web"]);
    server.facts.send_modify(|facts| facts.has_only_saved_pods = false);
    server.remove_pod("web");
    told(&mut watch);
    advance(Duration::from_secs(1)).await;
    assert_eq!(server.told(), ["web in ?", "teller in bank1"]);
}

#[tokio::test(start_paused = true)]
async fn current_pod_does_not_get_a_restored_namespace() {
    let mut server = Server::new();
    server.put_pod("web", "shop", "web");
    server.objects.get(Namespace).start(&"n1".into());
    server.change(Namespace, &object("shop", "1", "red"));
    server.interrupt_namespaces();
    let mut watch = server.watch_pods(&WatchOptions::default());
    assert_eq!(told(&mut watch), [""; 0]);

    server.list(Namespace, &[object("shop", "2", "blue")]);
    told(&mut watch);
    advance(Duration::from_secs(1)).await;
    assert_eq!(server.told(), ["web in shop2"]);
}

#[test]
fn watch_tells_only_of_selected_pods_and_only_while_the_namespaces_are_known() {
    let mut server = Server::with_namespaces();
    server.put_pod("db", "shop", "db");
    let selector = Some(Arc::new(Selector::parse("app=db").unwrap()));
    let mut watch = server.watch_pods(&WatchOptions { selector, ..WatchOptions::default() });
    assert_eq!(told(&mut watch), ["db in shop1"]);
    server.put_pod("teller", "bank", "web");
    server.put_pod("web", "shop", "db");
    server.put_pod("db", "shop", "web");
    assert_eq!(events(&mut watch), ["forget db", "web in shop1"]);

    server.objects.get(Namespace).fail(FollowProblem { reason: "grant it".into(), is_forbidden: true });
    assert_eq!(events(&mut watch), ["-shop1", "forget web", "Namespace Forbidden"]);
    server.list(Namespace, &[object("shop", "1", "blue")]);
    assert_eq!(events(&mut watch), ["shop1 blue", "web in shop1", "Namespace Current"]);
}

#[test]
fn deleted_node_stays_for_the_watches_that_ask() {
    let mut server = Server::new();
    let watch = |server: &Server| {
        let request =
            MetadataRequest { kinds: vec![Node], has_deleted_node: true, ..MetadataRequest::default() };
        server.hub.subscribe_to_metadata(&WatchOptions::default(), request, Waker::noop()).unwrap()
    };
    let mut early = watch(&server);
    server.list(Node, &[object("n1", "", "red")]);
    events(&mut early);
    let deleted = server.with_next_version(&object("n1", "", "red"));
    server.apply(Node, Event::Deleted(deleted));
    assert_eq!(events(&mut early), [""; 0]);
    assert_eq!(events(&mut watch(&server)), ["n1 red", "Node Current", "Synced"]);
    assert_eq!(events(&mut server.watch(&[Node])), ["Node Current", "Synced"]);

    server.objects.get(Node).fail(FollowProblem { reason: "grant it".into(), is_forbidden: true });
    assert_eq!(events(&mut early), ["-n1", "Node Forbidden"]);
}

#[test]
fn node_of_a_former_cluster_does_not_stay() {
    let mut server = Server::new();
    let request = MetadataRequest { kinds: vec![Node], has_deleted_node: true, ..MetadataRequest::default() };
    let mut watch =
        server.hub.subscribe_to_metadata(&WatchOptions::default(), request, Waker::noop()).unwrap();
    for is_deleted_first in [false, true] {
        server.list(Node, &[object("n1", "", "red")]);
        events(&mut watch);
        if is_deleted_first {
            let deleted = server.with_next_version(&object("n1", "", "red"));
            server.apply(Node, Event::Deleted(deleted));
        }
        server.list(Node, &[]);
        assert_eq!(events(&mut watch), ["-n1"]);
    }
}
