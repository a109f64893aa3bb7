use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::PodExt as _;
use crate::entry::RETENTION;
use crate::fake::{self, PodBuilder};
use crate::k8s::io::api::core::v1;
use crate::k8s::io::apimachinery::pkg::apis::meta::v1::OwnerReference;

fn pods() -> Cache {
    fake::cache(["web", "debug"].map(|name| PodBuilder::new("shop", name).uid(name).build())).0
}

fn container(id: &str, pod: &str, name: &str, namespaces: [u64; 3]) -> Container {
    let mut container = Container::default();
    (container.id, container.pod_uid, container.name) = (id.into(), pod.into(), name.into());
    [container.mount_namespace, container.network_namespace, container.pid_namespace] = namespaces;
    container
}

fn named(found: Option<ContainerMatch>) -> String {
    let Some(found) = found else { return String::new() };
    found.container.iter().fold(found.pod.name().to_owned(), |pod, it| format!("{pod}/{}", it.name))
}

#[test]
fn key_names_only_what_it_identifies() {
    let first = [
        container("0123456789ab00", "web", "", [0, 1, 2]),
        container("0123456789ab11", "web", "a", [3, 0, 4]),
    ];
    let (cache, writer) = fake::container_cache(pods(), first);
    assert_eq!([1, 0].map(|inode| named(cache.by_network_namespace(inode))), ["web", ""]);
    assert_eq!([2, 4].map(|inode| named(cache.by_pid_namespace(inode))), ["web", "web/a"]);
    assert_eq!(
        ["0123456789ab", "containerd://0123456789ab1"].map(|id| named(cache.by_id(id))),
        ["", "web/a"]
    );
    writer.put(container("b", "web", "b", [0, 0, 4]));
    writer.put(container("c", "debug", "c", [3, 0, 0]));
    assert_eq!([cache.by_pid_namespace(4), cache.by_mount_namespace(3)].map(named), ["web", ""]);
}

#[test]
fn pod_has_its_containers_and_each_its_image() {
    let mut pod = PodBuilder::new("shop", "web").uid("web").build();
    let of_spec = |name: &str| v1::Container {
        name: Some(name.into()),
        image: Some(format!("{name}:1")),
        ..Default::default()
    };
    let spec = pod.spec.get_or_insert_default();
    (spec.containers, spec.init_containers) = (vec![of_spec("a")], vec![of_spec("b")]);
    let containers =
        [("2", "web", "b"), ("1", "web", "a"), ("0", "web", ""), ("3", "web", "a"), ("4", "other", "a")];
    let containers = containers.map(|(id, pod, name)| container(id, pod, name, [0; 3]));
    let (cache, writer) = fake::container_cache(fake::cache([pod]).0, containers);
    writer.remove("3");
    writer.put(Container { image: "a:0".into(), ..container("5", "web", "a", [0; 3]) });
    let found: Vec<_> = cache.containers_of("web").iter().filter_map(|it| cache.by_id(&it.id)).collect();
    assert_eq!(
        found.iter().map(ContainerMatch::image).collect::<Vec<_>>(),
        [None, Some("a:1"), Some("b:1"), Some("a:0")]
    );
}

/// The model reuses five inodes at once, and loses the events while it is disconnected.
#[test]
fn model_of_containers_has_no_wrong_answer() {
    for seed in 0..20 {
        let (mut random, mut now) = (fastrand::Rng::with_seed(seed), tokio::time::Instant::now());
        let (cache, writer) = ContainerCache::without_task(pods());
        let (mut changes, mut handled) = (cache.changes(), BTreeSet::new());
        let (mut running, mut last_seen) = (BTreeMap::new(), BTreeMap::new());
        for cgroup in 1..300_u64 {
            now += Duration::from_secs(1);
            let (inode, id) = (random.u64(1..=5), cgroup.to_string());
            let mut new = container(&id, "web", &id, [inode, 0, 0]);
            new.cgroup_ids = vec![cgroup];
            let old = running.insert(inode, StoredContainer { container: new.into(), is_removed: false });
            let was_connected = cache.stale().is_none();
            let is_connected = was_connected != (random.u8(..8) == 0);
            writer.change(|store| match (was_connected, is_connected) {
                (true, true) => {
                    old.iter().for_each(|old| store.remove(&old.container.id, now));
                    store.put(&running[&inode], now);
                }
                (false, true) => store.replace(running.values().cloned().collect(), now),
                (_, false) => {}
            });
            writer.problem.send_replace((!is_connected).then_some(Error::NotSynced));
            if is_connected && random.bool() {
                while let Some(change) = changes.try_recv() {
                    match change {
                        ContainerChange::Updated(it) => assert!(handled.insert(it.id.clone())),
                        ContainerChange::Removed(it) => assert!(handled.remove(&it.id)),
                    }
                }
                assert_eq!(
                    handled,
                    running.values().map(|it| it.container.id.clone()).collect(),
                    "seed {seed}"
                );
            }
            for (inode, StoredContainer { container, .. }) in &running {
                let expected = if is_connected { format!("web/{}", container.id) } else { String::new() };
                assert_eq!(named(cache.by_mount_namespace(*inode)), expected, "seed {seed}");
                last_seen.extend(is_connected.then_some((container.cgroup_ids[0], now)));
            }
            last_seen.retain(|_, at| now - *at <= RETENTION);
            assert!(
                last_seen.keys().all(|id| named(cache.by_cgroup_id(*id)) == format!("web/{id}")),
                "seed {seed}"
            );
        }
        assert!((1..300).filter_map(|id| cache.by_cgroup_id(id)).count() < 80, "seed {seed}");
    }
}

#[test]
fn workload_follows_the_names_of_controllers() {
    for (kind, name, expected) in [
        ("ReplicaSet", "web-5d", ("Deployment", "web")),
        ("ReplicaSet", "web-2", ("ReplicaSet", "web-2")),
        ("Job", "a-b-29977200", ("CronJob", "a-b")),
        ("Job", "a-20261231", ("Job", "a-20261231")),
        ("ReplicaSet", "shop-7c", ("Rollout", "shop")),
        ("ReplicationController", "api-3", ("DeploymentConfig", "api")),
        ("ReplicationController", "db-3", ("ReplicationController", "db-3")),
        ("Node", "n", ("Pod", "p")),
    ] {
        let mut pod = PodBuilder::new("shop", "p").build();
        let metadata = pod.metadata.as_mut().unwrap();
        let labels =
            [("pod-template-hash", "5d"), ("rollouts-pod-template-hash", "7c"), ("deploymentconfig", "api")];
        metadata.labels.extend(labels.map(|(key, value)| (key.into(), value.into())));
        let owner = OwnerReference {
            kind: Some(kind.into()),
            name: Some(name.into()),
            controller: Some(true),
            ..Default::default()
        };
        metadata.owner_references.push(owner);
        assert_eq!(pod.workload(), expected);
    }
}
