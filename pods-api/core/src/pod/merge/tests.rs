use super::*;
use crate::pod::testing::PodSketch;

fn pods(sketches: &[(&str, u64)]) -> Vec<SourcePod> {
    sketches
        .iter()
        .map(|(uid, generation)| PodSketch::new(uid).generation(*generation).source_pod())
        .collect()
}

#[test]
fn only_changed_pods_are_returned() {
    let mut sources = SourcePods::default();
    assert_eq!(
        sources.set(SourceId::Manifest, pods(&[("b", 1), ("a", 1), ("c", 1)]), Instant::now()).len(),
        3
    );
    assert_eq!(sources.set(SourceId::Manifest, pods(&[("a", 1), ("b", 1), ("c", 1)]), Instant::now()), []);
    let affected = sources.set(SourceId::Manifest, pods(&[("a", 1), ("b", 2), ("d", 1)]), Instant::now());
    let summary: Vec<_> = affected.iter().map(|(uid, pod)| (uid.as_str(), pod.is_some())).collect();
    assert_eq!(summary, [("b", true), ("c", false), ("d", true)]);
}

#[test]
fn single_pods_are_added_and_removed() {
    let mut sources = SourcePods::default();
    let mut change = |generations: &[(&str, u64)], gone: &[&str]| {
        let gone = gone.iter().map(|&uid| uid.into()).collect::<Vec<PodUid>>();
        let affected = sources.change(SourceId::Manifest, pods(generations), gone, Instant::now());
        affected.iter().map(|(uid, pod)| (uid.to_string(), pod.is_some())).collect::<Vec<_>>()
    };
    let effect = |uid: &str, is_there| (uid.to_owned(), is_there);
    assert_eq!(change(&[("b", 1), ("a", 1)], &[]), [effect("a", true), effect("b", true)]);
    assert_eq!(change(&[("a", 1)], &["unknown"]), []);
    // One update, in which one pod replaces another.
    assert_eq!(change(&[("c", 1)], &["a"]), [effect("a", false), effect("c", true)]);
    assert_eq!(change(&[("b", 2)], &["b"]), [effect("b", true)], "`pods` counts more than `gone`");
}

#[test]
fn equal_pods_of_two_sources_share_a_buffer() {
    let mut sources = SourcePods::default();
    for generation in [1, 2] {
        let addresses = [SourceId::Upstream, SourceId::ApiServer].map(|source| {
            sources.change(source, pods(&[("a", generation)]), Vec::new(), Instant::now());
            sources.known(source, &"a".into()).unwrap().pod.pod.as_ptr()
        });
        assert_eq!(addresses[0], addresses[1]);
    }
}

#[test]
fn last_pod_counts_if_a_uid_occurs_twice() {
    let mut sources = SourcePods::default();
    let affected = sources.set(SourceId::Manifest, pods(&[("a", 1), ("a", 2)]), Instant::now());
    assert_eq!(affected, [("a".into(), pods(&[("a", 2)]).pop())]);
}

#[test]
fn api_server_shows_activity_unless_only_metadata_change() {
    let mut sources = SourcePods::default();
    let (activity, now) = (sources.api_server_activity.clone(), Instant::now());
    assert!(activity.take_changes() && activity.take_changes(), "the API server is not connected");
    sources.connect(SourceId::ApiServer, now);
    assert!(activity.take_changes() && !activity.take_changes());
    let mut shows_activity = |pods: &[PodSketch]| {
        sources.set(SourceId::ApiServer, pods.iter().map(PodSketch::source_pod).collect(), now);
        activity.take_changes()
    };
    assert!(shows_activity(&[PodSketch::new("a")]));
    assert!(!shows_activity(&[PodSketch::new("a").label("new", "label")]));
    assert!(shows_activity(&[PodSketch::new("a").ip("10.0.0.1")]));
    assert!(shows_activity(&[]));
    assert!(!shows_activity(&[]));
    sources.disconnect(SourceId::ApiServer, now);
    assert!(activity.take_changes() && activity.take_changes());
}

#[test]
fn deleted_pods_do_not_return_if_the_kubelet_is_thousands_of_pods_behind() {
    let now = Instant::now();
    let mut sources = SourcePods::default();
    sources.connect(SourceId::ApiServer, now);
    sources.connect(SourceId::Upstream, now);
    let pods: Vec<_> = (0..3_000).map(|number| PodSketch::new(&number.to_string()).source_pod()).collect();
    for pod in &pods {
        sources.change(SourceId::ApiServer, [pod.clone()], Vec::new(), now);
        sources.change(SourceId::ApiServer, [], vec![pod.uid.clone()], now);
    }

    for pod in pods {
        let uid = pod.uid.clone();
        assert_eq!(sources.change(SourceId::Upstream, [pod], Vec::new(), now), [(uid.clone(), None)]);
        sources.change(SourceId::Upstream, [], vec![uid], now);
    }
}
