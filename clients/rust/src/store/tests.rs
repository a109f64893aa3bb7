//! Tests of the rules by which pods are found.

use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime};

use super::*;
use crate::k8s::io::api::core::v1::{ContainerStatus, PodIp};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);

fn container(name: &str, id: &str) -> ContainerStatus {
    ContainerStatus {
        name: Some(name.into()),
        container_id: Some(format!("cri-o://{id}")),
        ..Default::default()
    }
}

/// A pod that has the same name and address as all others.
fn pod(uid: &str) -> Pod {
    let mut pod = Pod::default();
    let metadata = pod.metadata.get_or_insert_default();
    [metadata.namespace, metadata.name, metadata.uid] = ["shop", "web", uid].map(|text| Some(text.into()));
    let status = pod.status.get_or_insert_default();
    status.pod_i_ps = vec![PodIp { ip: Some(ADDRESS.to_string()) }];
    status.container_statuses = vec![container("main", &format!("c-{uid}"))];
    pod
}

fn finished(uid: &str, seconds_ago: u64) -> Pod {
    let mut pod = pod(uid);
    let status = pod.status.get_or_insert_default();
    status.phase = Some("Failed".into());
    let end = status.container_statuses[0].state.get_or_insert_default().terminated.get_or_insert_default();
    let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() - seconds_ago;
    end.finished_at.get_or_insert_default().seconds = Some(seconds.cast_signed());
    pod
}

fn terminating(uid: &str) -> Pod {
    let mut pod = pod(uid);
    pod.metadata.get_or_insert_default().deletion_timestamp.get_or_insert_default();
    pod
}

fn show(found: Option<Match>) -> String {
    let Some(found) = found else { return "none".into() };
    let marks = [found.is_deleted.then_some("deleted"), found.is_address_released.then_some("released")];
    let words = [Some(found.pod.uid()), found.container_name.as_deref()].into_iter().chain(marks);
    words.flatten().collect::<Vec<_>>().join(" ")
}

#[test]
fn address_leads_to_its_owner_or_else_the_last_one() {
    let mut on_host = pod("a");
    on_host.spec.get_or_insert_default().host_network = Some(true);
    for (a, b, expected) in [
        (pod("a"), finished("b", 0), "a"),
        (pod("a"), terminating("b"), "a"),
        (terminating("a"), finished("b", 0), "a"),
        (finished("a", 0), finished("b", 30), "a released"),
        (on_host, finished("b", 120), "none"),
        (pod("a"), pod("b"), "none"),
    ] {
        for (pods, ip) in [([&a, &b], ADDRESS.into()), ([&b, &a], ADDRESS.to_ipv6_mapped().into())] {
            let (mut store, now) = (Store::default(), Instant::now());
            store.replace(pods.map(|pod| Arc::new(pod.clone())).into(), now);
            assert_eq!(show(store.by_ip(ip, now)), expected);
        }
    }
}

#[test]
fn deleted_pod_is_found_for_a_minute() {
    let reads = |store: &Store, now| {
        let (container, ip) = (store.by_container_id("c-a", now), store.by_ip(ADDRESS.into(), now));
        [store.by_uid("a", now), store.by_name("shop", "web", now), container, ip].map(show)
    };
    let (mut store, start) = (Store::default(), Instant::now());
    let [last, later] = [60, 61].map(|seconds| start + Duration::from_secs(seconds));
    store.put(pod("a").into(), start);
    store.remove("a", start);
    assert_eq!(reads(&store, last), ["a deleted", "a deleted", "a main deleted", "a deleted released"]);
    assert_eq!(store.pods().count(), 0);
    assert_eq!(reads(&store, later), ["none"; 4]);

    // The UID of a static pod can come back. The end of its first life must not evict it.
    assert_eq!(store.put(pod("a").into(), last), Some(Change::Added(pod("a").into())));
    store.put(terminating("b").into(), later);
    assert_eq!(reads(&store, later), ["a", "a", "a main", "a"]);
    assert_eq!(store.by_name("other", "web", later), None);
}

#[test]
fn containers_of_all_kinds_and_the_last_former_ones_are_found() {
    let (mut store, now) = (Store::default(), Instant::now());
    for number in 0..34 {
        let (mut pod, mut init) = (pod("a"), container("init", ""));
        init.last_state.get_or_insert_default().terminated.get_or_insert_default().container_id =
            Some("i".into());
        let status = pod.status.get_or_insert_default();
        status.container_statuses = vec![container("main", &number.to_string())];
        status.init_container_statuses = vec![init];
        status.ephemeral_container_statuses = vec![container("debug", "e")];
        store.put(pod.into(), now);
    }
    let found = ["", "0", "1", "i", "cri-o://e"].map(|id| show(store.by_container_id(id, now)));
    assert_eq!(found, ["none", "none", "a main", "a init", "a debug"]);
}

#[test]
fn hidden_fields_never_lead_to_a_wrong_pod() {
    let (mut store, now) = (Store::default(), Instant::now());
    let reads = |store: &Store| {
        [
            store.by_name("shop", "web", now),
            store.by_container_id("c-a", now),
            store.by_ip(ADDRESS.into(), now),
        ]
        .map(show)
    };
    store.set_hidden(&HiddenFields::of_rule("uid=0,fields=metadata.name+metadata.namespace+status.podIPs"));
    store.put(pod("a").into(), now);
    assert_eq!(reads(&store), ["a", "none", "none"]);
    store.put(pod("b").into(), now);
    assert_eq!(reads(&store), ["none"; 3], "either pod can be the terminating one");
    store.replace(Vec::new(), now);
    store.set_hidden(&HiddenFields::default());
    assert_eq!(reads(&store), ["none"; 3], "the deleted pods can have used the host's network");
}

#[test]
fn pod_without_its_sandbox_does_not_compete_for_its_address() {
    use crate::fake::{self, PodBuilder};
    use crate::k8s::io::api::core::v1::PodCondition;

    let ip = "10.0.0.7".parse().unwrap();
    let [mut lost, next] =
        ["lost", "next"].map(|name| PodBuilder::new("shop", name).ip(ip).container("c", name).build());
    let (kind, status) = (Some("PodReadyToStartContainers".into()), Some("False".into()));
    lost.status.as_mut().unwrap().conditions.push(PodCondition {
        r#type: kind,
        status,
        ..Default::default()
    });
    let (pods, writer) = fake::cache([lost]);
    assert!(pods.by_ip(ip).unwrap().is_address_released);
    writer.put(next.clone());
    assert_eq!(pods.by_ip(ip), Some(Match::new(next)));
}
