//! Tests with faults of the API server and the connection.

use pods_api_core::apiserver::RestartReason;
use pods_api_core::pod::PodFeed;
use pods_api_core::sizing::memory::{ListLimit, MemoryLimit, RESERVED_BYTES};
use pods_api_fake_apiserver::Refusal;

use super::*;

/// Starts a source and waits until it is connected and has two pods.
async fn connected() -> Fixture {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        cluster.create("b");
    });
    fixture.eventually_equal().await;
    fixture.eventually("a watch", |fixture| fixture.report().watches == 1).await;
    fixture
}

#[tokio::test(start_paused = true)]
async fn closed_watch_continues_without_a_list() {
    let fixture = connected().await;
    let before = Instant::now().into_std();
    sleep(SECOND).await;
    // The bookmark is newer than every pod of this node.
    let version = fixture.server.change(|cluster| {
        cluster.version += 50;
        cluster.bookmark();
        cluster.version
    });
    fixture.eventually("the bookmark", |fixture| fixture.report().last_response > Some(before)).await;
    fixture.server.change(|cluster| cluster.disrupt(Disruption::Close));
    fixture.eventually("the second watch", |fixture| fixture.report().watches == 2).await;
    let report = fixture.report();
    assert_eq!((report.lists, report.restarts(RestartReason::Closed)), (1, 1));
    assert!(report.is_connected);
    assert_eq!(report.problem, None);
    assert_eq!(fixture.server.count(&format!("resourceVersion={version}")), 1);
}

#[tokio::test(start_paused = true)]
async fn changes_during_an_outage_are_sent_after_it() {
    for disruption in [Disruption::Cut, Disruption::Truncate] {
        let fixture = connected().await;
        fixture.server.change(|cluster| cluster.disrupt(disruption));
        fixture.eventually_problem("lost during a response").await;
        fixture.server.set_unreachable(true);
        fixture.eventually_problem("the API server cannot be reached").await;
        assert!(!fixture.report().is_connected);
        assert_eq!(fixture.store().pods.len(), 2);
        fixture.server.change(|cluster| {
            cluster.delete("pods", "a");
            cluster.label("b", "new");
            cluster.create("c");
        });
        fixture.server.set_unreachable(false);
        fixture.eventually_equal().await;
        assert_eq!(fixture.store().removed, ["a"]);
        assert_eq!(fixture.report().lists, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn expired_version_causes_a_new_list() {
    let fixture = connected().await;
    fixture.server.change(|cluster| {
        cluster.disrupt(Disruption::Expire);
        cluster.delete("pods", "a");
        cluster.create("c");
        cluster.compact();
    });
    fixture.eventually_equal().await;
    fixture.eventually("the second list", |fixture| fixture.report().lists == 2).await;
    assert_eq!(fixture.store().removed, ["a"]);
    assert!(fixture.report().is_connected);
}

#[tokio::test(start_paused = true)]
async fn watch_from_an_unavailable_version_causes_a_new_list() {
    for (code, reason) in [(410, "Gone"), (410, "Expired"), (504, "Timeout")] {
        let fixture = connected().await;
        fixture.server.change(|cluster| {
            cluster.refusals.push_back(Refusal {
                matches: "&watch=1",
                code,
                reason,
                message: "Too large resource version: 7, current: 6",
                retry_after: None,
            });
            cluster.disrupt(Disruption::Close);
        });
        fixture.eventually("the second list", |fixture| fixture.report().lists == 2).await;
        fixture.eventually_equal().await;
        // Only the first list changed the store.
        assert_eq!(fixture.store().changes, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn new_list_is_never_older_than_the_watch() {
    let fixture = connected().await;
    fixture.server.change(|cluster| {
        // The next connection reaches an API server whose cache still contains the deleted pod.
        cluster.stale = Some((cluster.version, cluster.all("pods").cloned().collect()));
        cluster.delete("pods", "a");
    });
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| {
        cluster.compact();
        cluster.disrupt(Disruption::Expire);
    });
    fixture.eventually("the second list", |fixture| fixture.report().lists == 2).await;
    assert_eq!(fixture.store().removed, ["a"]);
    assert!(!fixture.store().pods.contains_key("a"));
}

#[tokio::test(start_paused = true)]
async fn cluster_restored_from_a_backup_is_listed_again() {
    // The source continues its watch from a version that the restored cluster does not have yet, and receives
    // nothing.
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    fixture.eventually_equal().await;
    let (version, backup) = {
        let cluster = fixture.server.cluster();
        (cluster.version, cluster.all("pods").cloned().collect())
    };
    fixture.server.change(|cluster| {
        cluster.delete("pods", "a");
        cluster.create("b");
    });
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| {
        cluster.restore(version, backup);
        cluster.disrupt(Disruption::Close);
    });
    fixture.eventually_equal().await;
}

#[tokio::test(start_paused = true)]
async fn silent_connection_is_replaced() {
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| {
        cluster.disrupt(Disruption::Stall);
        cluster.create("b");
    });
    fixture.eventually_equal().await;
    fixture
        .eventually("the end of the silent watch", |fixture| {
            fixture.report().restarts(RestartReason::Silent) >= 1
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn api_server_that_hangs_is_noticed() {
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    fixture.eventually_equal().await;
    // Its connections stay open.
    fixture.server.change(|cluster| cluster.hanging = Some(""));
    fixture.eventually_problem("did not respond within 15 s").await;
    fixture.eventually("the loss to be reported", |fixture| !fixture.report().is_connected).await;
    fixture.server.change(|cluster| {
        cluster.hanging = None;
        cluster.create("b");
    });
    fixture.eventually_equal().await;
}

#[tokio::test(start_paused = true)]
async fn next_connection_uses_new_credentials() {
    let fixture = Fixture::start(|cluster| cluster.required_token = Some("new"));
    fixture.eventually_problem("rejects the credentials").await;
    assert!(!fixture.store().has_set);
    assert_eq!(fixture.facts.borrow().feed, PodFeed::Rejected);
    // A health check would get credentials, too, and so double the load on their provider.
    assert_eq!(fixture.server.count("/readyz"), 0);
    *fixture.token.lock().unwrap() = "new";
    fixture.eventually_equal().await;
}

#[tokio::test(start_paused = true)]
async fn missing_permission_is_reported_with_the_fix() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        // More than the source sends before the test removes the rest.
        (0..200).for_each(|_| cluster.refuse("/pods", 403, "Forbidden"));
    });
    fixture
        .eventually_problem("not allowed to watch pods: refused by the test; grant this user the ClusterRole")
        .await;
    fixture.server.change(|cluster| cluster.refusals.clear());
    fixture.eventually_equal().await;
}

#[tokio::test(start_paused = true)]
async fn api_server_that_starts_causes_no_advice_to_grant_a_permission() {
    let fixture = Fixture::start(|cluster| {
        cluster.is_starting = true;
        cluster.forbids_server = true;
    });
    fixture.eventually("a problem", |fixture| fixture.report().problem.is_some()).await;
    let problem = fixture.report().problem.clone().unwrap();
    assert!(problem.contains("it is starting") && !problem.contains("grant"), "{problem}");
    // No API server starts for so long.
    fixture.eventually_problem("grant this user").await;
}

#[tokio::test(start_paused = true)]
async fn start_of_the_api_server_is_noticed_after_another_fault() {
    let fixture = Fixture::start(|cluster| cluster.required_token = Some("new"));
    fixture.eventually_problem("rejects the credentials").await;
    // For longer than an API server starts, and then one starts.
    sleep(120 * SECOND).await;
    fixture.server.change(|cluster| {
        cluster.required_token = None;
        cluster.is_starting = true;
        cluster.forbids_server = true;
    });
    fixture.eventually_problem("it is starting").await;
}

#[tokio::test(start_paused = true)]
async fn retry_after_delays_the_next_request() {
    let fixture = Fixture::start(|cluster| {
        cluster.refusals.push_back(Refusal {
            matches: "/pods",
            code: 429,
            reason: "TooManyRequests",
            message: "busy",
            retry_after: Some(20),
        });
    });
    fixture.eventually_equal().await;
    let cluster = fixture.server.cluster();
    let requests: Vec<_> = cluster.requests.iter().filter(|it| it.target.contains("/pods")).collect();
    assert_eq!(requests.len(), 2);
    assert!(requests[1].at - requests[0].at >= 20 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn requests_are_repeated_after_server_errors() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        for code in [500, 503] {
            cluster.refuse("/nodes/", code, "InternalError");
            cluster.refuse("/pods", code, "InternalError");
            cluster.refuse("/pods", code, "InternalError");
        }
    });
    fixture.eventually_equal().await;
    assert!(fixture.report().restarts(RestartReason::Refused) >= 3);
}

#[tokio::test(start_paused = true)]
async fn facts_have_the_version_of_the_last_list_or_event() {
    let fixture = Fixture::start(|cluster| cluster.create("a"));
    let changes: [fn(&mut Cluster); 4] = [
        |_| {},
        |it| it.create("b"),
        |it| it.delete("pods", "a"),
        |it| {
            it.restore(1, Vec::new());
            it.disrupt(Disruption::Close);
        },
    ];
    for change in changes {
        fixture.server.change(change);
        let version = fixture.server.cluster().version;
        fixture
            .eventually(&format!("version {version}"), |it| it.facts.borrow().pods_version == version)
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn failure_of_etcd_is_reported_and_the_watch_stays() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        cluster.lacks_etcd = 0..1;
    });
    let problem = |fixture: &Fixture| fixture.report().problem.clone();
    fixture.eventually("a report", |fixture| problem(fixture).is_some_and(|it| it.contains("etcd"))).await;
    assert_eq!(fixture.facts.borrow().feed, PodFeed::Stalled);
    fixture.server.change(|cluster| cluster.lacks_etcd = 0..0);
    fixture.eventually("its end", |fixture| problem(fixture).is_none()).await;
    assert_eq!(fixture.facts.borrow().feed, PodFeed::Current);
    assert_eq!((fixture.report().watches, fixture.report().is_connected), (1, true));
}

#[tokio::test(start_paused = true)]
async fn event_arrives_while_a_ping_waits() {
    let fixture = Fixture::start(|cluster| {
        cluster.create("a");
        cluster.hanging = Some("/livez");
    });
    fixture.eventually_equal().await;
    fixture.eventually("a ping", |fixture| fixture.server.count("/livez") > 0).await;
    fixture.server.change(|cluster| cluster.create("b"));
    fixture.eventually_equal().await;
    assert_eq!(fixture.report().watches, 1);
}

#[tokio::test(start_paused = true)]
async fn list_beyond_the_memory_changes_no_pod_until_the_limit_is_raised() {
    for (no_streaming_lists, speaks_json_only) in [(false, false), (false, true), (true, false), (true, true)]
    {
        let memory =
            Arc::new(Mutex::new(MemoryLimit { bytes: RESERVED_BYTES + 4_000, setting: "the limit" }));
        let current = memory.clone();
        let list_limit = ListLimit::following(move || *current.lock().unwrap());
        let fixture = Fixture::with_config(ApiServerConfig { list_limit, ..config() }, |cluster| {
            cluster.no_streaming_lists = no_streaming_lists;
            cluster.speaks_json_only = speaks_json_only;
            cluster.create("a");
        });
        fixture.eventually_equal().await;

        fixture.server.change(|cluster| {
            cluster.disrupt(Disruption::Close);
            cluster.delete("pods", "a");
            for index in 0..30 {
                cluster.create(&format!("job-{index}"));
            }
            cluster.compact();
        });
        fixture.eventually_problem("of memory allow; raise the limit").await;
        assert_eq!(fixture.store().pods.keys().collect::<Vec<_>>(), ["a"]);
        assert_eq!(fixture.report().restarts(RestartReason::TooLarge), 1);
        assert_eq!(fixture.facts.borrow().feed, PodFeed::Rejected);
        assert!(fixture.report().is_list_refused);

        memory.lock().unwrap().bytes *= 2;
        fixture.eventually_equal().await;
        assert!(!fixture.report().is_list_refused);
    }
}

#[tokio::test(start_paused = true)]
async fn pod_in_json_that_cannot_be_converted_harms_only_itself() {
    let put_odd_pods = |cluster: &mut Cluster, suffix: &str| {
        let mut late = Object::pod(&format!("late-{suffix}"));
        late.json["status"]["startTime"] = "10000-01-01T00:59:59Z".into();
        cluster.put("pods", late);
        let mut invalid = Object::pod(&format!("invalid-{suffix}"));
        invalid.json["spec"]["priority"] = "high".into();
        cluster.put("pods", invalid);
        cluster.create(&format!("plain-{suffix}"));
    };
    let config = config();
    let undecodable = config.undecodable.clone();
    let fixture = Fixture::with_config(config, |cluster| {
        cluster.speaks_json_only = true;
        put_odd_pods(cluster, "listed");
    });
    fixture.eventually("a watch", |fixture| fixture.report().is_connected).await;
    fixture.server.change(|cluster| put_odd_pods(cluster, "watched"));
    fixture.eventually("the last pod", |fixture| fixture.name_of("plain-watched").is_some()).await;

    let uids: Vec<_> = fixture.store().pods.keys().map(ToString::to_string).collect();
    assert_eq!(uids, ["late-listed", "late-watched", "plain-listed", "plain-watched"]);
    assert_eq!((fixture.report().lists, fixture.report().watches), (1, 1));
    let problem = undecodable.problem().unwrap();
    assert!(problem.contains("pods affected: 2") && problem.contains("spec.priority"), "{problem}");
}
