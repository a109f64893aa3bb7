//! The manual's commands admit and remove agents, on a real node with the chart's defaults.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use pods_api_testnode::{Clients, Image, Options, TEST_IMAGE, TestNode};
use serde_json::json;

use super::agent::{KUBECTL_TIMEOUT, lines};
use super::deployed::{self, expect_checks};
use super::helm::helm_and_wait;
use super::moved::agents::{output, retry};
use crate::chart;
use crate::harness::{BINARY, root, succeed};
use crate::support::documents::commands;

const IMAGE: &str = "localhost/handlers:1";
const ADMIT: &str = "## Add an entry";

#[test]
fn agents_are_admitted_and_removed_one_by_one() {
    let Some(programs) = Clients::GoLibrary.find().filter(|_| chart::has_helm()) else { return };
    let Some(node) = super::start(Options { kubelet_pods_api: false, ..Options::default() }) else { return };
    deployed::load_image(&node);
    load_image(&node, &programs.join("pods-client"));
    helm_and_wait(&node, &["install", "pods-api", chart::path().to_str().unwrap()]);
    node.kubectl(&["run", "shop", "--image", TEST_IMAGE, "--env=PASSWORD=hunter2"]).unwrap();
    node.kubectl(&["create", "namespace", "monitoring"]).unwrap();
    let [first, second, third] = ["first", "second", "third"].map(|name| Agent::start(&node, name));
    retry("the library's advice about the closed socket", || {
        let log = first.log();
        if log.contains("--set access.accounts.") { Ok(()) } else { Err(log) }
    });

    first.run_commands(ADMIT);
    first.expect_pods_of_node();
    second.expect_denial("--set access.accounts.monitoring_second.serviceAccount=monitoring/second");

    second.run_commands(ADMIT);
    for agent in [&first, &second] {
        agent.expect_pods_of_node();
        let pods = retry("the agent's list", || agent.list());
        assert!(
            pods.contains("\"shop\"") && !pods.contains("hunter2") && !pods.contains("\"env\""),
            "{pods}"
        );
    }

    first.run_commands("## Cut off an agent");
    first.expect_denial("--set access.accounts.monitoring_first.serviceAccount=monitoring/first");
    third.expect_denial("--set access.accounts.monitoring_third.serviceAccount=monitoring/third");
    node.kubectl(&["delete", "pod", "shop", "--grace-period=1"]).unwrap();
    node.kubectl(&["run", "later", "--image", TEST_IMAGE]).unwrap();
    second.expect_pods_of_node();
    assert_eq!(second.log().matches("initial pods:").count(), 1, "its handlers have begun again");
    expect_checks(&node, &["source/apiserver ok: ", "ebpf ok: "]);

    second.run_commands("## Cut off an agent");
    assert_eq!(node.path("/run/pods-api/pods-api.sock").metadata().unwrap().mode() & 0o777, 0o600);
}

/// A pod without root and without a token, which runs the handlers of the Go example. It is never restarted.
struct Agent<'a> {
    node: &'a TestNode,
    name: &'static str,
}

impl<'a> Agent<'a> {
    fn start(node: &'a TestNode, name: &'static str) -> Self {
        let spec = json!({"spec": {
            "serviceAccountName": name,
            "automountServiceAccountToken": false,
            "securityContext": {"runAsUser": 48213},
            "containers": [{
                "name": name,
                "image": IMAGE,
                "volumeMounts": [{"name": "pods-api", "mountPath": "/run/pods-api", "readOnly": true}],
            }],
            "volumes": [{"name": "pods-api", "hostPath": {"path": "/run/pods-api"}}],
        }});
        let agent = Self { node, name };
        agent.kubectl(&["create", "serviceaccount", name]).unwrap();
        let overrides = format!("--overrides={spec}");
        agent.kubectl(&["run", name, "--image", IMAGE, "--restart=Never", &overrides]).unwrap();
        agent.kubectl(&["wait", "--for=condition=Ready", "pod", name, KUBECTL_TIMEOUT]).unwrap();
        agent
    }

    fn kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        output(self.node.command("kubectl").unwrap().arg("--namespace=monitoring").args(arguments))
    }

    /// Runs the commands below a heading of the manual, for this agent.
    fn run_commands(&self, heading: &str) {
        let script = commands("docs/start/admit.md", heading)
            .replace("accounts.agent", &format!("accounts.{}", self.name))
            .replace("monitoring/agent", &format!("monitoring/{}", self.name));
        succeed(self.node.command("bash").unwrap().args(["-ec", &script]).current_dir(root()));
    }

    fn log(&self) -> String {
        self.kubectl(&["logs", self.name]).unwrap()
    }

    fn list(&self) -> Result<String, String> {
        self.kubectl(&["exec", self.name, "--", "/bin/pods-api", "get", "pods", "-A", "--output=json"])
    }

    #[track_caller]
    fn expect_denial(&self, advice: &str) {
        retry(&format!("the advice {advice:?} for {}", self.name), || match self.list() {
            Err(denial) if denial.contains(advice) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }

    /// Waits until the handlers have added exactly the pods that the API server has.
    #[track_caller]
    fn expect_pods_of_node(&self) {
        let names = r#"--output=jsonpath={range .items[*]}{.metadata.namespace}/{.metadata.name}{"\n"}{end}"#;
        retry(&format!("the handlers of {} to have the node's pods", self.name), || {
            let log = self.log();
            let mut handled = BTreeSet::new();
            for (event, pod) in log.lines().filter_map(|line| line.split_once(' ')) {
                match event {
                    "added" => handled.insert(pod.to_owned()),
                    "deleted" => handled.remove(pod),
                    _ => continue,
                };
            }
            let expected = lines(&self.kubectl(&["get", "pods", "--all-namespaces", names])?);
            if handled == expected { Ok(()) } else { Err(format!("{expected:?}\n{log}")) }
        });
    }
}

/// Loads an image that runs `handlers`, and also has the command line.
fn load_image(node: &TestNode, handlers: &Path) {
    let stripped = tempfile::NamedTempFile::new().unwrap();
    succeed(Command::new("strip").arg("-o").arg(stripped.path()).arg(BINARY));
    let mut image = Image::new(IMAGE, &["/bin/handlers"]);
    image.program("/bin/handlers".as_ref(), handlers).unwrap();
    image.program("/bin/pods-api".as_ref(), stripped.path()).unwrap();
    node.load_image(image).unwrap();
}
