//! Saved pods whose text is not UTF-8.

use pods_api_proto::k8s::io::api::core::v1;
use prost::Message as _;

use super::*;

#[test]
fn saved_pod_is_served_with_valid_text() {
    let mut saved = PodSketch::new("a").label("cut", "~").source_pod();
    saved.pod = saved.pod.iter().map(|byte| if *byte == b'~' { 0xe8 } else { *byte }).collect();
    let mut fixture = Fixture::new();
    fixture.writer.apply([Update::Saved { pods: vec![saved] }], fixture.now);
    let served = v1::Pod::decode(fixture.published.load().get("a").unwrap().pod()).unwrap();
    assert_eq!(served.metadata.unwrap().labels["cut"], "\u{fffd}");
}
