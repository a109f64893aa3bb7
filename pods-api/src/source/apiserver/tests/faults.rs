//! Tests with faults of the API server and the connection.

use super::cluster::{Disruption, FakeError};
use super::*;
use crate::source::apiserver::RestartReason;

/// Starts a source and waits until it is connected and has two pods.
fn connected() -> Fixture {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        cluster.create("b");
    });
    fixture.eventually_equal();
    fixture.eventually("a watch", |fixture| fixture.report().watches == 1);
    fixture
}

#[test]
fn closed_watch_continues_without_a_list() {
    let fixture = connected();
    let before = Instant::now();
    // The bookmark is newer than every pod of this node.
    let version = fixture.server.change(|cluster| {
        cluster.version += 50;
        cluster.bookmark();
        cluster.version
    });
    fixture.eventually("the bookmark", |fixture| fixture.report().last_response > Some(before));
    fixture.server.change(|cluster| cluster.disrupt(Disruption::Close));
    fixture.eventually("the second watch", |fixture| fixture.report().watches == 2);
    let report = fixture.report();
    assert_eq!((report.lists, report.restarts(RestartReason::Closed)), (1, 1));
    assert!(report.is_connected);
    assert_eq!(report.problem, None);
    let cluster = fixture.server.cluster();
    assert!(
        cluster.requests.last().unwrap().1.contains(&format!("resourceVersion={version}")),
        "{cluster:?}"
    );
}

#[test]
fn changes_during_an_outage_are_sent_after_it() {
    for disruption in [Disruption::Cut, Disruption::Truncate] {
        let fixture = connected();
        fixture.network.is_down.store(true, Ordering::Relaxed);
        fixture.server.change(|cluster| cluster.disrupt(disruption));
        fixture.eventually_problem("the API server cannot be reached");
        assert!(!fixture.report().is_connected);
        assert_eq!(fixture.store().pods.len(), 2);
        fixture.server.change(|cluster| {
            cluster.delete("a");
            cluster.label("b", "new");
            cluster.create("c");
        });
        fixture.network.is_down.store(false, Ordering::Relaxed);
        fixture.eventually_equal();
        assert_eq!(fixture.store().removed, ["a"]);
        assert_eq!(fixture.report().lists, 1);
    }
}

#[test]
fn expired_version_causes_a_new_list() {
    let fixture = connected();
    fixture.server.change(|cluster| {
        cluster.disrupt(Disruption::Expire);
        cluster.delete("a");
        cluster.create("c");
        cluster.compact();
    });
    fixture.eventually_equal();
    fixture.eventually("the second list", |fixture| fixture.report().lists == 2);
    assert_eq!(fixture.store().removed, ["a"]);
    assert!(fixture.report().is_connected);
}

#[test]
fn watch_from_an_unavailable_version_causes_a_new_list() {
    for (code, reason) in [(410, "Gone"), (410, "Expired"), (504, "Timeout")] {
        let fixture = connected();
        fixture.server.change(|cluster| {
            cluster.errors.push_back(FakeError {
                matches: "&watch=1",
                code,
                reason,
                message: "Too large resource version: 7, current: 6",
                retry_after: None,
            });
            cluster.disrupt(Disruption::Close);
        });
        fixture.eventually("the second list", |fixture| fixture.report().lists == 2);
        fixture.eventually_equal();
        // Only the first list changed the store.
        assert_eq!(fixture.store().changes, 1);
    }
}

#[test]
fn new_list_is_never_older_than_the_watch() {
    let fixture = connected();
    fixture.server.change(|cluster| {
        // The next connection reaches an API server whose cache still contains the deleted pod.
        cluster.stale = Some((cluster.version, cluster.pods.values().cloned().collect()));
        cluster.delete("a");
    });
    fixture.eventually_equal();
    fixture.server.change(|cluster| {
        cluster.compact();
        cluster.disrupt(Disruption::Expire);
    });
    fixture.eventually("the second list", |fixture| fixture.report().lists == 2);
    assert_eq!(fixture.store().removed, ["a"]);
    assert!(!fixture.store().pods.contains_key("a"));
}

#[test]
fn cluster_restored_from_a_backup_is_listed_again() {
    // The source continues its watch from a version that the restored cluster does not have yet, and receives nothing.
    let config = ApiServerConfig { silence_limit: Duration::from_millis(300), ..quick_config() };
    let fixture = Fixture::with_config(config, |cluster| cluster.create("a"));
    fixture.eventually_equal();
    let (version, backup) = {
        let cluster = fixture.server.cluster();
        (cluster.version, cluster.pods.values().cloned().collect())
    };
    fixture.server.change(|cluster| {
        cluster.delete("a");
        cluster.create("b");
    });
    fixture.eventually_equal();
    fixture.server.change(|cluster| {
        cluster.restore(version, backup);
        cluster.disrupt(Disruption::Close);
    });
    fixture.eventually_equal();
}

#[test]
fn silent_connection_is_replaced() {
    let config = ApiServerConfig { silence_limit: Duration::from_millis(300), ..quick_config() };
    let fixture = Fixture::with_config(config, |cluster| cluster.create("a"));
    fixture.eventually_equal();
    fixture.server.change(|cluster| {
        cluster.disrupt(Disruption::Stall);
        cluster.create("b");
    });
    fixture.eventually_equal();
    fixture.eventually("the end of the silent watch", |fixture| {
        fixture.report().restarts(RestartReason::Silent) >= 1
    });
}

#[test]
fn api_server_that_hangs_is_noticed() {
    let config = ApiServerConfig {
        ping_interval: Duration::from_millis(10),
        ping_timeout: Duration::from_secs(1),
        response_timeout: Duration::from_secs(1),
        ..quick_config()
    };
    let fixture = Fixture::with_config(config, |cluster| cluster.create("a"));
    fixture.eventually_equal();
    // Its connections stay open.
    fixture.server.change(|cluster| cluster.hangs = true);
    fixture.eventually_problem("did not respond within 1 s");
    fixture.eventually("the loss to be reported", |fixture| !fixture.report().is_connected);
    fixture.server.change(|cluster| {
        cluster.hangs = false;
        cluster.create("b");
    });
    fixture.eventually_equal();
}

#[test]
fn next_connection_uses_new_credentials() {
    let fixture = Fixture::start(|cluster| cluster.token = Some("Bearer new"));
    fixture.eventually_problem("rejects the credentials");
    assert!(!fixture.store().has_set);
    *fixture.network.token.lock().unwrap() = Some("Bearer new");
    fixture.eventually_equal();
}

#[test]
fn missing_permission_is_reported_with_the_fix() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        // More than the source sends before the test removes the rest.
        (0..200).for_each(|_| cluster.refuse("/pods", 403, "Forbidden"));
    });
    fixture.eventually_problem(
        "not allowed to watch pods: refused by the test; grant this user the ClusterRole",
    );
    fixture.server.change(|cluster| cluster.errors.clear());
    fixture.eventually_equal();
}

#[test]
fn retry_after_delays_the_next_request() {
    let fixture = Fixture::start(|cluster| {
        cluster.errors.push_back(FakeError {
            matches: "/pods",
            code: 429,
            reason: "TooManyRequests",
            message: "busy",
            retry_after: Some(1),
        });
    });
    fixture.eventually_equal();
    let cluster = fixture.server.cluster();
    let requests: Vec<_> = cluster.requests.iter().filter(|(_, url)| url.contains("/pods")).collect();
    assert_eq!(requests.len(), 2);
    assert!(requests[1].0 - requests[0].0 >= Duration::from_secs(1));
}

#[test]
fn requests_are_repeated_after_server_errors() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        for code in [500, 503] {
            cluster.refuse("/nodes/", code, "InternalError");
            cluster.refuse("/pods", code, "InternalError");
            cluster.refuse("/pods", code, "InternalError");
        }
    });
    fixture.eventually_equal();
    assert!(fixture.report().restarts(RestartReason::Refused) >= 3);
}

#[test]
fn stop_does_not_wait_for_a_response() {
    let config = ApiServerConfig { response_timeout: Duration::from_secs(3600), ..quick_config() };
    let fixture = Fixture::with_config(config, |cluster| cluster.create("a"));
    fixture.eventually_equal();
    fixture.server.change(|cluster| cluster.disrupt(Disruption::Stall));
    let Fixture { source, .. } = fixture;
    drop(source);
}

#[test]
fn failure_of_etcd_is_reported_and_the_watch_stays() {
    let config = ApiServerConfig { ping_interval: Duration::from_millis(10), ..quick_config() };
    let facts = config.facts.subscribe();
    let fixture = Fixture::with_config(config, |cluster| {
        cluster.create("a");
        cluster.is_etcd_down = true;
    });
    let problem = |fixture: &Fixture| fixture.report().problem.clone();
    fixture.eventually("a report", |fixture| problem(fixture).is_some_and(|it| it.contains("etcd")));
    assert!(facts.borrow().is_behind);
    fixture.server.change(|cluster| cluster.is_etcd_down = false);
    fixture.eventually("its end", |fixture| problem(fixture).is_none());
    assert!(!facts.borrow().is_behind);
    assert_eq!((fixture.report().watches, fixture.report().is_connected), (1, true));
}

#[test]
fn event_arrives_while_a_ping_waits() {
    let config = ApiServerConfig {
        ping_interval: Duration::from_millis(10),
        ping_timeout: Duration::from_secs(60),
        ..quick_config()
    };
    let fixture = Fixture::with_config(config, |cluster| {
        cluster.create("a");
        cluster.livez_hangs = true;
    });
    fixture.eventually_equal();
    fixture.eventually("a ping", |fixture| {
        fixture.server.cluster().requests.iter().any(|(_, url)| url.contains("/livez"))
    });
    fixture.server.change(|cluster| cluster.create("b"));
    fixture.eventually_equal();
    assert_eq!(fixture.report().watches, 1);
}
