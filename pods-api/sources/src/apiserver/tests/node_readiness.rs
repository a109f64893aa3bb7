//! Tests of the polls of the Node's condition `Ready`.

use std::collections::BTreeSet;

use crossbeam::channel::{self, Receiver};
use pods_api_core::pod::outage::NodeReadiness::{self, Reported, Unknown, Unread};
use pods_api_core::pod::outage::OutageReport;
use serde_json::json;

use super::*;
use crate::apiserver::NodeReadinessLink;

fn set_ready(cluster: &mut Cluster, status: &str) {
    let conditions =
        json!([{"type": "DiskPressure", "status": "False"}, {"type": "Ready", "status": status}]);
    cluster.put(
        "nodes",
        json!({"metadata": {"name": NODE, "uid": "node-uid"}, "status": {"conditions": conditions}}),
    );
}

async fn start() -> (Fixture, watch::Sender<OutageReport>, Receiver<NodeReadiness>) {
    let (report, reports) = watch::channel(OutageReport::default());
    let (readings, received) = channel::unbounded();
    let config =
        ApiServerConfig { node_readiness: Some(NodeReadinessLink { reports, readings }), ..config() };
    let fixture = Fixture::with_config(config, |cluster| set_ready(cluster, "True"));
    fixture.eventually_equal().await;
    (fixture, report, received)
}

#[tokio::test(start_paused = true)]
async fn node_is_polled_only_while_the_store_needs_it() {
    let (fixture, report, received) = start().await;
    sleep(45 * SECOND).await;
    assert_eq!(received.try_iter().collect::<Vec<_>>(), [Reported]);
    assert_eq!(fixture.server.count("/nodes/"), 1);

    fixture.server.change(|cluster| set_ready(cluster, "Unknown"));
    report.send_modify(|report| report.needs_node = true);
    // Events of pods neither delay nor hasten the polls.
    let mut seconds = Vec::new();
    for second in 0..180 {
        fixture.server.change(|cluster| cluster.create(&format!("pod-{second}")));
        sleep(SECOND).await;
        for readiness in received.try_iter() {
            assert_eq!(readiness, Unknown);
            seconds.push(second);
        }
    }
    let pauses: BTreeSet<_> = seconds.array_windows().map(|[before, after]| after - before).collect();
    assert!(
        seconds[0] == 0 && pauses.len() > 2 && pauses.iter().all(|it| (7..=13).contains(it)),
        "{seconds:?}"
    );

    fixture.server.change(|cluster| set_ready(cluster, "False"));
    assert_eq!(next_reading(&received).await, Reported);
    report.send_modify(|report| report.needs_node = false);
    sleep(30 * SECOND).await;
    assert!(received.is_empty());
}

/// Waits for the end of the next poll.
async fn next_reading(received: &Receiver<NodeReadiness>) -> NodeReadiness {
    for _ in 0..20 {
        sleep(SECOND).await;
        if let Ok(readiness) = received.try_recv() {
            return readiness;
        }
    }
    panic!("no poll has ended");
}

#[tokio::test(start_paused = true)]
async fn poll_that_fails_or_hangs_withdraws_the_last_answer_and_leaves_the_watch_open() {
    let (fixture, report, received) = start().await;
    fixture.server.change(|cluster| cluster.refuse("/nodes/", 403, "Forbidden"));
    report.send_modify(|report| report.needs_node = true);
    for expected in [Reported, Unread, Reported] {
        assert_eq!(next_reading(&received).await, expected);
    }

    fixture.server.change(|cluster| cluster.hanging = Some("/nodes/"));
    let polls = fixture.server.count("/nodes/");
    while fixture.server.count("/nodes/") == polls {
        sleep(SECOND).await;
    }
    fixture.server.change(|cluster| cluster.create("a"));
    sleep(SECOND).await;
    assert!(fixture.store().pods.contains_key("a") && received.is_empty());
    assert_eq!(next_reading(&received).await, Unread);
    assert_eq!(fixture.report().watches, 1);
}
