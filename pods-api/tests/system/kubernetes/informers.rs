//! Informers of the common client libraries, unchanged: only their configuration names pods-api.

use std::collections::{BTreeMap, HashSet};
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use pods_api_testnode::Clients;
use tempfile::NamedTempFile;

use super::client::forward;
use super::{OTHER, WEB, manifest, setup};
use crate::clients::installed;
use crate::harness::{ChildGuard, root};

/// How long an event may take. The kubelet gives a deleted pod 30 s to stop.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A pod that replaces [`OTHER`].
const EDITED: &str = "7c0f6a52-0000-4000-8000-0000000000c3";

/// The most requests that an informer needs after a restart of the server. The one of Python watches twice
/// from the old version, lists, and watches.
const REQUESTS_AFTER_RESTART: usize = 4;

/// Running informers. Dropping them ends them.
pub(crate) struct Informers {
    all: Vec<Informer>,
    _kubeconfig: NamedTempFile,
}

/// A running informer. Dropping it ends it.
pub(crate) struct Informer {
    name: String,
    _child: ChildGuard,
    /// `add`, `update` or `delete` with the name and the UID of a pod, or `synced`.
    lines: Receiver<String>,
    /// The UIDs of the pods that the informer has, by name.
    pods: BTreeMap<String, String>,
    /// The UIDs of pods that have left.
    gone: HashSet<String>,
    is_synced: bool,
}

impl Informer {
    /// Starts a program that prints its events.
    pub(crate) fn start(name: &str, command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        let (pods, gone) = (BTreeMap::new(), HashSet::new());
        Self { name: name.to_owned(), _child: ChildGuard(child), lines, pods, gone, is_synced: false }
    }

    /// For an informer that does not report when it is in sync, as that of Python.
    pub(crate) fn without_sync_report(self) -> Self {
        Self { is_synced: true, ..self }
    }

    /// Reads the next event. A pod that has left must not come back.
    #[track_caller]
    fn read(&mut self, expected: &str) -> String {
        let line = self.lines.recv_timeout(TIMEOUT);
        let line = line.unwrap_or_else(|_| panic!("{}: {expected} expected, has {:?}", self.name, self.pods));
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["add" | "update", name, uid] => {
                assert!(!self.gone.contains(uid), "{}: {line} after its deletion", self.name);
                let replaced = self.pods.insert(name.to_owned(), uid.to_owned());
                self.gone.extend(replaced.filter(|replaced| replaced != uid));
            }
            ["delete", name, uid] => {
                if self.pods.get(name).is_some_and(|known| known == uid) {
                    self.pods.remove(name);
                }
                self.gone.insert(uid.to_owned());
            }
            _ => self.is_synced = true,
        }
        line
    }

    /// Waits until the informer is in sync and has exactly these pods, by name and UID.
    #[track_caller]
    pub(crate) fn wait_for_pods(&mut self, pods: &[(&str, &str)]) {
        let pods: BTreeMap<_, _> =
            pods.iter().map(|(name, uid)| ((*name).to_owned(), (*uid).to_owned())).collect();
        while !self.is_synced || self.pods != pods {
            self.read(&format!("{pods:?}"));
        }
    }

    /// Waits until the informer gets a new state of this object.
    #[track_caller]
    pub(crate) fn wait_for_update(&mut self, (name, uid): (&str, &str)) {
        let update = format!("update {name} {uid}");
        while self.read(&update) != update {}
    }
}

impl Informers {
    /// Starts an informer of each library for the pods of a node. `None` if a program is not built.
    pub(crate) fn start(socket: &Path, node: &str) -> Option<Self> {
        let newest = Clients::ClientGo.find()?.join("kubernetes");
        let older = Clients::OlderClientGo.find()?.join("kubernetes");
        let kube_rs = Clients::KubeRs.find()?.join("kube-rs-informer");
        let python = installed().join("python/bin/python");
        let mut of_java = java_informer()?;
        let kubeconfig = kubeconfig(forward(socket.to_owned()));
        let of_go = |name: &str, program: &Path, has_watch_list: bool, kind: &str| {
            let mut command = Command::new(program);
            command.env("KUBE_FEATURE_WatchListClient", has_watch_list.to_string());
            command.args(["-node", node, "-informer", kind]);
            // The documentation shows how to connect to the socket in Go.
            if kind == "metadata" {
                command.arg("-socket").arg(socket);
            } else {
                command.arg("-kubeconfig").arg(kubeconfig.path());
            }
            Informer::start(name, &mut command)
        };
        let mut of_python = Command::new(python);
        of_python.arg(root().join("pods-api/tests/clients/python/informer.py"));
        of_python.args(["--node", node]).arg("--kubeconfig").arg(kubeconfig.path());
        of_java.arg(kubeconfig.path()).arg(node);
        let all = vec![
            of_go("client-go 0.37", &newest, true, "pods"),
            of_go("client-go 0.37, starting with a list", &newest, false, "pods"),
            of_go("only protobuf", &newest, true, "protobuf"),
            of_go("only protobuf, starting with a list", &newest, false, "protobuf"),
            of_go("metadata informer", &newest, true, "metadata"),
            of_go("metadata informer, starting with a list", &newest, false, "metadata"),
            of_go("controller-runtime 0.25", &newest, true, "controller-runtime"),
            of_go("client-go 0.34", &older, false, "pods"),
            of_go("controller-runtime 0.22", &older, false, "controller-runtime"),
            Informer::start("kube-rs", Command::new(kube_rs).env("KUBECONFIG", kubeconfig.path()).arg(node)),
            Informer::start("Java", &mut of_java),
            Informer::start("Python", &mut of_python).without_sync_report(),
        ];
        Some(Self { all, _kubeconfig: kubeconfig })
    }

    /// Waits until all informers are in sync and have exactly these pods, by name and UID.
    #[track_caller]
    pub(crate) fn wait_for_pods(&mut self, pods: &[(&str, &str)]) {
        self.all.iter_mut().for_each(|informer| informer.wait_for_pods(pods));
    }

    /// Checks that the informers have sent no more requests than they need after a restart. `metrics` are
    /// those of the server since then.
    #[track_caller]
    pub(crate) fn assert_no_loop(&self, metrics: &str) {
        let count = |kind: &str| {
            let line = format!("pods_api_kubernetes_requests_total{{request=\"{kind}\",code=\"200\"}} ");
            metrics.lines().find_map(|found| found.strip_prefix(&line)?.parse::<usize>().ok()).unwrap_or(0)
        };
        let (lists, watches) = (count("list"), count("watch"));
        assert!(watches >= self.all.len(), "{watches} watches");
        let most = REQUESTS_AFTER_RESTART * self.all.len();
        assert!(lists + watches <= most, "{lists} lists and {watches} watches: an informer is in a loop");
    }

    /// Waits until all informers get a new state of this pod.
    #[track_caller]
    fn wait_for_update(&mut self, pod: (&str, &str)) {
        self.all.iter_mut().for_each(|informer| informer.wait_for_update(pod));
    }
}

/// A kubeconfig for a server without TLS.
pub(super) fn kubeconfig(server: SocketAddr) -> NamedTempFile {
    let config = serde_json::json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "node", "cluster": {"server": format!("http://{server}")}}],
        "users": [{"name": "agent", "user": {}}],
        "contexts": [{"name": "node", "context": {"cluster": "node", "user": "agent"}}],
        "current-context": "node",
    });
    let file = NamedTempFile::new().unwrap();
    serde_json::to_writer(&file, &config).unwrap();
    file
}

/// A command that runs the informer in Java. `None` if it is not built.
fn java_informer() -> Option<Command> {
    let classes = Clients::Java.find()?;
    let mut command = Command::new("java");
    // Halves the processor time of the start.
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    command.arg("--class-path").arg(format!("{0}:{0}/packages/*", classes.display())).arg("Informer");
    Some(command)
}

#[test]
fn informers_follow_the_pods_over_a_restart() {
    let mut server = setup().manifest("web.json", &manifest(WEB, "web", "a")).start();
    let Some(mut informers) = Informers::start(&server.kubernetes_socket(), "node-1") else { return };
    let (web, db) = (("web-node-1", WEB), ("db-node-1", EDITED));
    informers.wait_for_pods(&[web]);
    server.write_manifest("web.json", &manifest(WEB, "web", "b"));
    informers.wait_for_update(web);
    server.write_manifest("db.json", &manifest(OTHER, "db", "a"));
    informers.wait_for_pods(&[web, ("db-node-1", OTHER)]);
    server.write_manifest("db.json", &manifest(EDITED, "db", "a"));
    informers.wait_for_pods(&[web, db]);

    server.stop();
    server.remove_manifest("web.json");
    server.restart();
    informers.wait_for_pods(&[db]);
    server.remove_manifest("db.json");
    informers.wait_for_pods(&[]);
    informers.assert_no_loop(&server.http("/metrics").1);
}
