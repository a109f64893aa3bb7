//! Entries change while their agents run, on a real node. A change must arrive within [`TIMEOUT`].

use std::fs;
use std::process::{Command, Stdio};

use pods_api_testnode::{Component, Image, Options, TEST_IMAGE, TestNode, Version};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::agent::KUBECTL_TIMEOUT;
use super::deployed;
use super::helm::{helm, helm_and_wait};
use super::moved::agents::{output, retry};
use super::served::TIMEOUT;
use crate::chart;
use crate::harness::{BINARY, ChildGuard, eventually, root, succeed};
use crate::support::documents::commands;

const IMAGE: &str = "localhost/caller:1";
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const UNUSUAL_USER: u32 = 48213;
const PASSWORD: &str = "hunter2";

/// A node with a pod `default/shop`, which has a password in its environment and in its command.
struct Installation {
    node: TestNode,
}

/// A watch of the pod `shop` that does not connect again.
struct Watch {
    client: ChildGuard,
    events: NamedTempFile,
}

impl Installation {
    fn start() -> Option<Self> {
        Self::start_with(Version::Newest)
    }

    fn start_with(version: Version) -> Option<Self> {
        // The kubelet's Pods API would tell the server about pods in an outage.
        let options = Options { version, kubelet_pods_api: false, ..Options::default() };
        let node = super::start(options).filter(|_| chart::has_helm())?;
        deployed::load_image(&node);
        load_image(&node);

        let installation = Self { node };
        installation.run("kubectl create namespace monitoring");
        installation.run(&format!(
            "kubectl run shop --image={TEST_IMAGE} --env=PASSWORD={PASSWORD} -- sh -c 'sleep infinity' {PASSWORD}"
        ));
        Some(installation)
    }

    /// Installs the chart with an entry for each of these agents.
    fn install(&self, agents: &[&str], flags: &[&str]) {
        let entries = agents.iter().map(|name| format!("--set={}", entry(name)));
        let chart = chart::path().display().to_string();
        let arguments: Vec<_> = [chart].into_iter().chain(entries).collect();
        let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
        helm_and_wait(&self.node, &[&["install", "pods-api"], &arguments[..], flags].concat());
    }

    fn set(&self, value: &str) {
        let chart = chart::path();
        helm(&self.node, &["upgrade", "pods-api", chart.to_str().unwrap(), "--reuse-values", "--set", value]);
    }

    fn shell(&self, script: &str) -> Result<String, String> {
        output(self.node.command("bash").unwrap().args(["-ec", script]).current_dir(root()))
    }

    /// Repeats a script until it succeeds, and returns its output.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        retry(script, || self.shell(script))
    }

    /// Runs the commands below a heading of the manual, for this agent.
    #[track_caller]
    fn follow_manual(&self, heading: &str, agent: &str) {
        let script = commands("docs/start/admit.md", heading)
            .replace("accounts.agent", &format!("accounts.{agent}"))
            .replace("monitoring/agent", &format!("monitoring/{agent}"));
        let mut shell = self.node.command("timeout").unwrap();
        succeed(shell.arg(TIMEOUT.as_secs().to_string()).args(["bash", "-ec", &script]).current_dir(root()));
    }

    /// Starts a pod that has a service account of its own name.
    fn start_agent(&self, name: &str, user: u32, labels: &str) {
        let mut spec = spec(name, user, "sleep infinity");
        spec["serviceAccountName"] = name.into();
        let overrides = json!({"spec": spec});
        self.run(&format!("kubectl create serviceaccount -n monitoring {name}"));
        self.run(&format!(
            "kubectl run -n monitoring {name} --image={IMAGE} --labels={labels} --overrides='{overrides}'"
        ));
        self.run(&format!("kubectl wait -n monitoring --for=condition=Ready pod/{name} {KUBECTL_TIMEOUT}"));
    }

    /// Returns the pods that an agent gets over gRPC, or the denial.
    fn list(&self, agent: &str) -> Result<String, String> {
        self.shell(&format!("kubectl exec -n monitoring {agent} -- pods-api get pods -A --output=json"))
    }

    #[track_caller]
    fn expect_redacted_pods(&self, agent: &str) {
        retry(&format!("{agent} to get the pod without its password"), || {
            let pods = self.list(agent)?;
            if pods.contains("\"shop\"") && !pods.contains(PASSWORD) { Ok(()) } else { Err(pods) }
        });
    }

    #[track_caller]
    fn expect_denial(&self, agent: &str, text: &str) {
        retry(&format!("a denial of {agent} with {text:?}"), || match self.list(agent) {
            Err(denial) if denial.contains(text) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }

    /// Opens a watch in an agent's pod, and waits for its first event.
    fn watch(&self, agent: &str) -> Watch {
        let events = NamedTempFile::new().unwrap();
        let mut client = self.node.command("kubectl").unwrap();
        client.args(["exec", "--namespace=monitoring", agent, "--", "curl", "--silent", "--no-buffer"]);
        client.arg("--unix-socket").arg("/run/pods-api/kubernetes.sock");
        client.arg("http://node/api/v1/namespaces/default/pods?watch=1&timeoutSeconds=1800");
        let client = client.stdin(Stdio::null()).stdout(events.reopen().unwrap()).spawn().unwrap();
        let watch = Watch { client: ChildGuard(client), events };
        eventually("the first event", TIMEOUT, || fs::read_to_string(&watch.events).unwrap().find("ADDED"));
        watch
    }

    /// The ID of the running container with this name.
    fn container(&self, name: &str) -> String {
        self.run(&format!("crictl ps --quiet --name '^{name}$' | grep .")).trim().to_owned()
    }

    fn pid(&self, container: &str) -> String {
        let id = self.container(container);
        self.run(&format!("crictl inspect --output go-template --template '{{{{.info.pid}}}}' {id}"))
    }

    /// Runs a command in the server's pod. This needs no API server.
    fn in_server(&self, command: &str) -> Result<String, String> {
        self.shell(&format!("crictl exec {} pods-api {command}", self.container("pods-api")))
    }
}

impl Watch {
    #[track_caller]
    fn expect_end(mut self) {
        eventually("the watch to end", TIMEOUT, || self.client.0.try_wait().unwrap());
    }

    /// The values that the label `round` has had.
    fn rounds(&self) -> Vec<u32> {
        let text = fs::read_to_string(&self.events).unwrap();
        let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let mut rounds: Vec<_> = events
            .filter_map(|event| event["object"]["metadata"]["labels"]["round"].as_str()?.parse().ok())
            .collect();
        rounds.dedup();
        rounds
    }
}

#[test]
fn entries_change_without_a_restart_and_disturb_no_other_agent() {
    let Some(installation) = Installation::start() else { return };
    installation.install(&["first", "second"], &[]);
    for (name, user) in [("first", UNUSUAL_USER), ("second", 0), ("third", UNUSUAL_USER)] {
        installation.start_agent(name, user, "app=agent");
    }
    for agent in ["first", "second"] {
        installation.expect_redacted_pods(agent);
    }
    assert!(installation.in_server("get pods -A --output=json").unwrap().contains(PASSWORD));
    installation.expect_denial("third", "serviceAccount=monitoring/third");
    let server = installation.pid("pods-api");
    let [first, second] = ["first", "second"].map(|agent| installation.watch(agent));

    installation.set(&entry("third"));
    installation.follow_manual("## Wait for a change", "third");
    installation.list("third").unwrap();
    let steady = installation.watch("third");

    let changes = || {
        installation.set("access.accounts.first.namespaces={monitoring}");
        installation.follow_manual("## Wait for a change", "first");
        let pods = installation.list("first").unwrap();
        first.expect_end();
        assert!(pods.contains("\"third\"") && !pods.contains("\"shop\""), "{pods}");

        let mut second = second;
        assert_eq!(second.client.0.try_wait().unwrap(), None, "its entry has not changed yet");
        installation.set("access.accounts.second.fields={spec.nope}");
        second.expect_end();
        installation.expect_denial("second", "spec.nope");
        let findings = installation.in_server("doctor").unwrap_or_else(|findings| findings);
        assert!(findings.contains("degraded") && findings.contains("spec.nope"), "{findings}");
        assert!(deployed::log(&installation.node).contains("spec.nope"));
        installation.list("first").unwrap();

        installation.set("access.accounts.second.fields={metadata,spec}");
        installation.expect_redacted_pods("second");
        installation.in_server("doctor").unwrap();

        let second = installation.watch("second");
        installation.follow_manual("## Cut off an agent", "second");
        installation.follow_manual("## Wait for a change", "second");
        assert!(installation.list("second").unwrap_err().contains("has no entry"));
        second.expect_end();
    };
    // Each round changes the pod once, and waits until the unchanged agent has got that change.
    let mut rounds = Vec::new();
    std::thread::scope(|scope| {
        let changes = scope.spawn(changes);
        for round in 0.. {
            let is_last = changes.is_finished();
            installation.run(&format!("kubectl label --overwrite pod/shop round={round}"));
            rounds.push(round);
            eventually(&format!("round {round}"), TIMEOUT, || (steady.rounds() == rounds).then_some(()));
            if is_last {
                break;
            }
            std::thread::sleep(std::time::Duration::from_secs(2));
        }
    });
    assert_eq!(installation.pid("pods-api"), server);
}

#[test]
fn root_agent_that_is_installed_with_its_entry_never_gets_the_environment() {
    let Some(installation) = Installation::start() else { return };
    installation.install(&["other"], &[]);
    installation.run("kubectl create serviceaccount -n monitoring agent");
    let mut spec =
        spec("agent", 0, "while true; do pods-api get pods -A --output=json 2>&1; sleep 0.2; done");
    spec["serviceAccountName"] = "agent".into();
    let overrides = json!({"spec": spec});

    installation.run(&format!("kubectl run -n monitoring agent --image={IMAGE} --overrides='{overrides}'"));
    installation.run("kubectl logs -n monitoring agent | grep 'serviceAccount=monitoring/agent'");
    installation.set(&entry("agent"));
    installation.run("kubectl logs -n monitoring agent | grep '\"shop\"'");
    assert!(!installation.run("kubectl logs -n monitoring agent").contains(PASSWORD));
}

#[test]
fn root_needs_no_entry_at_the_kubelets_path_on_the_oldest_kubernetes() {
    const KUBELET_DIRECTORY: &str = "/var/lib/kubelet/pods-api";
    let Some(installation) = Installation::start_with(Version::Oldest) else { return };
    installation.install(&[], &[]);
    let mut spec = spec("client", 0, "sleep infinity");
    let mount = json!({"name": "kubelet", "mountPath": KUBELET_DIRECTORY});
    spec["containers"][0]["volumeMounts"].as_array_mut().unwrap().push(mount);
    let volume = json!({"name": "kubelet", "hostPath": {"path": KUBELET_DIRECTORY}});
    spec["volumes"].as_array_mut().unwrap().push(volume);
    let overrides = json!({"spec": spec});
    installation.run(&format!("kubectl run -n monitoring client --image={IMAGE} --overrides='{overrides}'"));

    let list = format!("pods-api get pods -A --output=json --socket={KUBELET_DIRECTORY}/pods-api.sock");
    installation.run(&format!("kubectl exec -n monitoring client -- {list} | grep {PASSWORD}"));
    installation.expect_denial("client", "monitoring/default has no entry");
}

#[test]
fn standby_follows_the_entry_of_a_moved_agent_while_the_server_is_down() {
    let Some(installation) = Installation::start() else { return };
    installation.install(&["other"], &["--set=agents.enabled=true"]);
    installation.run("kubectl create clusterrole moved --verb=list --resource=pods");
    installation
        .run("kubectl create clusterrolebinding moved --clusterrole=moved --serviceaccount=monitoring:moved");
    installation.run(
        "kubectl run trial --image=none --labels=pods-api/view=node --dry-run=server -o json | grep KUBERNETES_SERVICE_HOST",
    );
    installation.start_agent("moved", 0, "pods-api/view=node");
    let request = format!(
        "kubectl exec -n monitoring moved -- sh -c 'curl --silent --write-out \"status %{{http_code}}\" \
         --cacert {ACCOUNT}/ca.crt --oauth2-bearer $(cat {ACCOUNT}/token) \
         https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT/api/v1/pods'"
    );
    let expect_answer = |status: &str, has_password: bool| {
        retry(&format!("the status {status}"), || {
            let answer = installation.shell(&request)?;
            let is_expected = answer.ends_with(status) && answer.contains(PASSWORD) == has_password;
            if is_expected { Ok(()) } else { Err(answer) }
        });
    };
    // Helm does not own this field, so its upgrades leave the server down.
    let schedule_server_by = |scheduler: &str| {
        let patch = json!({"spec": {"template": {"spec": {"schedulerName": scheduler}}}});
        installation.run(&format!("kubectl patch -n kube-system daemonset/pods-api --patch='{patch}'"));
        installation.run(&format!("kubectl delete pods -n kube-system {}", deployed::SELECTOR));
    };
    expect_answer("200", true);
    let standby = installation.pid("standby");

    schedule_server_by("nobody");
    installation.run("curl --silent --noproxy '*' 127.0.0.1:9478/status | grep 'so the standby serves'");
    expect_answer("200", true);
    installation.set(&entry("moved"));
    expect_answer("503", false);
    assert_eq!(installation.shell("crictl ps --quiet --name '^pods-api$'").unwrap(), "");
    assert_eq!(installation.pid("standby"), standby);

    schedule_server_by("default-scheduler");
    expect_answer("200", false);
}

#[test]
fn entry_without_helm_binds_its_agent_and_locks_no_other_root_out_in_an_outage() {
    let Some(mut installation) = Installation::start() else { return };
    deployed::apply(&installation.node, "--filename", "kubernetes");
    installation.start_agent("agent", 0, "app=agent");
    installation.expect_denial("agent", "monitoring/agent has no entry");
    installation.follow_manual("## Without Helm", "agent");
    deployed::apply(&installation.node, "--filename", "kubernetes");
    installation.expect_redacted_pods("agent");

    installation.node.stop_component(Component::ApiServer);
    let script = "until pods-api get pods -A --output=json; do sleep 1; done; sleep infinity";
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "static"}, "spec": spec("static", 0, script)});
    fs::write(installation.node.path("/etc/kubernetes/manifests/static.json"), pod.to_string()).unwrap();
    installation.run(&format!("crictl logs {} | grep {PASSWORD}", installation.container("static")));
    installation.run(&format!("{BINARY} get pods -A --output=json | grep {PASSWORD}"));

    // Without saved pods, the next server never receives its own pod. A killed server saves nothing more.
    let pid = installation.pid("pods-api");
    installation.run(&format!("kill -STOP {0}; rm -f /var/lib/pods-api/pods*; kill -KILL {0}", pid.trim()));
    retry("the answer for root in the server's pod", || {
        let caller = installation.in_server("whoami")?;
        if caller.contains("admitted by node-root") { Ok(()) } else { Err(caller) }
    });
    let findings = installation.in_server("doctor").unwrap_err();
    assert!(findings.contains("source/apiserver") && findings.contains("monitoring/agent"), "{findings}");
}

/// The value that admits an agent.
fn entry(agent: &str) -> String {
    format!("access.accounts.{agent}.serviceAccount=monitoring/{agent}")
}

/// The spec of a pod that mounts the sockets, and runs a script.
fn spec(name: &str, user: u32, script: &str) -> Value {
    json!({
        "securityContext": {"runAsUser": user},
        "containers": [{
            "name": name,
            "image": IMAGE,
            "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "sockets", "mountPath": "/run/pods-api", "readOnly": true}],
        }],
        "volumes": [{"name": "sockets", "hostPath": {"path": "/run/pods-api"}}],
    })
}

/// Loads an image with the command line, curl and a shell.
fn load_image(node: &TestNode) {
    let stripped = NamedTempFile::new().unwrap();
    succeed(Command::new("strip").arg("-o").arg(stripped.path()).arg(BINARY));
    let mut image = Image::new(IMAGE, &[]);
    image.program("/bin/pods-api".as_ref(), stripped.path()).unwrap();
    image.program("/bin/curl".as_ref(), "/usr/bin/curl".as_ref()).unwrap();
    image.program("/bin/busybox".as_ref(), "/bin/busybox".as_ref()).unwrap();
    for link in ["/bin/sh", "/bin/sleep", "/bin/cat"] {
        image.link(link.as_ref(), "busybox").unwrap();
    }
    node.load_image(image).unwrap();
}
