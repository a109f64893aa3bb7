//! Unchanged agents in pods read this node's pods, with their own service account tokens: kubectl with the
//! mounted kubeconfig, and an informer with the files and variables that every pod has.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use pods_api_testnode::{Clients, Component, Image, NODE_NAME, Options, TestNode, programs};

use super::served::TIMEOUT;
use crate::harness::{BINARY, eventually, succeed};
use crate::kubernetes::informers::Informer;
use crate::support::documents::{code_blocks, commands};

const IMAGE: &str = "localhost/agent:1";
const LISTEN: &str = "--kubernetes-listen=192.0.2.1:10270";
const RULE: &str = "--allow=serviceaccount=monitoring/agent,profile=no-env";

/// The pod with kubectl, and the service account of pods-api. The latter can read everything, so that the
/// test does not depend on `deploy/`.
const OBJECTS: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: monitoring}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: agent, namespace: monitoring}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: pods-api}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: pods-api}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: pods-api, namespace: default}]
---
apiVersion: v1
kind: Pod
metadata: {name: kubectl, namespace: monitoring}
spec:
  serviceAccountName: agent
  containers:
    - name: agent
      image: localhost/agent:1
      env: [{name: KUBECONFIG, value: /etc/pods-api/kubeconfig}]
      volumeMounts: [{name: pods-api, mountPath: /etc/pods-api, readOnly: true}]
  volumes: [{name: pods-api, hostPath: {path: /run/pods-api/agent, type: DirectoryOrCreate}}]
";

/// The credentials of the service account, as a file.
const KUBECONFIG: &str = "
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: 'https://10.0.0.1', certificate-authority: /etc/kubernetes/pki/ca.crt}}]
users: [{name: u, user: {tokenFile: /etc/kubernetes/pods-api.token}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
current-context: x
";

/// `pods-api serve` with flags on the node.
struct RunningServer(Child);

impl RunningServer {
    fn start(node: &TestNode, arguments: &[&str]) -> Self {
        let log = File::create(node.log_path(Component::PodsApi)).unwrap();
        let mut command = node.command("pods-api").unwrap();
        command.args(["serve", "--allow=uid=0", LISTEN, RULE]).args(arguments);
        Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    fn stop(mut self, node: &mut TestNode) {
        node.stop_component(Component::PodsApi);
        self.0.wait().unwrap();
    }
}

/// A command in the container of a pod. Unlike for `kubectl exec`, the API server need not run.
#[track_caller]
fn in_pod(node: &TestNode, pod: &str, arguments: &[&str]) -> Command {
    let container = eventually("the agent's container", TIMEOUT, || {
        let id = get(node, pod, "{.status.containerStatuses[0].containerID}")?;
        id.strip_prefix("containerd://").map(str::to_owned)
    });
    let mut command = node.command("ctr").unwrap();
    command.args(["--namespace=k8s.io", "tasks", "exec", "--exec-id=agent", &container]).args(arguments);
    command
}

/// A field of a pod at the API server.
fn get(node: &TestNode, pod: &str, field: &str) -> Option<String> {
    let output = format!("--output=jsonpath={field}");
    node.kubectl(&["get", "pod", pod, "--namespace=monitoring", &output]).ok()
}

/// Waits until kubectl in its pod lists exactly these pods.
#[track_caller]
fn wait_for_answer(kubectl: &mut Command, pods: &str, what: &str) {
    eventually(what, TIMEOUT, || {
        let output = kubectl.output().unwrap();
        let is_right = output.status.success() && output.stdout == pods.as_bytes();
        if !is_right {
            eprintln!("{what}: {output:?}");
        }
        is_right.then_some(())
    });
}

/// Follows the documentation for agents without a kubeconfig: creates a certificate authority in `directory`,
/// and a pod that trusts it.
fn create_documented_agent(node: &TestNode, directory: &Path) {
    let (page, heading) = ("docs/proxy/tls.md", "## Agents without a setting for a kubeconfig");
    let mut shell = node.command("bash").unwrap();
    shell.current_dir(directory).env("KUBECONFIG", "/etc/kubernetes/admin.conf");
    succeed(shell.args(["-e", "-c", &commands(page, heading)]));
    let blocks = code_blocks(page, heading, "yaml");
    let pod = blocks.iter().find(|block| block.contains("kind: Pod\n")).expect("the page has a pod");
    create(node, &pod.replace("registry.example/agent:1", IMAGE));
}

fn create(node: &TestNode, objects: &str) {
    fs::write(node.path("/etc/kubernetes/objects.yaml"), objects).unwrap();
    node.kubectl(&["create", "--filename=/etc/kubernetes/objects.yaml"]).unwrap();
}

#[test]
fn agents_in_pods_read_pods_with_their_own_tokens() {
    let Some(clients) = Clients::ClientGo.find() else { return };
    let informer = clients.join("kubernetes");
    let Some(mut node) = super::start(Options::default()) else { return };
    let mut image = Image::new(IMAGE, &["/bin/busybox", "sleep", "1000000"]);
    let kubectl = programs::directory().join("kubectl");
    for (path, program) in
        [("/bin/kubectl", &*kubectl), ("/bin/informer", &informer), ("/bin/busybox", "/bin/busybox".as_ref())]
    {
        image.program(path.as_ref(), program).unwrap();
    }
    node.load_image(image).unwrap();
    node.install(BINARY.as_ref()).unwrap();
    create(&node, OBJECTS);
    let mut kubectl =
        in_pod(&node, "kubectl", &["kubectl", "get", "pods", "--all-namespaces", "--output=name"]);

    // The credentials of the kubelet cannot read the keys of tokens, so the API server is asked about each
    // token.
    let serving = RunningServer::start(&node, &[]);
    wait_for_answer(&mut kubectl, "pod/kubectl\n", "an answer with the credentials of the kubelet");
    node.stop_component(Component::ApiServer);
    wait_for_answer(&mut kubectl, "pod/kubectl\n", "an answer to a known token without the API server");
    node.start_component(Component::ApiServer).unwrap();
    serving.stop(&mut node);

    let authority = tempfile::tempdir().unwrap();
    create_documented_agent(&node, authority.path());
    let mut informer = in_pod(&node, "agent", &["informer", "-node", NODE_NAME]);
    let uids = ["agent", "kubectl"].map(|pod| get(&node, pod, "{.metadata.uid}").unwrap());
    let token = node.kubectl(&["create", "token", "pods-api"]).unwrap();
    fs::write(node.path("/etc/kubernetes/pods-api.token"), token).unwrap();
    fs::write(node.path("/etc/kubernetes/pods-api.conf"), KUBECONFIG).unwrap();
    let authority = format!("--tls-ca={}", authority.path().display());
    let arguments = ["--kubeconfig=/etc/kubernetes/pods-api.conf", "--node-name=node-1", &authority];
    let serving = RunningServer::start(&node, &arguments);
    let both = "pod/agent\npod/kubectl\n";
    wait_for_answer(&mut kubectl, both, "an answer with the credentials of a service account");
    let mut informer = Informer::start("the informer in a pod", &mut informer);
    informer.wait_for_pods(&[("agent", &uids[0]), ("kubectl", &uids[1])]);
    assert!(
        node.path("/var/lib/pods-api/token-keys").exists(),
        "the keys of the cluster were read and saved"
    );
    serving.stop(&mut node);

    node.stop_component(Component::ApiServer);
    let serving = RunningServer::start(&node, &arguments);
    wait_for_answer(&mut kubectl, both, "an answer after a restart without the API server");
    let host =
        ["--kubeconfig=/var/lib/pods-api/kubeconfig", "get", "pods", "--all-namespaces", "--output=name"];
    assert_eq!(succeed(node.command("kubectl").unwrap().args(host)), both);
    serving.stop(&mut node);
}
