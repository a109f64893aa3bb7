//! Unchanged agents are moved to pods-api by a label, and go on as with the API server.
//!
//! `tests/clients/agents` has their manifests. They first run without the label, which shows that the comparisons hold
//! for the API server itself.

mod agents;
mod kubectl;
mod objects;
mod outage;
mod rights;

use std::collections::BTreeSet;
use std::fs;

use pods_api_testnode::{Component, Version};
use serde_json::json;

use self::agents::{AGENTS, Agent, Cluster, MANAGER, NAMESPACE, VECTOR, WATCHER, manifest, retry};
use super::deployed;
use crate::chart;
use crate::harness::{binary, succeed};

/// Waits for a withdrawn right to expire, which takes minutes. The other test does not.
#[test]
fn policy_moves_agents_by_their_label() {
    let Some(mut cluster) = Cluster::start(Version::Newest) else { return };
    helm(&cluster, "install", &[]);
    helm(&cluster, "upgrade", &["--set", "agents.enabled=true"]);
    deployed::wait_until_ready(&cluster.node);
    wait_for_policy(&cluster);
    rights::grant(&cluster);
    cluster.apply(&manifest(WATCHER.name));
    label(&cluster, &WATCHER);
    let withdrawal = rights::withdraw(&cluster);

    start_unmoved(&mut cluster);
    AGENTS.iter().for_each(|agent| label(&cluster, agent));
    let mut tokens = expect_moved(&mut cluster);
    // This comes before the outage, because a restart of pods-api would end the watch, too.
    rights::expect_loss(&cluster, withdrawal);
    rights::expect_refusals(&cluster);
    // The libraries read their token once a minute, so the manager has the renewed one by now.
    objects::change_and_compare(&mut cluster, "minutes after the renewal");
    outage::run(&mut cluster);
    tokens.insert(cluster.token(&WATCHER));
    rights::expect_no_trace(&cluster, &tokens);
}

#[test]
fn inject_moves_agents_on_the_oldest_kubernetes() {
    let Some(mut cluster) = Cluster::start(Version::Oldest) else { return };
    // Even the most detailed log of the code that handles requests must have no token.
    let log = r#"extraArgs=["--log=info,pods_api::api=trace,hyper=trace,kube=trace"]"#;
    helm(&cluster, "install", &["--set", "agents.enabled=true", "--set-json", log]);
    start_unmoved(&mut cluster);
    deployed::wait_until_ready(&cluster.node);
    for agent in AGENTS.into_iter().chain([&WATCHER]) {
        let injected = tempfile::NamedTempFile::new().unwrap();
        let text = succeed(binary().args(["inject", "--view", agent.view]).arg(manifest(agent.name)));
        fs::write(&injected, text).unwrap();
        cluster.apply(injected.path());
    }
    let tokens = expect_moved(&mut cluster);
    rights::expect_refusals(&cluster);
    outage::run(&mut cluster);
    rights::expect_no_trace(&cluster, &tokens);
}

fn helm(cluster: &Cluster, command: &str, arguments: &[&str]) {
    let mut helm = cluster.node.command("helm").unwrap();
    succeed(helm.args(["--namespace=kube-system", command, "pods-api"]).arg(chart::path()).args(arguments));
}

/// The API server applies a new policy only after a moment.
fn wait_for_policy(cluster: &Cluster) {
    let pod = ["run", "trial", "--image=none", "--labels=pods-api/view=node", "--dry-run=server", "-o=json"];
    retry("the policy to change pods", || {
        let pod = cluster.kubectl(&pod);
        if pod.contains("KUBERNETES_SERVICE_HOST") { Ok(()) } else { Err(pod) }
    });
}

fn label(cluster: &Cluster, agent: &Agent) {
    let patch = json!({"spec": {"template": {"metadata": {"labels": {"pods-api/view": agent.view}}}}});
    cluster.kubectl(&["patch", NAMESPACE, "daemonset", agent.name, "-p", &patch.to_string()]);
}

fn start_unmoved(cluster: &mut Cluster) {
    AGENTS.iter().for_each(|agent| cluster.apply(&manifest(agent.name)));
    AGENTS.iter().for_each(|agent| cluster.wait_for_rollout(agent));
    objects::change_and_compare(cluster, "before the move");
}

/// Checks the moved agents, before and after a renewal of their tokens. Returns the old and the new tokens.
fn expect_moved(cluster: &mut Cluster) -> BTreeSet<String> {
    AGENTS.iter().for_each(|agent| cluster.wait_for_rollout(agent));
    cluster.is_moved = true;
    objects::compare(cluster, "after the move");
    objects::change_and_compare(cluster, "after the move and a change");
    kubectl::write_and_follow_log(cluster);
    expect_leader(cluster);
    expect_reports(cluster);

    // The kubelet keeps tokens only in memory, so it requests new ones when it starts.
    let old = AGENTS.map(|agent| cluster.token(agent));
    cluster.node.restart_component(Component::Kubelet).unwrap();
    let mut tokens = BTreeSet::from(old);
    for agent in AGENTS {
        retry(&format!("a new token for {}", agent.name), || {
            if tokens.insert(cluster.token(agent)) { Ok(()) } else { Err("it has the old one".to_owned()) }
        });
    }
    objects::change_and_compare(cluster, "after the renewal of the tokens");
    kubectl::write_and_follow_log(cluster);
    for agent in AGENTS {
        let restarts = cluster.pod_field(agent, ".status.containerStatuses[0].restartCount");
        assert_eq!(restarts, "0", "the restarts of {}", agent.name);
    }
    tokens
}

fn expect_leader(cluster: &Cluster) {
    let holder = cluster.kubectl(&["get", NAMESPACE, "lease/manager", "-o=jsonpath={.spec.holderIdentity}"]);
    let pod = cluster.pod_field(&MANAGER, ".metadata.name");
    assert!(holder.starts_with(&pod), "{holder} leads, and not {pod}");
}

/// Checks that the metrics and `doctor` show where the requests of each agent went.
fn expect_reports(cluster: &Cluster) {
    let doctor = cluster.node.command("pods-api").unwrap().arg("doctor").output().unwrap();
    let doctor = String::from_utf8(doctor.stdout).unwrap();
    for agent in AGENTS {
        let name = agent.name;
        assert!(doctor.contains(&format!("agents/{name}")), "{name}:\n{doctor}");
        let (here, forwarded) = (cluster.requests(agent, "here"), cluster.requests(agent, "forwarded"));
        assert!(here > 0, "pods-api answered no request of {name}");
        assert_eq!(forwarded == 0, name == VECTOR.name, "{forwarded} requests of {name} were forwarded");
    }
}
