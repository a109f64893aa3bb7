//! Prometheus, unchanged, discovers the pods of a server, and its alerts.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::client::{exchange, forward};
use super::informers::kubeconfig;
use super::{OTHER, WEB, manifest, setup};
use crate::clients::installed;
use crate::harness::{ChildGuard, cannot_run, eventually, root};
use crate::support::port::ReservedPort;
use crate::support::runtime::fake::{FakeRuntime, FakeState};

/// How long a change may take. Prometheus updates its targets every five seconds, and waits longer after each
/// failed request.
const PATIENCE: Duration = Duration::from_secs(60);

/// A running Prometheus. Dropping it ends the process.
struct Prometheus {
    _child: ChildGuard,
    port: ReservedPort,
    _files: TempDir,
}

impl Prometheus {
    /// Starts Prometheus with these settings.
    fn start(program: &Path, settings: &Value) -> Self {
        let files = tempfile::tempdir().unwrap();
        let config = files.path().join("prometheus.yml");
        fs::write(&config, settings.to_string()).unwrap();
        let port = ReservedPort::new();
        let child = Command::new(program)
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", files.path().join("data").display()))
            .arg(format!("--web.listen-address={}", port.address()))
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Self { _child: ChildGuard(child), port, _files: files }
    }

    /// Asks Prometheus. `None` until it is ready.
    fn get(&self, path: &str) -> Option<Value> {
        let stream = TcpStream::connect(self.port.address()).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let response = exchange(stream, &format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n"));
        (response.code == 200).then(|| response.json()["data"].take())
    }

    /// Waits until the targets are these pods.
    #[track_caller]
    fn wait_for_pods(&self, expected: &[&str]) {
        eventually(&format!("the targets {expected:?}"), PATIENCE, || {
            let targets = self.get("targets")?;
            let targets = targets["activeTargets"].as_array()?;
            let name = |target: &Value| {
                target["discoveredLabels"]["__meta_kubernetes_pod_name"].as_str().map(str::to_owned)
            };
            let names: BTreeSet<_> = targets.iter().filter_map(name).collect();
            names.iter().eq(expected).then_some(())
        });
    }
}

fn program() -> Option<PathBuf> {
    let program = installed().join("prometheus/bin/prometheus");
    if !program.exists() {
        cannot_run("Prometheus is missing");
        return None;
    }
    Some(program)
}

#[test]
fn alerts_name_what_is_wrong() {
    let Some(program) = program() else { return };
    let server = setup().manifest("web.json", "{").start();
    let prometheus = Prometheus::start(
        &program,
        &json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [root().join("deploy/prometheus/alerts.yaml")],
            "scrape_configs": [{
                "job_name": "pods-api",
                "static_configs": [{"targets": [server.admin().unwrap().to_string()]}],
            }],
        }),
    );
    eventually("the alert about the manifest, and no other", PATIENCE, || {
        let rules = prometheus.get("rules")?["groups"][0]["rules"].take();
        let rules = rules.as_array()?;
        let is_evaluated = rules.iter().all(|rule| rule["health"] == "ok");
        let pending: Vec<_> =
            rules.iter().filter(|rule| rule["state"] != "inactive").map(|rule| &rule["name"]).collect();
        (is_evaluated && pending == ["PodsApiDegraded"]).then_some(())
    });
}

#[test]
fn alerts_pass_the_linter_and_each_failure_fires_one() {
    for arguments in
        ["check rules --lint-fatal deploy/prometheus/alerts.yaml", "test rules pods-api/tests/alerts.yaml"]
    {
        let mut promtool = Command::new(installed().join("promtool/promtool"));
        let Ok(output) = promtool.args(arguments.split(' ')).current_dir(root()).output() else {
            return cannot_run("promtool is missing");
        };
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
}

#[test]
fn prometheus_discovers_pods_over_a_restart() {
    let Some(program) = program() else { return };
    // Prometheus ignores pods without an address, and shows one target for each address.
    let mut state = FakeState::default();
    for (uid, ip) in [(WEB, "10.1.0.1"), (OTHER, "10.1.0.2")] {
        state.add_sandbox(uid, uid).network.as_mut().unwrap().ip = ip.to_owned();
    }
    let files = tempfile::tempdir().unwrap();
    let socket = files.path().join("runtime.sock");
    let _runtime = FakeRuntime::start(&socket, &Arc::new(Mutex::new(state)));
    let mut server = setup()
        .argument(&format!("--cri-socket={}", socket.display()))
        .manifest("web.json", &manifest(WEB, "web", "a"))
        .start();

    let kubeconfig = kubeconfig(forward(server.kubernetes_socket()));
    let discovery = json!([{"role": "pod", "kubeconfig_file": kubeconfig.path()}]);
    let settings = json!({"scrape_configs": [{"job_name": "pods", "kubernetes_sd_configs": discovery}]});
    let prometheus = Prometheus::start(&program, &settings);
    prometheus.wait_for_pods(&["web-node-1"]);
    server.write_manifest("db.json", &manifest(OTHER, "db", "a"));
    prometheus.wait_for_pods(&["db-node-1", "web-node-1"]);
    server.stop();
    server.remove_manifest("web.json");
    server.restart();
    prometheus.wait_for_pods(&["db-node-1"]);
}
