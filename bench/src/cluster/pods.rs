//! The pods of the Kubernetes node.
//!
//! Rejected pods run no containers. They are bound to the node and request more CPU than it has. So their
//! phase becomes `Failed`, and the kubelet lists them until they are deleted.

use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::{Component, NODE_NAME, TEST_IMAGE, TestNode};
use serde_json::{Value, json};

use crate::generate::{self, Filling, PodPlan};
use crate::setup::ExperimentSetup;

/// With what the API server and the kubelet add, a pod has 6 kB.
pub(super) const POD_BYTES: usize = 5_400;
/// The environment variables of a running pod. With them, it has about 5 kB.
const VARIABLES: usize = 36;
/// The most pods that a kubelet runs by default.
pub(super) const DEFAULT_MAX_PODS: usize = 110;
/// Pods that one kubectl creates. It makes about five requests a second, so several of them run at a time.
const CHUNK: usize = 50;
/// The time limit for the kubelet, which reports a few pods at a time.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_secs(1);

/// Starts a node with pods-api installed, and creates the pods.
pub(super) fn start_node(count: usize, setup: &ExperimentSetup) -> anyhow::Result<TestNode> {
    let node = start_empty_node(0, setup)?;
    create_rejected(&node, PodPlan { pods: count, pod_bytes: POD_BYTES }, setup)?;
    Ok(node)
}

/// Starts a node with pods-api installed, which can run so many pods.
pub(super) fn start_empty_node(max_pods: usize, setup: &ExperimentSetup) -> anyhow::Result<TestNode> {
    setup.step("starting a Kubernetes node")?;
    let mut node = TestNode::start()?;
    node.install(setup.pods_api()?)?;
    if max_pods > DEFAULT_MAX_PODS {
        let path = node.path("/var/lib/kubelet/config.yaml");
        fs::write(&path, format!("{}maxPods: {max_pods}\n", fs::read_to_string(&path)?))?;
        node.restart_component(Component::Kubelet)?;
        // The kubelet admits pods by what its Node says.
        let has_room = format!("--for=jsonpath={{.status.allocatable.pods}}={max_pods}");
        node.kubectl(&["wait", &has_room, "--timeout=120s", "node", NODE_NAME])?;
    }
    Ok(node)
}

pub(super) fn create_rejected(node: &TestNode, plan: PodPlan, setup: &ExperimentSetup) -> anyhow::Result<()> {
    create_rejected_with(node, plan, Filling::Environment, setup)
}

pub(super) fn create_rejected_with(
    node: &TestNode,
    plan: PodPlan,
    filling: Filling,
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    setup.step(&format!("creating {} pods", plan.pods))?;
    let pods = rejected_pods(plan, filling);
    create(node, &pods, "Failed", plan.pods, setup)?;
    let Some(status) = filling.status() else { return Ok(()) };
    let patch = ["patch", "pods", "--subresource=status", "--patch", &status.to_string()];
    in_parts(&pods, |part| {
        let names = part.iter().filter_map(|pod| pod["metadata"]["name"].as_str());
        node.kubectl(&patch.into_iter().chain(names).collect::<Vec<_>>())?;
        Ok(())
    })
}

/// Starts the pods with these numbers, after those with the lower ones. Hundreds at once would exceed the
/// time limits of the container runtime.
pub(super) fn create_running(
    node: &TestNode,
    numbers: Range<usize>,
    change: fn(&mut Value),
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    for first in numbers.clone().step_by(CHUNK) {
        let end = numbers.end.min(first + CHUNK);
        setup.step(&format!("starting pods {} to {end} of {}", first + 1, numbers.end))?;
        let mut pods: Vec<_> =
            (first..end).map(|number| sleeping_pod(&running_name(number), 86_400)).collect();
        for pod in &mut pods {
            change(pod);
        }
        create(node, &pods, "Running", end, setup)?;
    }
    Ok(())
}

pub(super) fn running_name(number: usize) -> String {
    format!("running-{number}")
}

/// Deletes the pods of [`create_running`], as few at a time as that starts.
pub(super) fn delete_running(node: &TestNode, count: usize, setup: &ExperimentSetup) -> anyhow::Result<()> {
    for names in (0..count).map(running_name).collect::<Vec<_>>().chunks(CHUNK) {
        setup.step(&format!("deleting the pods from {} on", names[0]))?;
        let delete = ["delete", "pods", "--grace-period=1", "--timeout=300s"];
        node.kubectl(&delete.into_iter().chain(names.iter().map(String::as_str)).collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Creates a pod that succeeds after a second.
pub(super) fn create_job(node: &TestNode, name: &str) -> anyhow::Result<()> {
    let mut pod = sleeping_pod(name, 1);
    pod["metadata"]["labels"] = json!({"job": name});
    pod["spec"]["restartPolicy"] = "Never".into();
    create_part(node, &[pod])
}

/// Deletes the jobs that a failed measurement has left.
pub(super) fn delete_jobs(node: &TestNode) -> anyhow::Result<()> {
    node.kubectl(&["delete", "pods", "--selector=job", "--timeout=120s"])?;
    Ok(())
}

fn sleeping_pod(name: &str, seconds: u32) -> Value {
    let command = ["sleep", &seconds.to_string()];
    let env = generate::variables(VARIABLES).collect::<Vec<_>>();
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {
            "nodeName": NODE_NAME,
            "containers": [{"name": "main", "image": TEST_IMAGE, "command": command, "env": env}],
        },
    })
}

fn rejected_pods(plan: PodPlan, filling: Filling) -> Vec<Value> {
    let mut pods = generate::manifests(plan);
    for pod in &mut pods {
        filling.apply(pod);
        // The only namespace that every cluster has for users.
        pod["metadata"]["namespace"] = "default".into();
        pod["spec"]["nodeName"] = NODE_NAME.into();
        pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1000"}});
    }
    pods
}

/// Creates pods, and waits until `count` pods of the node have this phase.
fn create(
    node: &TestNode,
    pods: &[Value],
    phase: &str,
    count: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    in_parts(pods, |part| create_part(node, part))?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        setup.check_for_signal()?;
        let selector = format!("--field-selector=status.phase={phase}");
        // For a table, the API server sends only the metadata.
        let done = node.kubectl(&["get", "pods", &selector, "--no-headers"])?.lines().count();
        if done >= count {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{done} of {count} pods are {phase} after {TIMEOUT:?}");
        std::thread::sleep(POLL);
    }
}

/// Does the work for all parts of [`CHUNK`] pods at once.
fn in_parts(pods: &[Value], work: impl Fn(&[Value]) -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let parts: Vec<_> = pods.chunks(CHUNK).map(|part| scope.spawn(|| work(part))).collect();
        parts.into_iter().try_for_each(|part| part.join().expect("no thread panics"))
    })
}

fn create_part(node: &TestNode, pods: &[Value]) -> anyhow::Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": pods});
    let file = tempfile::Builder::new().prefix("pods-bench-").suffix(".json").tempfile()?;
    fs::write(&file, list.to_string()).context("writing the pods")?;
    node.kubectl(&["create", "--validate=false", "--filename", &file.path().to_string_lossy()])?;
    Ok(())
}
