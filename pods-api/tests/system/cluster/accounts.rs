//! The narrow service accounts on a real node: what their tokens can read, and that pods-api works with them.
//!
//! The kubelet's Pods API would hide a broken role. So the node has none, and the tests also require the check
//! `source/apiserver` to be `ok`.

use std::thread;

use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_testnode::{Component, NODE_NAME, Options, TEST_IMAGE, TestNode, Version};
use serde_json::json;

use super::agent::KUBECTL_TIMEOUT;
use super::deployed;
use super::helm::{helm, helm_and_wait};
use super::moved::agents::{output, retry};
use crate::chart;
use crate::support::documents::commands;
use crate::support::metadata::MetadataFollower;

const SERVER: &str = "pods-api";
const STANDBY: &str = "pods-api-standby";
const OWN_PODS: &str = "/api/v1/pods?fieldSelector=spec.nodeName%3Dnode-1";

/// What no narrow token may read, as itself or as any node. The pod `own` mounts the Secret and the ConfigMap,
/// so the kubelet of its node may read them.
const FORBIDDEN: [&str; 11] = [
    "/api/v1/pods",
    "/api/v1/pods?watch=1&timeoutSeconds=1",
    "/api/v1/pods?fieldSelector=spec.nodeName%3Dnode-2",
    "/api/v1/namespaces/default/pods?fieldSelector=metadata.name%3Dforeign",
    "/api/v1/namespaces/default/pods/foreign",
    "/api/v1/nodes",
    "/api/v1/nodes/node-2",
    "/api/v1/nodes?fieldSelector=metadata.name%3Dnode-2",
    "/api/v1/namespaces/default/secrets/own",
    "/api/v1/namespaces/default/configmaps/own",
    "/api/v1/namespaces/default/pods/own/log",
];

/// A node with the chart, in a cluster that has a second Node without a kubelet.
struct Installation {
    node: TestNode,
}

impl Installation {
    fn start(version: Version) -> Option<Self> {
        let options = Options { version, kubelet_pods_api: false, ..Options::default() };
        let node = super::start(options).filter(|_| chart::has_helm())?;
        deployed::load_image(&node);
        let installation = Self { node };
        installation.upgrade(&[]);
        Some(installation)
    }

    /// Installs or upgrades the chart, and waits until the old pods have ended.
    fn upgrade(&self, flags: &[&str]) {
        let chart = chart::path();
        let command =
            ["upgrade", "--install", "pods-api", chart.to_str().unwrap(), "--reset-then-reuse-values"];
        helm_and_wait(&self.node, &[&command, flags].concat());
        retry("the old pods to end", || {
            let ending = self.shell("kubectl get pods -n kube-system -o jsonpath={..deletionTimestamp}")?;
            if ending.is_empty() { Ok(()) } else { Err(ending) }
        });
    }

    fn shell(&self, script: &str) -> Result<String, String> {
        output(self.node.command("bash").unwrap().args(["-ec", script]))
    }

    /// Repeats a script until it succeeds, and returns its output.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        retry(script, || self.shell(script)).trim().to_owned()
    }

    /// A field of the pod of a DaemonSet.
    fn pod_field(&self, daemonset: &str, path: &str) -> String {
        let selector = format!("app.kubernetes.io/name={daemonset}");
        self.run(&format!("kubectl get pods -n kube-system -l {selector} -o jsonpath={{.items[0].{path}}}"))
    }

    /// The token of a DaemonSet's pod, as root finds it on the node's disk.
    fn stolen_token(&self, daemonset: &str) -> String {
        let uid = self.pod_field(daemonset, "metadata.uid");
        self.run(&format!("cat /var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~projected/*/token"))
    }

    fn bound_token(&self, pod: &str) -> String {
        self.run(&format!("kubectl create token default --bound-object-kind=Pod --bound-object-name={pod}"))
    }

    /// Returns the status of a request, or 0 without an answer.
    fn status(&self, token: &str, flags: &[&str], url: &str) -> u16 {
        let mut curl = self.node.command("curl").unwrap();
        curl.args(["--silent", "--noproxy", "*", "--max-time", "30", "--output", "/dev/null"]);
        curl.args(["--write-out", "%{http_code}", "--oauth2-bearer", token]).args(flags).arg(url);
        String::from_utf8(curl.output().unwrap().stdout).unwrap().parse().unwrap()
    }

    /// Asks the API server, as the token's account or as a node.
    fn status_at_api_server(&self, token: &str, as_node: Option<&str>, target: &str) -> u16 {
        let header = as_node.map(|name| format!("Impersonate-User: system:node:{name}"));
        let mut flags = vec!["--cacert", "/etc/kubernetes/pki/ca.crt"];
        if let Some(header) = &header {
            flags.extend(["--header", header]);
        }
        self.status(token, &flags, &format!("https://10.0.0.1{target}"))
    }

    /// Asks the server or the standby, as a moved agent does.
    fn status_at_node(&self, token: &str, target: &str) -> u16 {
        let flags = ["--cacert", "/var/lib/pods-api/ca/tls.crt"];
        self.status(token, &flags, &format!("https://192.0.2.1:10270{target}"))
    }

    fn create_pod(&self, name: &str, spec: &serde_json::Value) {
        let overrides = json!({"spec": spec});
        self.run(&format!("kubectl run {name} --image={TEST_IMAGE} --overrides='{overrides}'"));
    }

    /// Creates a pod with the label, and returns its token.
    fn create_agent(&self, name: &str, node: &str) -> String {
        self.create_pod(name, &json!({"nodeName": node, "tolerations": [{"operator": "Exists"}]}));
        self.run(&format!("kubectl label pod {name} pods-api/view=node"));
        self.bound_token(name)
    }

    /// Creates what [`FORBIDDEN`] names.
    fn create_objects(&self) {
        let other = json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": "node-2", "labels": {"type": "virtual-kubelet"}}});
        self.run(&format!("kubectl create --filename - <<<'{other}'"));
        self.create_pod("foreign", &json!({"nodeName": "node-2", "tolerations": [{"operator": "Exists"}]}));
        self.run("kubectl create secret generic own && kubectl create configmap own");
        let volumes = json!([{"name": "a", "secret": {"secretName": "own"}}, {"name": "b", "configMap": {"name": "own"}}]);
        self.create_pod("own", &json!({"volumes": volumes}));
        self.run(&format!("kubectl wait --for=condition=Ready pod/own {KUBECTL_TIMEOUT}"));
        self.run("kubectl create clusterrole agent --verb=get,list,watch --resource=pods,nodes,namespaces");
        self.run(
            "kubectl create clusterrolebinding agent --clusterrole=agent --serviceaccount=default:default",
        );
    }

    #[track_caller]
    fn expect_narrow_token(&self, daemonset: &str) {
        assert_eq!(self.pod_field(daemonset, "spec.serviceAccountName"), format!("{daemonset}-narrow"));
        let token = self.stolen_token(daemonset);
        assert_eq!(self.status_at_api_server(&token, Some(NODE_NAME), OWN_PODS), 200);
        for as_node in [None, Some(NODE_NAME), Some("node-2")] {
            for target in FORBIDDEN {
                let status = self.status_at_api_server(&token, as_node, target);
                assert_eq!(status, 403, "{daemonset} as {as_node:?}: {target}");
            }
        }
    }

    /// Waits until the server's source works with this identity, and the server has a label that is new.
    #[track_caller]
    fn expect_current(&self, identity: &str, round: &str) {
        self.run(&format!("kubectl label --overwrite pods -n kube-system --all round={round}"));
        let source = format!("'^\\[+\\]source/apiserver ok: .*reads as {identity}$'");
        self.run(&format!(
            "curl --silent --noproxy '*' 127.0.0.1:9477/readyz?verbose | tee /dev/stderr | grep {source}"
        ));
        let pods = format!("http://localhost/api/v1/pods?labelSelector=round%3D{round}");
        self.run(&format!(
            "curl --silent --unix-socket /run/pods-api/kubernetes.sock {pods} | grep '\"round\"'"
        ));
    }

    /// Runs `work` while an agent calls, and checks that each call is answered.
    fn without_failed_call(&self, token: &str, work: impl FnOnce() + Send) {
        thread::scope(|scope| {
            let worker = scope.spawn(work);
            while !worker.is_finished() {
                assert_eq!(self.status_at_node(token, "/api/v1/pods"), 200);
                thread::sleep(std::time::Duration::from_millis(100));
            }
        });
    }

    /// Removes the server for a while, and checks the standby's answers to each kind of token.
    fn expect_answers_of_standby(&self, round: &str) {
        let patch = |selector| {
            let patch = json!({"spec": {"template": {"spec": {"nodeSelector": {"absent": selector}}}}});
            self.run(&format!("kubectl patch -n kube-system daemonset/pods-api --patch='{patch}'"));
        };
        patch(Some("true"));
        self.run("curl --silent --noproxy '*' 127.0.0.1:9478/status | grep 'so the standby serves'");

        let new = self.create_agent(&format!("new-{round}"), NODE_NAME);
        for target in ["/api/v1/pods", "/pods", "/api/v1/namespaces"] {
            assert_eq!(self.status_at_node(&new, target), 200, "{round}: {target}");
        }
        let foreign = self.create_agent(&format!("foreign-{round}"), "node-2");
        let deleted = self.create_agent(&format!("deleted-{round}"), NODE_NAME);
        self.run(&format!("kubectl delete pod deleted-{round} --force"));
        assert_eq!(self.status_at_node(&foreign, "/api/v1/pods"), 401, "{round}: a foreign pod");
        // The standby asks the watch cache of the API server first, which can still have the pod.
        self.run(&format!("! kubectl get --raw '{OWN_PODS}&resourceVersion=0' | grep deleted-{round}"));
        assert_eq!(self.status_at_node(&deleted, "/api/v1/pods"), 401, "{round}: a deleted pod");

        patch(None);
        deployed::wait_until_ready(&self.node);
    }

    fn doctor(&self, daemonset: &str) -> String {
        let doctor = format!("kubectl exec -n kube-system daemonset/{daemonset} -- pods-api doctor");
        self.shell(&doctor).unwrap_or_else(|findings| findings)
    }
}

#[test]
fn tokens_read_only_their_node_and_agents_notice_no_change_of_the_accounts() {
    let Some(installation) = Installation::start(Version::Newest) else { return };
    installation.create_objects();
    installation.expect_current("its node", "installed");
    deployed::expect_checks(&installation.node, &["ebpf ok: attached"]);
    installation.expect_narrow_token(SERVER);

    installation.upgrade(&["--set=agents.enabled=true"]);
    for daemonset in [SERVER, STANDBY] {
        installation.expect_narrow_token(daemonset);
        let findings = installation.doctor(daemonset);
        for finding in ["ready to take over; reads as its node", "may not list the pods of other nodes"] {
            assert!(findings.contains(finding), "{daemonset}: {findings}");
        }
    }
    let agent = installation.create_agent("agent", NODE_NAME);
    retry("the agent's pod to reach the server", || {
        match installation.status_at_node(&agent, "/api/v1/nodes/node-1") {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    });

    installation.without_failed_call(&agent, || installation.upgrade(&["--set=impersonateNode=false"]));
    installation.expect_current("itself", "wide");
    let findings = installation.doctor(SERVER);
    assert!(findings.contains("each node with moved pods has a server"), "{findings}");
    assert!(findings.contains("new enough for the narrow token"), "{findings}");
    let wide = installation.stolen_token(SERVER);
    assert_eq!(installation.status_at_api_server(&wide, None, FORBIDDEN[0]), 200);
    installation.without_failed_call(&agent, || installation.upgrade(&["--set=impersonateNode=null"]));
    installation.expect_current("its node", "narrow");

    installation.expect_answers_of_standby("narrow");
    let unserved = installation.run(&commands("docs/proxy/troubleshooting.md", "## Check the whole cluster"));
    assert!(unserved.lines().any(|line| line == "node-2"), "{unserved}");
    assert!(!unserved.lines().any(|line| line == NODE_NAME), "{unserved}");
    installation.upgrade(&["--set=impersonateNode=false", "--force-conflicts"]);
    installation.expect_answers_of_standby("wide");

    helm(&installation.node, &["uninstall", "pods-api"]);
    installation
        .run("! kubectl get serviceaccounts,clusterroles,clusterrolebindings -A -o name | grep pods-api");
}

#[test]
fn narrow_account_outlasts_restarts_a_new_node_object_and_a_new_token() {
    let Some(mut installation) = Installation::start(Version::Newest) else { return };
    let socket = installation.node.path("/run/pods-api/pods-api.sock");
    let mut client = MetadataFollower::new(&socket, &[]);
    let first = client.until_state(State::Current).objects.clone();
    assert_eq!(first.len(), 2, "the Node and kube-system");

    installation.node.stop_component(Component::ApiServer);
    installation.run("crictl stop --timeout=30 $(crictl ps --quiet --name '^pods-api$')");
    assert_eq!(MetadataFollower::new(&socket, &[]).until_state(State::Outdated).objects, first);
    installation.run("curl --fail --silent --noproxy '*' 127.0.0.1:9477/readyz");
    installation.node.start_component(Component::ApiServer).unwrap();
    installation.expect_current("its node", "outage");

    installation.node.restart_component(Component::ApiServer).unwrap();
    installation.expect_current("its node", "restart");

    installation.run("kubectl delete node node-1");
    installation.node.restart_component(Component::Kubelet).unwrap();
    let uid = installation.run("kubectl get node node-1 -o jsonpath={.metadata.uid}");
    client.until("the new Node", |seen| seen.objects.values().any(|object| object.uid == uid));
    installation.expect_current("its node", "registered");

    // With a new signing key, only the token that the restarted kubelet writes is valid.
    let restarts = installation.pod_field(SERVER, "status.containerStatuses[0].restartCount");
    let old_token = installation.stolen_token(SERVER);
    installation.run(
        "cd /etc/kubernetes/pki; openssl genrsa -out sa.key; openssl rsa -in sa.key -pubout -out sa.pub",
    );
    installation.node.restart_component(Component::ApiServer).unwrap();
    assert_eq!(installation.status_at_api_server(&old_token, Some(NODE_NAME), OWN_PODS), 401);
    installation.node.restart_component(Component::Kubelet).unwrap();
    installation.expect_current("its node", "rotated");
    client.until_state(State::Current);
    assert_eq!(installation.pod_field(SERVER, "status.containerStatuses[0].restartCount"), restarts);
}

#[test]
fn chart_uses_the_wide_account_on_the_oldest_kubernetes() {
    let Some(installation) = Installation::start(Version::Oldest) else { return };
    installation.expect_current("itself", "installed");
    assert!(!installation.doctor(SERVER).contains("narrow token"));
    let accounts = installation.run("kubectl get serviceaccounts -n kube-system -o name | grep pods-api");
    assert_eq!(accounts, "serviceaccount/pods-api");
}
