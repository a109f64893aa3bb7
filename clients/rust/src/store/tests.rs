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
fn deleted_pod_is_found_for_two_minutes_and_its_address_for_one() {
    let reads = |store: &Store, now| {
        let (container, ip) = (store.by_container_id("c-a", now), store.by_ip(ADDRESS.into(), now));
        [store.by_uid("a", now), store.by_name("shop", "web", now), container, ip].map(show)
    };
    let (mut store, start) = (Store::default(), Instant::now());
    let [minute, last, later] = [60, 120, 121].map(|seconds| start + Duration::from_secs(seconds));
    store.put(pod("a").into(), start);
    store.remove("a", start);
    assert_eq!(reads(&store, minute), ["a deleted", "a deleted", "a main deleted", "a deleted released"]);
    assert_eq!(reads(&store, last), ["a deleted", "a deleted", "a main deleted", "none"]);
    assert_eq!(store.pods().count(), 0);
    assert_eq!(reads(&store, later), ["none"; 4]);

    // The UID of a static pod can come back. The end of its first life must not evict it.
    assert!(matches!(store.put(pod("a").into(), last), Some(Change::Added(_))));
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
fn owner_of_an_address_needs_the_conditions() {
    let (mut store, now) = (Store::default(), Instant::now());
    store.set_hidden(&HiddenFields::of_rule("uid=0,fields=metadata+spec+status.podIPs+status.phase"));
    store.put(pod("a").into(), now);
    assert_eq!(show(store.by_ip(ADDRESS.into(), now)), "a");
    let error = store.owner_of_ip(ADDRESS.into(), now).unwrap_err().to_string();
    assert!(error.contains("add status.conditions.type+status.conditions.status to"), "{error}");
}

#[test]
fn options_say_how_long_and_how_many_deleted_pods_are_found() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let (mut store, start) =
        (Store::new(&Options::default().keep_deleted(HOUR).max_deleted(2)), Instant::now());
    for uid in ["a", "b", "c"] {
        store.put(pod(uid).into(), start);
        store.remove(uid, start);
    }
    let reads = |now| {
        [store.by_uid("a", now), store.by_container_id("c-b", now), store.by_ip(ADDRESS.into(), now)]
            .map(show)
    };
    assert_eq!(
        reads(start + HOUR),
        ["none", "b main deleted", "none"],
        "another pod can have the address by now"
    );
    assert_eq!(reads(start + HOUR + Duration::from_secs(1)), ["none"; 3]);
}

#[test]
fn namespace_stays_as_long_as_one_of_its_pods() {
    use pods_api_proto::podsapi::v1::{ObjectKind, ObjectMetadata};

    let (mut store, start) = (Store::new(&Options::default().with_namespaces()), Instant::now());
    store.put(pod("a").into(), start);
    store.metadata.put(ObjectKind::Namespace, ObjectMetadata { name: "shop".into(), ..Default::default() });
    store.metadata.remove(ObjectKind::Namespace, "shop");
    store.put(terminating("a").into(), start);
    store.remove("a", start);
    for (seconds, is_known) in [(120, true), (121, false)] {
        let other = crate::fake::PodBuilder::new("other", &seconds.to_string()).build();
        store.put(other.into(), start + Duration::from_secs(seconds));
        assert_eq!(store.metadata.namespace("shop").is_ok(), is_known);
    }
}

#[test]
fn status_shows_the_runs_of_its_two_ids() {
    let runs = |rule: &str, states: &[(&str, &str, i32)]| {
        let (mut store, now) = (Store::default(), Instant::now());
        store.set_hidden(&HiddenFields::of_rule(rule));
        for (id, last, restarts) in states {
            let mut pod = pod("a");
            let status = &mut pod.status.get_or_insert_default().container_statuses[0];
            (status.container_id, status.restart_count) = (Some((*id).into()), Some(*restarts));
            status.last_state.get_or_insert_default().terminated.get_or_insert_default().container_id =
                Some((*last).into());
            store.put(pod.into(), now);
        }
        [0, 1, 2].map(|run| {
            let path = format!("shop_web_a/main/{run}.log");
            let found = store.by_log_path(crate::LogPath::parse(&path).unwrap(), now).unwrap();
            found.container_id.as_deref().unwrap_or_default().to_owned()
        })
    };
    assert_eq!(runs("", &[("c", "b", 2)]), ["", "b", "c"]);
    assert_eq!(runs("", &[("b", "b", 1)]), ["", "b", ""], "the container waits for its next run");
    // The kubelet has lost the container, and may have counted a restart for that.
    assert_eq!(runs("", &[("", "b", 2)]), ["", "", ""]);
    assert_eq!(runs("", &[("b", "", 1), ("b", "", 2)]), ["", "b", ""]);
    assert_eq!(
        runs("uid=0,fields=metadata+status.containerStatuses.containerID", &[("c", "", 0)]),
        ["", "", ""]
    );
}

#[test]
fn sync_holds_no_more_deleted_pods_than_the_cache_keeps() {
    let retention = Retention { time: Duration::from_secs(4), pods: 2 };
    let mut deleted = VecDeque::new();
    for (seconds_ago, held) in [(5, 0), (3, 1), (2, 2), (1, 2)] {
        let pod = Arc::new(Pod::default());
        retention.collect(&mut deleted, pod.clone(), Duration::from_secs(seconds_ago));
        assert_eq!(deleted.len(), held);
        assert!(deleted.back().is_none_or(|(last, _)| Arc::ptr_eq(last, &pod)));
    }
}
