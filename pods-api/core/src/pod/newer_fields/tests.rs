//! A server with the schema of Kubernetes 1.29 gets real pods of 1.37.
//!
//! The schema is a part of the program. So the test gives each field that 1.29 lacks a number that today's
//! schema lacks, too. The server then knows as little about that field as an old server would.

use std::sync::Arc;

use bytes::Bytes;
use pods_api_proto::k8s::io::api::core::v1;
use pods_api_wire::testing::{encode, renumbered};
use prost::Message as _;
use serde_json::Value;

use crate::pod::status::testing::{RuntimeView, view};
use crate::pod::{ArcCell, ByteMeter, Now, SourceId, SourcePod, StoreConfig, StoreWriter, Update, status_of};

const RECORDING: &str = include_str!("../../../../../xtask/src/run/recording.jsonl");

/// The highest field number in k8s.io/api v0.29.15, for the messages of these pods that have grown since.
const HIGHEST_IN_1_29: [(&str, u32); 6] = [
    ("Container", 24),
    ("ContainerStatus", 11),
    ("PodCondition", 6),
    ("PodSpec", 39),
    ("PodStatus", 16),
    ("VolumeMount", 6),
];

fn as_unknown(pod: &[u8]) -> Bytes {
    renumbered(pod, &|message, number| {
        let is_newer = HIGHEST_IN_1_29.iter().any(|(name, highest)| *name == message && number > *highest);
        if is_newer { number + 1_000 } else { number }
    })
}

/// The runtime that agrees with a status. `None` unless all containers run.
fn runtime_of(status: &v1::PodStatus) -> Option<RuntimeView> {
    let sandbox = view().ready("s").ips(&[status.pod_ip.as_deref()?]);
    let mut entries = status.init_container_statuses.iter().chain(&status.container_statuses);
    entries.try_fold(sandbox, |view, entry| {
        entry.state.as_ref()?.running?;
        Some(
            view.running(entry.name(), entry.container_id().split_once("://")?.1)
                .restarts(entry.restart_count()),
        )
    })
}

#[test]
fn pods_of_a_newer_kubernetes_are_served_whole_and_reported() {
    let mut settled = 0;
    for line in RECORDING.lines() {
        let known = encode(&serde_json::from_str::<Value>(line).unwrap()["object"]);
        let v1::Pod { metadata, status, .. } = v1::Pod::decode(&*known).unwrap();
        let Some(runtime) = runtime_of(&status.unwrap()) else { continue };
        let metadata = metadata.unwrap();
        let serve = |pod: &[u8], runtime: RuntimeView| {
            let published = Arc::new(ArcCell::default());
            let mut store =
                StoreWriter::new(published.clone(), ByteMeter::default(), &StoreConfig::default(), ());
            let pods = vec![SourcePod::new(
                metadata.uid().into(),
                metadata.namespace().into(),
                metadata.name().into(),
                pod,
            )];
            let live = Update::Live { pods: vec![(metadata.uid().into(), runtime.live())] };
            let source = SourceId::ApiServer;
            store.apply([live, Update::Set { source, pods }, Update::Connected(source)], Now::read());
            (published.load().get(metadata.uid()).unwrap().pod(), store.stats.newer_fields.problem())
        };
        assert_eq!(serve(&known, runtime.clone()), (known.clone(), None));

        let newer = as_unknown(&known);
        let (served, problem) = serve(&newer, runtime.clone());
        assert_eq!(served, newer);
        assert!(problem.unwrap().contains("field 1012 of ContainerStatus"));

        // The kernel is ahead of the kubelet.
        let (served, _) = serve(&newer, runtime.event_exit(1));
        assert_ne!(status_of(&served), status_of(&newer));
        assert_eq!(unknown_fields(&served), unknown_fields(&newer));
        settled += 1;
    }
    assert!(settled >= 5, "only {settled} recorded pods run");
}

fn unknown_fields(pod: &[u8]) -> Vec<(&'static str, u32)> {
    let mut fields = Vec::new();
    pods_api_wire::for_each_future_field(pod, &[], &mut |message, number| {
        fields.push((message, number));
    });
    fields
}
