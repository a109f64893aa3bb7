//! Tests of the start with pods that an earlier process saved.

use pods_api_core::state;

use super::state::mirror;
use super::*;

/// Saves the pods `a` and `b` and the mirror pod of `static`.
async fn saved() -> tempfile::TempDir {
    let fixture = Fixture::start(prepare);
    fixture.eventually_equal().await;
    let directory = tempfile::tempdir().unwrap();
    let store = fixture.store();
    let pods = store.pods.values().map(|pod| &*pod.pod);
    state::save(directory.path(), &NodeName::from(NODE), pods).unwrap();
    drop(store);
    directory
}

fn prepare(cluster: &mut Cluster) {
    cluster.create("a");
    cluster.create("b");
    cluster.put("pods", mirror("m", "static"));
}

fn config_with(directory: &tempfile::TempDir) -> ApiServerConfig {
    ApiServerConfig {
        saved_pods: state::SavedPods::load(directory.path(), &NodeName::from(NODE), &Default::default())
            .unwrap(),
        ..config()
    }
}

#[tokio::test(start_paused = true)]
async fn saved_pods_are_sent_while_the_api_server_is_unavailable() {
    let directory = saved().await;
    let fixture = Fixture::with_config(config_with(&directory), |cluster| {
        prepare(cluster);
        // More than the source sends before the test removes the rest.
        (0..100).for_each(|_| cluster.refuse("/", 503, "ServiceUnavailable"));
    });
    fixture.eventually("the saved pods", |fixture| fixture.store().has_set).await;
    assert_eq!(fixture.store().pods.keys().collect::<Vec<_>>(), ["a", "b", "static"]);
    fixture.eventually("saved pods in the report", |fixture| fixture.report().saved_at.is_some()).await;
    fixture.server.change(|cluster| {
        cluster.delete("pods", "a");
        cluster.create("c");
        cluster.refusals.clear();
    });
    fixture.eventually_equal().await;
    let store = fixture.store();
    assert_eq!((store.changes, &*store.removed), (2, &["a".to_owned()][..]));
    assert_eq!(fixture.report().saved_at, None);
}

#[tokio::test(start_paused = true)]
async fn saved_pods_are_sent_if_the_api_server_does_not_respond() {
    let fixture = Fixture::with_config(config_with(&saved().await), |cluster| cluster.hanging = Some(""));
    sleep(2 * SECOND).await;
    assert_eq!(fixture.store().pods.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn saved_pods_are_sent_whatever_keeps_the_api_server_from_listing_pods() {
    let directory = saved().await;
    for (path, code) in
        [("/pods", 429), ("/pods", 500), ("/pods", 403), ("/pods", 410), ("/", 401), ("/", 404)]
    {
        let fixture = Fixture::with_config(config_with(&directory), |cluster| {
            (0..100).for_each(|_| cluster.refuse(path, code, "Refused"));
        });
        fixture.eventually("saved pods in the report", |fixture| fixture.report().saved_at.is_some()).await;
        assert_eq!(fixture.store().pods.keys().collect::<Vec<_>>(), ["a", "b", "static"], "{path}: {code}");
    }
}

#[tokio::test(start_paused = true)]
async fn saved_pods_are_sent_while_the_first_list_does_not_end() {
    let fixture =
        Fixture::with_config(config_with(&saved().await), |cluster| cluster.drops_initial_bookmark = true);
    sleep(2 * SECOND).await;
    assert_eq!(fixture.store().pods.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn pods_of_a_known_node_are_listed_although_the_node_cannot_be_read() {
    let fixture = Fixture::with_config(config_with(&saved().await), |cluster| {
        cluster.create("new");
        (0..100).for_each(|_| cluster.refuse("/nodes/", 500, "InternalError"));
    });
    fixture.eventually_equal().await;
}

#[tokio::test(start_paused = true)]
async fn saved_pods_are_not_sent_if_the_api_server_responds() {
    let directory = saved().await;
    let fixture = Fixture::with_config(config_with(&directory), |cluster| cluster.create("new"));
    fixture.eventually_equal().await;
    assert_eq!((fixture.store().changes, fixture.report().saved_at), (1, None));
}
