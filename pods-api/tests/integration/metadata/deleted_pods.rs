//! What a client that starts late learns about deleted pods and their namespaces.

use std::collections::HashMap;

use pods_api_client::{Cache, Options, Pod, PodExt as _};
use pods_api_proto::podsapi::v1::metadata_event::Type;
use pods_api_proto::podsapi::v1::{MetadataEvent, WatchMetadataRequest};
use pods_api_proto::v1alpha1::{EventType, WatchPodsEvent, WatchPodsRequest};
use prost::Message;
use tokio::runtime::Runtime;

use super::*;
use crate::raw;

const PASSWORD: &str = "swordfish";

/// Starts a cache, and waits for its first sync.
fn cache(runtime: &Runtime, server: &Server) -> Cache {
    runtime.block_on(async {
        let cache = Cache::start(Options::default().socket(server.socket()).with_namespaces());
        cache.wait_for_sync(TIMEOUT).await.unwrap();
        cache
    })
}

fn until_deleted(server: &Server, pods: f64) {
    eventually("the deletions", TIMEOUT, || {
        (server.metric("pods_api_tombstones") == Some(pods)).then_some(())
    });
}

/// Returns the messages of a watch, up to the one that `is_last`.
fn read<M: Message + Default>(
    server: &Server,
    path: &str,
    request: &impl Message,
    headers: &[(&str, &str)],
    is_last: impl Fn(&M) -> bool,
) -> Vec<M> {
    let mut client = RawClient::connect(&server.socket());
    let stream = client.call(path, &request.encode_to_vec(), headers);
    let (mut answers, mut messages) = (HashMap::new(), Vec::new());
    while !messages.last().is_some_and(&is_last) {
        client.read_until(&[stream], messages.len() + 1, &mut answers);
        messages.push(M::decode(answers[&stream].split().0[messages.len()]).unwrap());
    }
    messages
}

fn sync(server: &Server, with_deleted: bool, headers: &[(&str, &str)]) -> Vec<WatchPodsEvent> {
    let is_last = |event: &WatchPodsEvent| event.r#type() == EventType::InitialSyncComplete;
    let mut events = read(server, raw::WATCH, &WatchPodsRequest { with_deleted }, headers, is_last);
    events.pop();
    events
}

/// The pods whose namespaces a watch tells. `None` if it says that it tells none.
fn told_pods(server: &Server) -> Option<Vec<String>> {
    let request = WatchMetadataRequest { kinds: vec![Namespace.into()], with_pods: true };
    let events = read(server, WATCH, &request, &[], |event: &MetadataEvent| event.r#type() == Type::Status);
    let has_pods = events.last().unwrap().status.as_ref().unwrap().has_pods;
    let pods: Vec<_> = events.into_iter().flat_map(|event| event.pod_uids).collect();
    assert!(has_pods || pods.is_empty(), "{pods:?}");
    has_pods.then_some(pods)
}

#[test]
fn new_cache_has_a_deleted_pod_with_the_namespace_that_it_had() {
    let cluster = Cluster::new();
    cluster.label_shop("red");
    let server = cluster.start(&[]);
    let runtime = Runtime::new().unwrap();
    let team =
        |cache: &Cache, uid| Some(cache.namespace_of(&cache.by_uid(uid)?.pod).ok()?.labels["team"].clone());
    let early = cache(&runtime, &server);
    eventually("the namespace", TIMEOUT, || team(&early, "web"));

    cluster.api_server.change(|cluster| cluster.delete("pods", "web"));
    until_deleted(&server, 1.0);
    cluster.api_server.change(|cluster| {
        cluster.delete("namespaces", "shop");
        cluster.put(
            "namespaces",
            json!({"metadata": {"name": "shop", "uid": "shop-2", "labels": {"team": "blue"}}}),
        );
    });
    eventually("the next namespace", TIMEOUT, || {
        early.namespace("shop").ok().filter(|shop| shop.uid == "shop-2")
    });
    cluster.api_server.change(|cluster| cluster.create("new"));
    eventually("the next pod", TIMEOUT, || team(&early, "new"));

    for cache in [early, cache(&runtime, &server)] {
        assert!(cache.by_name("shop", "pod-web").unwrap().is_deleted);
        assert_eq!(["web", "new"].map(|uid| team(&cache, uid).unwrap()), ["red", "blue"]);
    }
}

#[test]
fn deleted_pods_come_only_on_request_and_as_the_caller_saw_them() {
    for (options, headers, expected) in [
        ("", &[][..], &["teller", "web"][..]),
        ("", &[("x-pods-api-labels", "app=web"), ("x-kubernetes-fieldmask", "spec.nodeName")], &["web"]),
        (",namespaces=shop,methods=watch,profile=no-env", &[], &["web"]),
        (",namespaces=shop,methods=watch", &[("x-pods-api-namespace", "bank")], &[]),
        (",fields=metadata.uid+status", &[("x-kubernetes-fieldmask", "spec,status")], &["teller", "web"]),
    ] {
        let cluster = Cluster::new();
        let container = json!({"name": "app", "env": [{"name": "PASSWORD", "value": PASSWORD}]});
        let metadata =
            json!({"namespace": "shop", "name": "pod-web", "uid": "web", "labels": {"app": "web"}});
        let web = json!({"metadata": metadata, "spec": {"nodeName": "node-1", "containers": [container]}});
        cluster.api_server.cluster().put("pods", web);
        let server = cluster.start(&["--allow", &rule(options)]);
        let lived = sync(&server, true, headers);
        for (count, uid) in [(1.0, "teller"), (2.0, "web")] {
            cluster.api_server.change(|cluster| cluster.delete("pods", uid));
            until_deleted(&server, count);
        }

        assert_eq!(sync(&server, false, headers), [], "{options}");
        let deleted = sync(&server, true, headers);
        assert!(deleted.iter().all(|event| event.r#type() == EventType::Deleted));
        assert!(deleted.iter().map(|event| &event.pod).eq(lived.iter().map(|event| &event.pod)), "{options}");
        let pods: Vec<_> = deleted.into_iter().map(|event| Pod::decode(event.pod).unwrap()).collect();
        assert_eq!(pods.iter().map(Pod::uid).collect::<Vec<_>>(), expected, "{options}");
        assert_eq!(format!("{pods:?}").contains(PASSWORD), options.is_empty() && headers.is_empty());
    }
}

#[test]
fn age_of_a_deleted_pod_grows() {
    let cluster = Cluster::new();
    let server = cluster.start(&[]);
    let before = Instant::now();
    cluster.api_server.change(|cluster| cluster.delete("pods", "web"));
    until_deleted(&server, 1.0);
    let age = || sync(&server, true, &[]).last().unwrap().deleted_ms_ago;
    let first = age();
    let later = eventually("a higher age", TIMEOUT, || Some(age()).filter(|age| *age > first));
    assert!(u128::from(later) <= before.elapsed().as_millis());
}

#[test]
fn namespaces_of_pods_are_told_only_as_far_as_the_rule_shows_the_pods() {
    for (options, expected) in [
        (",namespaces=shop,methods=watch+metadata", Some(vec!["web".to_owned()])),
        (",methods=metadata", None),
        (",methods=watch+metadata,fields=metadata.uid", None),
        (",methods=watch+metadata,fields=metadata.namespace", None),
    ] {
        let cluster = Cluster::new();
        let server = cluster.start(&["--allow", &rule(options)]);
        MetadataFollower::new(&server.socket(), &[Namespace]).until_state(State::Current);
        assert_eq!(told_pods(&server), expected, "{options}");
        for uid in ["teller", "web"] {
            cluster.api_server.change(|cluster| cluster.delete("pods", uid));
        }
        until_deleted(&server, 2.0);
        assert_eq!(told_pods(&server), expected, "{options}");
    }
}
