//! Tests of a source that impersonates its node.

use pods_api_core::apiserver::ApiUser;

use super::*;

fn as_node() -> ApiServerConfig {
    ApiServerConfig { identity: ApiUser::Node(NODE.into()), ..config() }
}

fn summary(fixture: &Fixture) -> String {
    fixture.report().summary(Instant::now().into_std())
}

#[tokio::test(start_paused = true)]
async fn only_reads_of_pods_and_of_the_node_impersonate_it() {
    for (config, user) in [(as_node(), Some("system:node:node-1")), (config(), None)] {
        let fixture = Fixture::with_config(config, |cluster| {
            cluster.create("a");
            cluster.no_streaming_lists = true;
        });
        fixture.eventually_equal().await;
        fixture.eventually("a health check", |fixture| fixture.server.count("/livez") > 0).await;

        assert!(fixture.server.count("/nodes/") > 0 && fixture.server.count("/pods?") > 2);
        for request in &fixture.server.cluster().requests {
            let expected = user.filter(|_| !request.is_health_check());
            assert_eq!(request.impersonated_user(), expected, "{}", request.target);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn refused_impersonation_counts_only_until_the_first_list() {
    let fixture = Fixture::with_config(as_node(), |cluster| cluster.forbids_server = true);
    fixture.eventually_problem("set the chart's impersonateNode=false").await;
    assert!(fixture.report().is_impersonation_refused());
    assert!(!summary(&fixture).contains("--node-name") && !summary(&fixture).contains("deploy/kubernetes"));

    fixture.server.set_unreachable(true);
    fixture.eventually_problem("cannot be reached").await;
    assert!(!fixture.report().is_impersonation_refused(), "an outage is no refusal");

    fixture.server.cluster().forbids_server = false;
    fixture.server.set_unreachable(false);
    fixture.eventually_equal().await;
    fixture.server.change(|cluster| {
        cluster.forbids_server = true;
        cluster.disrupt(Disruption::Close);
    });
    fixture.eventually_problem("not allowed to watch pods").await;
    assert!(!fixture.report().is_impersonation_refused(), "an API server that starts refuses everyone");
}

#[tokio::test(start_paused = true)]
async fn refusal_without_impersonation_does_not_stop_a_rollout() {
    let fixture = Fixture::start(|cluster| cluster.forbids_server = true);
    fixture.eventually_problem("not allowed to watch pods").await;
    assert!(!fixture.report().is_impersonation_refused());
}

#[tokio::test(start_paused = true)]
async fn name_of_an_impersonated_node_is_not_in_doubt() {
    let fixture = Fixture::with_config(as_node(), |cluster| cluster.delete("nodes", NODE));
    fixture.eventually_problem("the cluster has no node node-1; restart the kubelet").await;
    assert_eq!(fixture.server.count("/nodes?"), 0, "a node may not list the others");

    let fixture = Fixture::with_config(as_node(), |cluster| cluster.refuse("/nodes/", 403, "Forbidden"));
    fixture.eventually_equal().await;
    assert!(fixture.report().works() && !summary(&fixture).contains("--node-name"));
}
