//! The example shipper runs as a pod beside the chart. OpenTelemetry's k8sattributes processor is the oracle
//! for its attributes. The functions here allow only the differences that `examples/shipper/README.md`
//! lists.

mod churn;

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{ChildStdout, Stdio};
use std::time::Instant;

use pods_api_client::ContainerCache;
use pods_api_testnode::{Clients, Component, Image, NODE_NAME, Options, TEST_IMAGE, TestNode};
use serde_json::{Map, Value, json};

use super::agent::KUBECTL_TIMEOUT;
use super::helm::helm_and_wait;
use super::served::{SOCKET, TIMEOUT};
use super::{deployed, start};
use crate::chart;
use crate::harness::{BINARY, ChildGuard, eventually, root, succeed};
use crate::support::documents::commands;

const TALK: &str = "'while :; do echo hello; sleep 1; done'";
const STATIC_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: static, namespace: shop, labels: {app: static}}
spec: {containers: [{name: static, image: IMAGE, command: [sh, -c, TALK]}]}
";
/// The logs of the containers that run in the end.
const LOGS: [&str; 6] =
    ["crash/2.log", "database/0.log", "report/0.log", "sidecar/0.log", "static/0.log", "web/0.log"];

type Attributes = Map<String, Value>;

/// The processor, which answers each path of a log with its attributes.
struct Processor(ChildGuard, BufReader<ChildStdout>);

#[test]
fn shipper_has_the_attributes_of_the_processor_also_after_restarts_in_an_outage() {
    let (Some(programs), Some(_)) = (Clients::Shipper.find(), Clients::Enrichers.find()) else { return };
    let Some(mut node) = start(Options::default()) else { return };
    deployed::load_image(&node);
    helm_and_wait(&node, &["install", "pods-api", chart::path().to_str().unwrap()]);
    let mut image = Image::new("localhost/shipper:1", &["/shipper"]);
    image.program("/shipper".as_ref(), &programs.join("shipper")).unwrap();
    node.load_image(image).unwrap();
    // The node has the image already.
    let admission = commands("docs/start/admit.md", "## Add an entry")
        .replace("accounts.agent", "accounts.shipper")
        .replace("monitoring/agent", "default/shipper");
    let printed = admission + "\n" + &commands("docs/guides/shipper.md", "## Run the example");
    for command in printed.lines().filter(|line| line.starts_with("helm ") || line.starts_with("kubectl ")) {
        let timeout = if command.contains("rollout status") { KUBECTL_TIMEOUT } else { "" };
        shell(&node, &format!("cd '{}'; {command} {timeout}", root().display()));
    }
    create_workloads(&node);

    let mut processor = Processor::start(&node);
    expect_agreement(&node, &mut processor, "k8s.namespace.label.tenant", "first");
    expect_ids_of_former_runs(&node);
    expect_service_name_of_another_controller(&node, &mut processor);
    expect_commands_to_read_a_cut_link(&node);
    shell(&node, "kubectl label --overwrite namespace shop tenant=second");
    expect_agreement(&node, &mut processor, "k8s.namespace.label.tenant", "second");
    shell(&node, &format!("kubectl label node {NODE_NAME} zone=north node-role.kubernetes.io/worker="));
    let before = expect_agreement(&node, &mut processor, "k8s.node.label.zone", "north");
    assert_eq!(before["web/0.log"].1["k8s.node.label.node-role.kubernetes.io/worker"], "");
    assert!(!output(&node, 0).contains("default_shipper-"), "the shipper prints its own log");
    drop(processor);

    node.stop_component(Component::ControllerManager);
    node.kill_component(Component::ApiServer);
    shell(&node, "crictl stop --timeout 10 $(crictl ps --quiet --name '^pods-api$')");
    shell(&node, "crictl stop --timeout 0 $(crictl ps --quiet --name '^shipper$')");
    let after = eventually("the restarted shipper to print each log", TIMEOUT, || {
        Some(newest_records(&node, 1)).filter(|records| LOGS.iter().all(|log| records.contains_key(*log)))
    });
    for log in LOGS {
        assert_eq!(after[log], before[log], "after the restarts");
    }

    node.start_component(Component::ApiServer).unwrap();
    expect_image_of_the_old_container(&node, before["database/0.log"].1["container.id"].as_str().unwrap());
}

#[track_caller]
fn shell(node: &TestNode, script: &str) -> String {
    succeed(node.command("sh").unwrap().args(["-ec", script]))
}

#[track_caller]
fn apply(node: &TestNode, objects: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, objects).unwrap();
    shell(node, &format!("kubectl apply --server-side --filename {}", file.path().display()));
}

fn create_workloads(node: &TestNode) {
    let fill = |text: &str| text.replace("IMAGE", TEST_IMAGE).replace("TALK", TALK);
    apply(node, &fill(include_str!("shipper/workloads.yaml")));
    // The CronJob has then missed a run, and does not wait for the next minute.
    shell(
        node,
        r#"kubectl patch cronjob report -n shop --subresource status --type merge \
            --patch "{\"status\": {\"lastScheduleTime\": \"$(date -u -d '-2 min' +%FT%TZ)\"}}""#,
    );
    fs::write(node.path("/etc/kubernetes/manifests/static.yaml"), fill(STATIC_POD)).unwrap();
}

/// Returns the lines that a run of the shipper has printed. `kubectl logs` would need the API server.
fn output(node: &TestNode, run: u32) -> String {
    let log = shell(node, &format!("cat /var/log/pods/default_shipper-*/shipper/{run}.log || true"));
    log.lines().filter_map(|entry| Some(entry.split_once(" stdout F ")?.1.to_owned() + "\n")).collect()
}

/// Returns the path and the attributes of the newest record of each log in the namespace, by `CONTAINER/FILE`.
fn newest_records(node: &TestNode, run: u32) -> BTreeMap<String, (String, Attributes)> {
    let mut newest = BTreeMap::new();
    for line in output(node, run).lines().filter(|line| line.contains("/var/log/pods/shop_")) {
        // The last line can be incomplete.
        let Ok(record) = serde_json::from_str::<Value>(line) else { continue };
        let path = record["log.file.path"].as_str().unwrap();
        let log = path.splitn(6, '/').last().unwrap();
        newest.insert(log.to_owned(), (path.to_owned(), record["resource"].as_object().unwrap().clone()));
    }
    newest
}

/// Waits until the shipper and the processor give each log the same attributes, among which is this one.
/// Returns the shipper's records.
#[track_caller]
fn expect_agreement(
    node: &TestNode,
    processor: &mut Processor,
    key: &str,
    value: &str,
) -> BTreeMap<String, (String, Attributes)> {
    let mirror = eventually("the mirror of the static pod", TIMEOUT, || {
        let name = format!("static-{NODE_NAME}");
        node.kubectl(&["get", "pod", "-n", "shop", &name, "--output=jsonpath={.metadata.uid}"]).ok()
    });
    let start = Instant::now();
    eventually("the shipper and the processor to agree", 2 * TIMEOUT, || {
        let records = newest_records(node, 0);
        let difference = LOGS.iter().find_map(|log| {
            let Some((path, ours)) = records.get(*log) else { return Some(format!("{log} has no record")) };
            let (ours, theirs) = comparable(processor, path, ours.clone(), &mirror);
            let agree = ours == theirs && ours.get(key).is_some_and(|actual| actual == value);
            (!agree).then(|| format!("{log}:\nthe shipper has {ours:#?}\nthe processor has {theirs:#?}"))
        });
        let Some(difference) = difference else { return Some(records) };
        assert!(start.elapsed() < TIMEOUT, "{difference}\n{}", shell(node, "kubectl get pods -A"));
        None
    })
}

/// Returns the attributes of the shipper and of the processor, without the documented differences.
fn comparable(
    processor: &mut Processor,
    path: &str,
    mut ours: Attributes,
    mirror: &str,
) -> (Attributes, Attributes) {
    // The processor leaves out labels with an empty value.
    ours.retain(|_, value| value != "");
    if !path.contains("/static/") {
        return (ours, processor.attributes(path));
    }
    // It knows only the mirror of a static pod, which has another UID and was created later.
    assert!(
        !processor.attributes(path).contains_key("k8s.pod.label.app"),
        "the manual lists this difference"
    );
    let (start, rest) = path.rsplit_once('_').unwrap();
    let (_, file) = rest.split_once('/').unwrap();
    let mut theirs = processor.attributes(&format!("{start}_{mirror}/{file}"));
    for key in ["k8s.pod.uid", "k8s.pod.start_time"] {
        ours.remove(key);
        theirs.remove(key);
    }
    (ours, theirs)
}

/// The processor knows only the ID of a container's newest run. The shipper has that of each.
fn expect_ids_of_former_runs(node: &TestNode) {
    let records = newest_records(node, 0);
    let [first, second, third] = [0, 1, 2].map(|run| records[&format!("crash/{run}.log")].1.clone());
    let last = shell(node, "kubectl get pod crash -n shop -o jsonpath={..lastState.terminated.containerID}");
    assert_eq!(second["container.id"], last.trim_start_matches("containerd://"));
    assert!([&second, &third].iter().all(|later| later["container.id"] != first["container.id"]));
    assert!(third.keys().all(|key| first.contains_key(key)), "{first:#?}");
}

fn expect_service_name_of_another_controller(node: &TestNode, processor: &mut Processor) {
    let (path, ours) =
        eventually("a line of the pod", TIMEOUT, || newest_records(node, 0).remove("custom/0.log"));
    assert_eq!(ours["service.name"], "queue");
    assert_eq!(processor.attributes(&path)["service.name"], "queue-1", "the manual lists this difference");
}

fn expect_commands_to_read_a_cut_link(node: &TestNode) {
    let name = "n".repeat(200);
    let spec = json!({"containers": [{"name": "main", "image": TEST_IMAGE}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    shell(node, &format!("echo '{pod}' | kubectl create --filename -"));
    shell(node, &format!("kubectl wait {KUBECTL_TIMEOUT} --for=condition=Ready pod/{name}"));
    let link = shell(node, "ls /var/log/containers/nnn*").trim().to_owned();
    assert_eq!(link.len(), "/var/log/containers/".len() + 255);
    let id = shell(node, &format!("kubectl get pod {name} -o jsonpath={{..containerID}}"));
    let found = shell(
        node,
        &format!("{BINARY} lookup {link} -o 'jsonpath={{.containerName}} containerd://{{.containerId}}'"),
    );
    assert_eq!(found.trim(), format!("main {id}"));
    assert_eq!(
        shell(node, &format!("echo {link} | {BINARY} annotate")),
        format!("{link}\tdefault/{name}/main\n")
    );
}

/// A cache that starts after `kubectl set image` has the image of the container that still runs. So has the
/// shipper.
fn expect_image_of_the_old_container(node: &TestNode, id: &str) {
    const NEXT: &str = "localhost/test:next";
    shell(node, &format!("kubectl set image -n shop pod/database-0 database={NEXT}"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let found = eventually("a new cache to have the changed spec", TIMEOUT, || {
        let cache = ContainerCache::start(pods_api_client::Options::default().socket(node.path(SOCKET)));
        runtime.block_on(cache.wait_for_sync(TIMEOUT)).unwrap();
        cache.by_id(id).filter(|found| found.pod.spec.as_ref().unwrap().containers[0].image() == NEXT)
    });
    assert_eq!(found.image(), Some(TEST_IMAGE));

    // The label shows that the shipper has the changed spec.
    shell(node, "kubectl label -n shop pod/database-0 step=next");
    let record = eventually("a line after the change", TIMEOUT, || {
        let (_, record) = newest_records(node, 1).remove("database/0.log")?;
        record.contains_key("k8s.pod.label.step").then_some(record)
    });
    assert_eq!(record["container.image.tags"], json!(["1"]));
}

impl Processor {
    fn start(node: &TestNode) -> Self {
        let mut command = node.command(Clients::Enrichers.directory().join("enrichers")).unwrap();
        command.args(["--node", NODE_NAME]).env("KUBECONFIG", "/etc/kubernetes/admin.conf");
        let mut child = ChildGuard(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let answers = BufReader::new(child.0.stdout.take().unwrap());
        Self(child, answers)
    }

    /// The program has a time limit for its sync.
    fn attributes(&mut self, path: &str) -> Attributes {
        let Self(child, answers) = self;
        writeln!(child.0.stdin.as_ref().unwrap(), "{path}").unwrap();
        serde_json::from_str(&answers.lines().next().expect("the processor runs").unwrap()).unwrap()
    }
}
