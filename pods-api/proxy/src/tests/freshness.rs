//! The evidence that the cache is stale, and that it has caught up.

use super::*;

#[tokio::test(start_paused = true)]
async fn one_refusal_of_the_source_is_no_evidence() {
    for feeds in [&[PodFeed::Rejected][..], &[PodFeed::Rejected, PodFeed::Failed]] {
        let node = Node::start(&[]);
        for feed in feeds {
            node.set_feed(*feed);
            sleep(60 * SECOND).await;
        }
        assert_eq!(node.source(LIST).await, "cache", "{feeds:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn refusals_of_an_api_server_that_starts_are_no_evidence() {
    let node = Node::start(&[]);
    node.get(LIST).await;
    sleep(60 * SECOND).await;
    node.server.cluster().is_starting = true;
    node.reject_source().await;
    sleep(30 * SECOND).await;
    node.server.cluster().is_starting = false;
    sleep(300 * SECOND).await;
    assert_eq!(node.source(LIST).await, "cache");
}

#[tokio::test(start_paused = true)]
async fn new_watch_of_the_source_gets_time_to_catch_up() {
    let node = Node::start(&[]);
    node.reject_source().await;
    sleep(60 * SECOND).await;
    node.set_feed(PodFeed::Current);
    for expected in ["API server", "cache"] {
        sleep(3 * SECOND / 2).await;
        assert_eq!(node.source(LIST).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn each_failure_of_the_source_causes_a_health_check() {
    let node = Node::start(&[]);
    for _ in 0..2 {
        node.set_feed(PodFeed::Current);
        sleep(60 * SECOND).await;
        let before = node.server.count("/readyz");
        node.set_feed(PodFeed::Failed);
        sleep(SECOND).await;
        assert_eq!(node.server.count("/readyz"), before + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn end_of_the_source_fulfils_no_condition() {
    let (_, mut values) = watch::channel(false);
    assert!(timeout(SECOND, crate::freshness::until(&mut values, |value| *value)).await.is_err());
}
