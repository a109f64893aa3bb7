//! Saved pods that the first list lacks.

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_wire::annotations::CONFIG_SOURCE;
use prost::Message as _;

use super::*;

fn pod(uid: &str) -> SourcePod {
    PodSketch::new(uid).source_pod()
}

fn static_pod(uid: &str) -> SourcePod {
    let mut decoded = v1::Pod::decode(&*pod(uid).pod).unwrap();
    decoded.metadata.get_or_insert_default().annotations.insert(CONFIG_SOURCE.into(), "file".into());
    SourcePod { pod: decoded.encode_to_vec().into(), ..pod(uid) }
}

#[test]
fn saved_pod_becomes_a_deleted_one_only_if_another_shows_that_the_cluster_is_the_same() {
    for (listed, is_deleted_pod) in [(None, false), (Some("new"), false), (Some("stays"), true)] {
        let mut fixture = Fixture::new();
        let updates = [
            Update::Shown(vec![pod("gone"), pod("stays"), static_pod("etcd")]),
            Update::Set { source: SourceId::Manifest, pods: vec![static_pod("etcd")] },
            Update::Set { source: SourceId::ApiServer, pods: listed.map(pod).into_iter().collect() },
        ];
        fixture.writer.apply(updates, fixture.now);

        let snapshot = fixture.published.load();
        assert!(snapshot.get("etcd").is_some());
        assert_eq!(snapshot.tombstones().get("gone").is_some(), is_deleted_pod, "{listed:?}");
        let events = fixture.events.0.lock().unwrap().concat();
        assert_eq!(events.iter().any(|(_, uid, _)| uid == "gone"), is_deleted_pod, "{listed:?}");
    }
}
