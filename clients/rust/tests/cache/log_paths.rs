//! Tests of what a log shipper asks of a cache. The Go library has the same table of paths.

use pods_api_client::PodExt as _;
use pods_api_client::fake::{self, PodBuilder};
use pods_api_client::k8s::io::api::core::v1::{Container, ContainerStatus, EphemeralContainer};

use crate::memory::without_allocation;

/// Replaces each `{TEXT*N}` by N times the text.
fn expand(line: &str) -> String {
    let mut parts = line.split('{');
    let mut expanded = parts.next().unwrap().to_owned();
    for part in parts {
        let (repeated, rest) = part.split_once('}').unwrap();
        let (text, count) = repeated.split_once('*').unwrap();
        expanded += &(text.repeat(count.parse().unwrap()) + rest);
    }
    expanded
}

#[test]
fn table_of_log_paths() {
    let (cache, writer) = fake::cache([]);
    let table = include_str!("../../../go/podsapi/testdata/log_paths.txt");
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(expand) {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["pod", namespace, name, uid, ref containers @ ..] => {
                let mut pod = PodBuilder::new(namespace, name).uid(uid).build();
                for (index, container) in containers.iter().enumerate() {
                    let (name, ids) = container.split_once('=').unwrap();
                    for (id, run) in ids.split(',').zip(0..) {
                        let statuses = &mut pod.status.get_or_insert_default().container_statuses;
                        statuses.truncate(index);
                        statuses.push(ContainerStatus {
                            name: Some(name.into()),
                            container_id: Some(format!("containerd://{id}")),
                            restart_count: Some(run),
                            ..Default::default()
                        });
                        writer.put(pod.clone());
                    }
                }
            }
            [path, uid, name, id] => {
                let read = || cache.by_log_path(path);
                let found = if id == "-" { read() } else { without_allocation(read) };
                let actual = found.as_ref().map_or([None; 3], |found| {
                    [Some(found.pod.uid()), found.container_name.as_deref(), found.container_id.as_deref()]
                });
                assert_eq!(actual.map(|word| word.unwrap_or("-")), [uid, name, id], "{path}");
            }
            _ => panic!("{line}"),
        }
    }
}

#[test]
fn containers_of_all_kinds_are_found_by_their_names() {
    let mut pod = PodBuilder::new("shop", "web").container("a", "1").build();
    let container = |name: &str| Container {
        name: Some(name.into()),
        image: Some(format!("{name}:1")),
        ..Default::default()
    };
    let mut ephemeral = EphemeralContainer::default();
    let common = ephemeral.ephemeral_container_common.get_or_insert_default();
    (common.name, common.image) = (Some("c".into()), Some("c:1".into()));
    let spec = pod.spec.get_or_insert_default();
    (spec.containers, spec.init_containers) = (vec![container("a")], vec![container("b")]);
    spec.ephemeral_containers = vec![ephemeral];
    let named = |name: &str| vec![ContainerStatus { name: Some(name.into()), ..Default::default() }];
    let status = pod.status.get_or_insert_default();
    (status.init_container_statuses, status.ephemeral_container_statuses) = (named("b"), named("c"));

    for name in ["a", "b", "c"] {
        assert_eq!(*pod.container_spec(name).unwrap(), container(name));
        assert_eq!(pod.container_status(name).unwrap().name(), name);
    }
    assert!(pod.container_spec("d").is_none() && pod.container_status("d").is_none());
}
