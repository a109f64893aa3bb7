//! Unchanged agents are moved to pods-api by a label, and go on as with the API server.
//!
//! `tests/clients/agents` has their manifests. They first run without the label, which shows that the
//! comparisons hold for the API server itself. The [`twins`] run with and without it at the same time.

pub(super) mod agents;
mod kubectl;
mod objects;
mod outage;
mod rights;
mod twins;

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use pods_api_testnode::{Component, NODE_NAME, Version};
use serde_json::json;

use self::agents::{
    ACCOUNT, Agent, Cluster, FLUENTD, KUBECTL, MANAGER, NAMESPACE, PROMETHEUS, VECTOR, WATCHER, manifest,
    output, retry,
};
use self::twins::Twins;
use super::agent::lines;
use super::{deployed, surge};
use crate::chart;
use crate::harness::{binary, succeed};

const GET_PODS: [&str; 4] = ["get", "pods", "--all-namespaces", "--output=name"];

/// The short form of the other tests of the chart and of moved agents. Its only agent is kubectl.
#[test]
fn chart_serves_the_node_and_a_moved_agent() {
    let Some(mut cluster) = Cluster::start(Version::Newest, &[&KUBECTL]) else { return };
    helm(&cluster, "install", &["--set", "agents.enabled=true"]);
    let sources =
        ["source/apiserver ok: ", "source/upstream ok: ", "source/manifest ok: ", "source/cri ok: "];
    for check in sources.into_iter().chain(["ebpf ok: ", "transport ok: io_uring;"]) {
        retry(check, || {
            let checks = cluster.fetch("http://127.0.0.1:9477/readyz?verbose")?;
            if checks.contains(&format!("[+]{check}")) { Ok(()) } else { Err(checks) }
        });
    }

    wait_for_policy(&cluster);
    cluster.apply(&manifest(KUBECTL.name));
    label(&cluster, &KUBECTL);
    cluster.wait_for_rollout(&KUBECTL);
    let selector = format!("--field-selector=spec.nodeName={NODE_NAME}");
    let pods = retry("the pods of the node at the socket", || {
        let pods = lines(&cluster.kubectl(&[&GET_PODS[..], &[&selector]].concat()));
        expect_pods(cluster.node.command("pods-api").unwrap().args(GET_PODS), &pods)?;
        Ok(pods)
    });
    // The cluster also has a pod of another node, which the agent's view leaves out.
    let as_agent = [&["/opt/kubectl"][..], &GET_PODS].concat();
    retry("the agent to get them", || expect_pods(&mut cluster.exec(KUBECTL.name, &as_agent), &pods));

    cluster.node.stop_component(Component::ApiServer);
    retry("the same in an outage", || expect_pods(&mut cluster.exec(KUBECTL.name, &as_agent), &pods));
    assert!(cluster.requests(&KUBECTL, "here") > 0);
}

fn expect_pods(command: &mut Command, expected: &BTreeSet<String>) -> Result<(), String> {
    let printed = lines(&output(command)?);
    if printed == *expected { Ok(()) } else { Err(format!("{printed:?} instead of {expected:?}")) }
}

#[test]
fn policy_moves_agents_by_their_label() {
    if !twins::are_installed() {
        return;
    }
    // The twins replace the imitations of Fluentd and Vector.
    let Some(mut cluster) = Cluster::start(Version::Newest, &[&PROMETHEUS, &MANAGER, &KUBECTL]) else {
        return;
    };
    helm(&cluster, "install", &[]);
    helm(&cluster, "upgrade", &["--set", "agents.enabled=true"]);
    wait_for_policy(&cluster);
    rights::grant(&cluster);
    cluster.apply(&manifest(WATCHER.name));
    label(&cluster, &WATCHER);
    rights::withdraw(&cluster);

    start_unmoved(&mut cluster);
    cluster.agents().for_each(|agent| label(&cluster, agent));
    let mut tokens = expect_moved(&mut cluster);
    let mut twins = Twins::start(&cluster);
    // This comes before the upgrade, because a restart of pods-api would end the watch, too.
    rights::expect_loss(&cluster);
    rights::expect_refusals(&cluster);
    upgrade(&cluster);
    twins.change_and_compare(&cluster, "handover");
    twins.expect_restarts(&cluster, 0);
    objects::change_and_compare(&mut cluster, "after the handover");
    outage::run(&mut cluster, |cluster| twins.restart_in_outage(cluster));
    twins.change_and_compare(&cluster, "outage");
    twins.expect_restarts(&cluster, 1);
    twins.restart_in_overload(&cluster);
    tokens.insert(cluster.token(&WATCHER));
    rights::expect_no_trace(&cluster, &tokens);
}

#[test]
fn inject_moves_agents_on_the_oldest_kubernetes() {
    let agents = &[&PROMETHEUS, &FLUENTD, &VECTOR, &MANAGER, &KUBECTL];
    let Some(mut cluster) = Cluster::start(Version::Oldest, agents) else { return };
    // Even the most detailed log of the code that handles requests must have no token.
    let log = r#"extraArgs=["--log=info,pods_api_core::grpc=trace,pods_api_kubernetes=trace,pods_api_proxy=trace,hyper=trace,kube=trace"]"#;
    helm(&cluster, "install", &["--set", "agents.enabled=true", "--set-json", log]);
    helm(
        &cluster,
        "upgrade",
        &["--reuse-values", "--set", "agents.surge=false,standby.updateStrategy=RollingUpdate"],
    );
    let authority = "--from-literal=service-ca.crt=authority";
    cluster.kubectl(&["create", NAMESPACE, "configmap", "openshift-service-ca.crt", authority]);
    start_unmoved(&mut cluster);
    for agent in cluster.agents().chain([&WATCHER]) {
        let injected = tempfile::NamedTempFile::new().unwrap();
        let text = succeed(binary().args(["inject", "--view", agent.view]).arg(manifest(agent.name)));
        fs::write(&injected, text).unwrap();
        cluster.apply(injected.path());
    }
    let tokens = expect_moved(&mut cluster);
    rights::expect_refusals(&cluster);
    expect_files_of_the_account(&cluster);
    outage::run(&mut cluster, |_| ());
    rights::expect_no_trace(&cluster, &tokens);
}

fn helm(cluster: &Cluster, command: &str, arguments: &[&str]) {
    let mut helm = cluster.node.command("helm").unwrap();
    succeed(
        helm.args(["--namespace=kube-system", command, "pods-api"])
            .arg(chart::path())
            .args(arguments)
            .args(super::helm::WAIT),
    );
}

/// Lets a new server take over from the running one.
fn upgrade(cluster: &Cluster) {
    helm(cluster, "upgrade", &["--reuse-values", "--set", "podAnnotations.upgraded=once"]);
    retry("the end of the old server", || match surge::servers(&cluster.node).len() {
        1 => Ok(()),
        count => Err(format!("there are {count} servers")),
    });
    assert!(deployed::log(&cluster.node).contains("took over the sockets of the running server"));
}

/// Checks that a pod has the files of its token's volume, also after someone has emptied the directory of the
/// node.
fn expect_files_of_the_account(cluster: &Cluster) {
    let script = format!("cd {ACCOUNT} && test -s ca.crt && test -s token && cat namespace service-ca.crt");
    let read = || output(&mut cluster.exec(KUBECTL.name, &["sh", "-c", &script]));
    assert_eq!(read().unwrap(), "agentsauthority");
    for entry in fs::read_dir(cluster.node.path("/var/lib/pods-api/serviceaccount")).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
    assert_eq!(retry("the server to restore the files", read), "agentsauthority");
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
    cluster.agents().for_each(|agent| cluster.apply(&manifest(agent.name)));
    cluster.agents().for_each(|agent| cluster.wait_for_rollout(agent));
    objects::change_and_compare(cluster, "before the move");
}

/// Checks the moved agents, before and after a renewal of their tokens. Returns the old and the new tokens.
fn expect_moved(cluster: &mut Cluster) -> BTreeSet<String> {
    cluster.agents().for_each(|agent| cluster.wait_for_rollout(agent));
    cluster.is_moved = true;
    objects::change_and_compare(cluster, "after the move and a change");
    kubectl::write_and_follow_log(cluster);
    kubectl::open_streams(cluster);
    expect_leader(cluster);
    expect_reports(cluster);

    // The kubelet keeps tokens only in memory, so it requests new ones when it starts.
    let mut tokens: BTreeSet<_> = cluster.agents().map(|agent| cluster.token(agent)).collect();
    cluster.node.restart_component(Component::Kubelet).unwrap();
    for agent in cluster.agents() {
        retry(&format!("a new token for {}", agent.name), || {
            if tokens.insert(cluster.token(agent)) { Ok(()) } else { Err("it has the old one".to_owned()) }
        });
    }
    objects::change_and_compare(cluster, "after the renewal of the tokens");
    kubectl::write_and_follow_log(cluster);
    for agent in cluster.agents() {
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
    let doctor = cluster.doctor();
    assert!(doctor.contains("has the mode pass-through, because RBAC lets it update pods"), "{doctor}");
    for agent in cluster.agents() {
        let name = agent.name;
        assert!(doctor.contains(&format!("agents/{name}")), "{name}:\n{doctor}");
        let (here, forwarded) = (cluster.requests(agent, "here"), cluster.requests(agent, "forwarded"));
        assert!(here > 0, "pods-api answered no request of {name}");
        assert_eq!(forwarded == 0, name == VECTOR.name, "{forwarded} requests of {name} were forwarded");
    }
}
