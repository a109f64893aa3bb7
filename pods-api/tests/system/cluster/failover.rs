//! Moved agents keep their Kubernetes API while the server fails, in a cluster of two nodes with the chart.

mod guards;
mod upgrades;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use pods_api_testnode::{Clients, NODE_NAME, Options, TEST_IMAGE, TestNode, WORKER_NAME};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::deployed;
use super::helm::{WAIT, helm_and_wait, run_printed_command};
use super::moved::agents::{output, retry};
use crate::chart;
use crate::harness::{BINARY, succeed};

const BY_NAME: &str = "kubernetes.default.svc:443";

struct Fleet {
    /// It has the agents.
    worker: TestNode,
    control_plane: TestNode,
    program: PathBuf,
    /// The name of each agent, and whether it is moved.
    agents: Vec<(&'static str, bool)>,
}

#[test]
fn agents_keep_their_api_while_the_server_fails() {
    let Some(mut fleet) = Fleet::start() else { return };
    let _kube_proxy = deployed::start_kube_proxy(&fleet.worker, WORKER_NAME);
    fleet.start_agent("twin", false, &[]);
    guards::install(&fleet);
    fleet.start_agent("by-address", true, &[]);
    fleet.start_agent("by-name", true, &[BY_NAME]);
    fleet.expect_current("start");
    guards::expect_findings_of_doctor(&fleet);
    guards::expect_refusals(&fleet);
    upgrades::run(&fleet);

    // The kubelet restarts the server at once, and then with a back-off.
    for round in ["killed", "crash-loop"] {
        kill_process(fleet.server(), Signal::KILL).unwrap();
        fleet.expect_current(round);
    }
    fleet.limit_servers_to(&json!(NODE_NAME));
    fleet.expect_node_without_server();
    fleet.start_agent("late", true, &[BY_NAME]);
    fleet.expect_current("removed");
    expect_doctor(&fleet.worker, "standby", Err("so the standby serves"));

    fleet.limit_servers_to(&Value::Null);
    fleet.expect_return();
    fleet.expect_current("returned");
    fleet.expect_no_line("lost");

    // To the kubelet, this is a server on a stalled node.
    let frozen = fleet.server();
    kill_process(frozen, Signal::STOP).unwrap();
    retry("a failed liveness probe", || {
        let events = fleet.kubectl("get events --namespace=kube-system --field-selector=reason=Unhealthy");
        let is_timeout =
            |line: &str| line.contains("Liveness probe failed") && line.contains("deadline exceeded");
        if events.lines().any(is_timeout) { Ok(()) } else { Err(events) }
    });
    kill_process(frozen, Signal::CONT).unwrap();
    fleet.expect_current("frozen");
    assert_eq!(fleet.server(), frozen, "the server was only slow");
    fleet.expect_no_line("refused");
    let restarts = fleet.kubectl("get pods --output=jsonpath={..restartCount}");
    assert!(restarts.split(' ').all(|count| count == "0"), "{restarts}");
}

impl Fleet {
    fn start() -> Option<Self> {
        // The node needs kube-proxy.
        Clients::Twins.find()?;
        let program = Clients::ClientGo.find()?.join("leader");
        let control_plane = super::start(Options::default()).filter(|_| chart::has_helm())?;
        let worker = control_plane.start_worker().unwrap();
        deployed::load_image_of(&[&control_plane, &worker], BINARY.as_ref());
        let fleet = Self { worker, control_plane, program, agents: Vec::new() };
        for (resource, verbs) in [("pods", "list,watch"), ("leases", "get,create,update")] {
            fleet.kubectl(&format!("create clusterrole {resource} --resource={resource} --verb={verbs}"));
            fleet.kubectl(&format!("create clusterrolebinding {resource} --clusterrole={resource} --serviceaccount=default:default"));
        }
        fleet.run_pod("elsewhere", &json!({"spec": {"nodeName": NODE_NAME}}));
        Some(fleet)
    }

    /// Runs kubectl with arguments that contain no spaces.
    #[track_caller]
    fn kubectl(&self, arguments: &str) -> String {
        self.control_plane.kubectl(&arguments.split(' ').collect::<Vec<_>>()).unwrap()
    }

    fn run_pod(&self, name: &str, pod: &Value) {
        self.kubectl(&format!("run {name} --image={TEST_IMAGE} --overrides={pod}"));
    }

    fn start_agent(&mut self, name: &'static str, is_moved: bool, arguments: &[&str]) {
        let files = [("agent", self.program.to_str().unwrap()), ("lib", "/lib"), ("lib64", "/lib64")];
        let mounts =
            files.map(|(name, _)| json!({"name": name, "mountPath": format!("/{name}"), "readOnly": true}));
        let volumes = files.map(|(name, path)| json!({"name": name, "hostPath": {"path": path}}));
        // Nothing listens at the proxy, so a moved agent works only with the node IP in its exceptions.
        let env = json!([{"name": "HTTPS_PROXY", "value": "127.0.0.1:1"}, {"name": "NO_PROXY", "value": "10.0.0.1,.svc"}]);
        let container = json!({"name": name, "image": TEST_IMAGE, "command": ["/agent"], "args": arguments, "env": env, "volumeMounts": mounts});
        let spec = json!({"nodeName": WORKER_NAME, "containers": [container], "volumes": volumes});
        self.run_pod(
            name,
            &json!({"metadata": {"labels": {"pods-api/view": is_moved.then_some("node")}}, "spec": spec}),
        );
        self.agents.push((name, is_moved));
    }

    fn log(&self, agent: &str) -> Result<String, String> {
        self.control_plane.kubectl(&["logs", agent]).map_err(|error| error.to_string())
    }

    /// Changes the pods, and waits until each agent leads, and has the pods of its view as the API server has
    /// them.
    fn expect_current(&self, round: &str) {
        self.kubectl(&format!("label pods --all --overwrite round={round}"));
        for &(agent, is_moved) in &self.agents {
            let selector = if is_moved { format!("spec.nodeName={WORKER_NAME}") } else { String::new() };
            retry(&format!("{agent} in the round {round}"), || {
                let columns = "--no-headers --output=custom-columns=:.metadata.name,:.metadata.labels.round";
                let table = self.kubectl(&format!("get pods -A --field-selector={selector} {columns}"));
                let expected: BTreeSet<_> = table
                    .lines()
                    .map(|row| row.split_whitespace().collect::<Vec<_>>().join("=").replace("<none>", ""))
                    .collect();
                let log = self.log(agent)?;
                assert!(!(is_moved && log.contains("elsewhere=")), "{agent} has lost its view:\n{log}");
                let pods = log.lines().rev().find_map(|line| line.strip_prefix("pods ")).unwrap_or_default();
                let leads = log.lines().rfind(|line| ["leading", "lost"].contains(line)) == Some("leading");
                if leads && pods.split(' ').eq(&expected) {
                    Ok(())
                } else {
                    Err(format!("not {expected:?}:\n{log}"))
                }
            });
        }
    }

    fn expect_no_line(&self, start: &str) {
        for (agent, _) in &self.agents {
            let log = self.log(agent).unwrap();
            assert!(!log.lines().any(|line| line.starts_with(start)), "{agent}:\n{log}");
        }
    }

    /// The narrow token cannot find that the worker has no server, so `doctor` gets a wide one.
    fn expect_node_without_server(&self) {
        let node = &self.control_plane;
        expect_doctor(node, "pods-api", Ok("not checked, because this token may not list"));
        let doctor = "KUBERNETES_SERVICE_HOST=10.0.0.1 PODS_API_KUBERNETES_LISTEN=192.0.2.1:10270 \
                      PODS_API_KUBECONFIG=/etc/kubernetes/admin.conf pods-api doctor";
        node.install(BINARY.as_ref()).unwrap();
        retry("doctor to find the node", || match output(node.command("sh").unwrap().args(["-c", doctor])) {
            Err(said) if said.contains("node-2 has the moved pod default/by-name and no server") => Ok(()),
            Ok(said) | Err(said) => Err(said),
        });
    }

    /// Waits until the cache has answered the agent that has started at the standby.
    fn expect_return(&self) {
        expect_doctor(
            &self.worker,
            "pods-api",
            Ok("default/late has the mode cache, because it only reads pods"),
        );
    }

    /// Waits until the worker has a server that the kubelet probes, and returns its process.
    fn server(&self) -> Pid {
        let get = format!("get pods -A {} --field-selector=spec.nodeName={WORKER_NAME}", deployed::SELECTOR);
        retry("a ready server", || {
            let id = self.kubectl(&format!(
                "{get} --output=jsonpath={{..containerStatuses[?(@.ready==true)].containerID}}"
            ));
            let id = id.strip_prefix("containerd://").ok_or("no container is ready")?;
            let has = |pid: &Pid, file, text| {
                fs::read_to_string(format!("/proc/{}/{file}", pid.as_raw_pid()))
                    .is_ok_and(|it| it.contains(text))
            };
            let server = self
                .worker
                .processes()
                .into_iter()
                .find(|pid| has(pid, "cgroup", id) && has(pid, "cmdline", "\0serve\0"));
            server.ok_or("the container has ended".to_owned())
        })
    }

    fn limit_servers_to(&self, node: &Value) {
        let template = json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": node}}});
        // The other node keeps its server.
        let patch = json!({"spec": {"template": template, "updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}});
        self.kubectl(&format!("patch --namespace=kube-system daemonset/pods-api --patch={patch}"));
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = [
                "logs",
                "--namespace=kube-system",
                "--selector=pods-api/endpoint",
                "--prefix",
                "--ignore-errors",
            ];
            for command in [&["get", "pods", "-A", "--output=wide"][..], &logs] {
                eprintln!(
                    "{}",
                    self.control_plane.kubectl(command).unwrap_or_else(|error| error.to_string())
                );
            }
        }
    }
}

/// Waits until `doctor` in a container of a node succeeds or fails with a text.
#[track_caller]
fn expect_doctor(node: &TestNode, container: &str, expected: Result<&str, &str>) {
    let doctor = format!("crictl exec $(crictl ps --quiet --name '^{container}$' | tail -1) pods-api doctor");
    retry(&format!("doctor to say {expected:?}"), || {
        match (output(node.command("sh").unwrap().args(["-c", &doctor])), expected) {
            (Ok(said), Ok(text)) | (Err(said), Err(text)) if said.contains(text) => Ok(()),
            (Ok(said) | Err(said), _) => Err(said),
        }
    });
}
