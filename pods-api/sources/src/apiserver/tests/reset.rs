//! The node joins another cluster, whose resource versions have passed those of the first.

use serde_json::json;

use super::*;

/// Replaces all pods without an event.
fn reset(cluster: &mut Cluster) {
    let (version, early) = (cluster.version, cluster.put("pods", Object::pod("early")));
    cluster.restore(version, vec![early.into()]);
    cluster.disrupt(Disruption::Cut);
}

fn register(cluster: &mut Cluster) {
    cluster.put("nodes", json!({"metadata": {"name": NODE, "uid": "second"}}));
}

#[tokio::test(start_paused = true)]
async fn another_node_or_another_ca_causes_a_list() {
    for has_other_ca in [false, true] {
        let config = config();
        let fixture = Fixture::with_config(config.clone(), |cluster| cluster.create("old"));
        fixture.eventually_equal().await;
        fixture.server.change(reset);
        if has_other_ca {
            config.authorities.store(Arc::new(7));
        } else {
            fixture.server.change(register);
        }
        sleep(5 * SECOND).await;
        assert_eq!(fixture.store().pods.keys().collect::<Vec<_>>(), ["early"]);
        assert_eq!((fixture.report().lists, fixture.facts.borrow().cluster.epoch().0), (2, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_registers_late_is_read_with_its_first_pod() {
    let fixture = Fixture::start(|cluster| cluster.create("old"));
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| cluster.delete("nodes", NODE));
    fixture.server.change(reset);
    sleep(5 * SECOND).await;
    assert!(fixture.name_of("old").is_none() && fixture.report().restriction.is_some());
    fixture.server.change(register);
    fixture.server.change(|cluster| cluster.create("late"));
    sleep(SECOND).await;
    assert_eq!(fixture.facts.borrow().node_uid, Some("second".into()));
    assert_eq!((fixture.store().pods.len(), &fixture.report().restriction), (2, &None));
}
