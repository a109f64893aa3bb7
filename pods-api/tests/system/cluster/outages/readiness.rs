//! Pods fail, recover and restart in an outage, and while only the kubelet is cut off. A server without the
//! kubelet's socket follows their readiness with its own probes, and makes the same transitions as the
//! kubelet's watch.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use pods_api_client::{Client, Options};
use pods_api_testnode::{Clients, Image, NODE_NAME, TestNode};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use super::super::events::{EventLog, WatchedEvent};
use super::super::second_server::{GROUP, SecondServer};
use super::super::served::{KUBELET_SOCKET, SOCKET, ServedNode, TIMEOUT};
use super::find_process;
use crate::harness::{ChildGuard, eventually, succeed};
use crate::support::runtime::node::executor;

const IMAGE: &str = "localhost/backend:1";
/// A pod is healthy while this directory of the node has a file with its name.
const FILES: &str = "/var/lib/kubelet/healthy";
/// Each pod has the name of its kind of probe.
const KINDS: [&str; 4] = ["http", "https", "tcp", "grpc"];
/// A firewall drops our probes of this pod, but not the kubelet's.
const FIREWALLED: &str = "firewalled";
/// Its handler accepts each request, and hangs from the start of the outage.
const HANGING: &str = "hanging";

pub(super) struct ProbedPods {
    server: SecondServer,
    /// The events from before a restart of the server.
    earlier: Vec<WatchedEvent>,
    kubelet: EventLog,
}

impl ProbedPods {
    /// Starts the pods and the server. Needs the API server.
    pub(super) fn start(served: &ServedNode) -> Self {
        let node = &served.node;
        load_image(node);
        fs::create_dir(node.path(FILES)).unwrap();
        set_health(node, &KINDS, true);
        set_health(node, &[FIREWALLED, HANGING], true);
        let pods: Vec<_> = KINDS
            .iter()
            .map(|kind| pod(kind, kind))
            .chain([pod(FIREWALLED, "tcp"), pod(HANGING, HANGING)])
            .collect();
        served.apply(&json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string());
        served.kubectl(&[
            "wait",
            "pods",
            "--selector=app=backend",
            "--for=condition=Ready",
            "--timeout=120s",
        ]);
        let ip = served.kubectl(&["get", "pod", FIREWALLED, "--output=jsonpath={.status.podIP}"]);
        let rule = ["-A", "OUTPUT", "-d", ip.trim(), "-m", "owner", "--gid-owner", GROUP, "-j", "DROP"];
        succeed(served.command("iptables").args(rule));
        let kubelet = EventLog::watch(&node.path(KUBELET_SOCKET));
        let pods = Self { server: SecondServer::start(node), earlier: Vec::new(), kubelet };
        assert!(!can_be_outdated(&pods.server.socket));
        pods
    }

    /// Call this just before the API server stops.
    pub(super) fn hang(node: &TestNode) {
        set_health(node, &[HANGING], false);
    }

    /// Changes the pods while the API server is stopped. In the end, its status of each is outdated.
    pub(super) fn change(&mut self, node: &TestNode) {
        self.server.wait_for_readiness_check("outage; containers probed: ");
        self.server.pause(Duration::from_secs(10));
        self.both_show(&[HANGING], "+-");
        self.server.wait_for_readiness_check("outage; containers probed: 5, frozen: 1");
        self.both_show(&KINDS, "+");
        set_health(node, &[HANGING], true);
        assert!(can_be_outdated(&self.server.socket) && !can_be_outdated(&node.path(SOCKET)));
        set_health(node, &KINDS, false);
        self.both_show(&KINDS, "+-");
        self.earlier = self.server.restart(node).since(0);
        set_health(node, &KINDS, true);
        self.both_show(&KINDS, "+-+");
        for kind in KINDS {
            let (pid, _) =
                find_process(node, |arguments| arguments == ["/backend", kind, &format!("/files/{kind}")]);
            kill_process(pid, Signal::KILL).unwrap();
        }
        self.both_show(&KINDS, "+-+-+");
        set_health(node, &KINDS[..1], false);
        self.both_show(&KINDS[..1], "+-+-+-");
    }

    /// Checks that the probes have ended with the outage, and that this was no transition.
    pub(super) fn check_end(&self) {
        self.server.wait_for_readiness_check("from the kubelet");
        assert!(!can_be_outdated(&self.server.socket));
        self.both_show(&KINDS[..1], "+-+-+-");
        self.both_show(&KINDS[1..], "+-+-+");
        self.both_show(&[FIREWALLED], "+");
        self.both_show(&[HANGING], "+-+");
    }

    /// Lets only the second server and the node controller reach the API server. `controller` is the command
    /// line of the stopped controller manager.
    pub(super) fn cut_off_kubelet(&self, node: &TestNode, controller: &[String]) {
        let rule =
            "-A OUTPUT -p tcp --dport 443 -m owner ! --gid-owner GROUP -j REJECT --reject-with tcp-reset";
        succeed(node.command("iptables").unwrap().args(rule.replace("GROUP", GROUP).split(' ')));
        let mut command = node.command("setpriv").unwrap();
        command.args(["--regid", GROUP, "--keep-groups"]).args(controller).stderr(Stdio::null());
        command.args(["--leader-elect=false", "--node-monitor-period=1s", "--node-monitor-grace-period=3s"]);
        let _controller = ChildGuard(command.spawn().unwrap());
        self.server.wait_for_readiness_check("does not report all pods; containers probed: 5, frozen: 1");
        assert!(can_be_outdated(&self.server.socket));
        set_health(node, &KINDS[1..], false);
        self.both_show(&KINDS[1..], "+-+-+-");
        // The first pod was not ready at the cut-off, so it has no mark.
        set_health(node, &KINDS, true);
        self.both_show(&KINDS, "+-+-+-+");
        self.both_show(&[FIREWALLED], "+");
        self.both_show(&[HANGING], "+-+");
    }

    /// Waits until both watches have shown these values of `Ready`. Fails at once after any other.
    #[track_caller]
    fn both_show(&self, pods: &[&str], expected: &str) {
        for pod in pods {
            for (server, earlier, log) in
                [("the kubelet", &[][..], &self.kubelet), ("pods-api", &self.earlier, &self.server.events)]
            {
                eventually(&format!("{server} to show {pod} as {expected}"), TIMEOUT, || {
                    let shown = transitions(earlier.iter().chain(&log.since(0)), pod);
                    assert!(expected.starts_with(&shown), "{server} shows {pod} as {shown}, not {expected}");
                    (shown == expected).then_some(())
                });
            }
        }
    }
}

/// The values of a pod's `Ready` as `+` and `-`, without repetitions.
fn transitions<'a>(events: impl Iterator<Item = &'a WatchedEvent>, pod: &str) -> String {
    let events = events.filter(|event| event.pod.name.strip_prefix("default/") == Some(pod));
    let conditions = events.flat_map(|event| &event.pod.content.status).flat_map(|status| &status.conditions);
    let ready = conditions.filter(|condition| condition.r#type() == "Ready");
    let mut values: Vec<_> = ready.map(|ready| if ready.status() == "True" { '+' } else { '-' }).collect();
    values.dedup();
    values.into_iter().collect()
}

fn can_be_outdated(socket: &std::path::Path) -> bool {
    let client = Client::new(Options::default().socket(socket));
    executor().block_on(client.readiness_can_be_outdated()).unwrap()
}

fn set_health(node: &TestNode, pods: &[&str], is_healthy: bool) {
    for file in pods.iter().map(|pod| node.path(FILES).join(pod)) {
        if is_healthy { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
    }
}

fn load_image(node: &TestNode) {
    let programs = Clients::GrpcGo.find().expect("`cargo xtask setup` has built the backend");
    let mut image = Image::new(IMAGE, &["/backend"]);
    image.program("/backend".as_ref(), &programs.join("backend")).unwrap();
    node.load_image(image).unwrap();
}

fn pod(name: &str, kind: &str) -> Value {
    let headers = json!([{"name": "Host", "value": "shop.example"}]);
    let mut probe = match kind {
        "tcp" => json!({"tcpSocket": {"port": "web"}}),
        "grpc" => json!({"grpc": {"port": 8080, "service": "shop"}}),
        _ => {
            json!({"httpGet": {"scheme": if kind == "https" { "HTTPS" } else { "HTTP" }, "port": "web", "path": "/old", "httpHeaders": headers}})
        }
    };
    // The kernel answers a TCP probe, so it is in time on a busy machine, too.
    probe["timeoutSeconds"] = match kind {
        "tcp" => 2,
        HANGING => 5,
        _ => 30,
    }
    .into();
    (probe["periodSeconds"], probe["failureThreshold"]) = (1.into(), 2.into());
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": "backend"}},
        "spec": {
            "nodeName": NODE_NAME,
            "hostNetwork": kind == "https",
            "volumes": [{"name": "files", "hostPath": {"path": FILES}}],
            "containers": [{
                "name": "main",
                "image": IMAGE,
                "args": [kind, format!("/files/{name}")],
                "ports": [{"name": "web", "containerPort": 8080}],
                "volumeMounts": [{"name": "files", "mountPath": "/files"}],
                "startupProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 1_000},
                "readinessProbe": probe,
            }],
        },
    })
}
