//! Tests of the polls of the Node's condition `Ready`.

use crossbeam::channel::{self, Receiver};
use serde_json::json;

use super::*;
use crate::pod::outage::NodeReadiness::{self, Reported, Unknown, Unread};
use crate::pod::outage::OutageReport;
use crate::source::apiserver::NodeReadinessLink;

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
    for second in 0..15 {
        fixture.server.change(|cluster| cluster.create(&format!("pod-{second}")));
        sleep(SECOND).await;
    }
    assert_eq!(received.try_iter().collect::<Vec<_>>(), [Unknown, Unknown]);

    fixture.server.change(|cluster| set_ready(cluster, "False"));
    sleep(10 * SECOND).await;
    report.send_modify(|report| report.needs_node = false);
    sleep(30 * SECOND).await;
    assert_eq!(received.try_iter().collect::<Vec<_>>(), [Reported]);
}

#[tokio::test(start_paused = true)]
async fn poll_that_fails_or_hangs_withdraws_the_last_answer_and_leaves_the_watch_open() {
    let (fixture, report, received) = start().await;
    fixture.server.change(|cluster| cluster.refuse("/nodes/", 403, "Forbidden"));
    report.send_modify(|report| report.needs_node = true);
    sleep(15 * SECOND).await;
    assert_eq!(received.try_iter().collect::<Vec<_>>(), [Reported, Unread, Reported]);

    fixture.server.change(|cluster| cluster.hanging = Some("/nodes/"));
    sleep(6 * SECOND).await;
    fixture.server.change(|cluster| cluster.create("a"));
    sleep(SECOND).await;
    assert!(fixture.store().pods.contains_key("a"));
    sleep(5 * SECOND).await;
    assert_eq!(received.try_iter().collect::<Vec<_>>(), [Unread]);
    assert_eq!(fixture.report().watches, 1);
}
