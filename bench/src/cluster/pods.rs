//! The pods of the Kubernetes node.
//!
//! Most run no containers. They are bound to the node and request more CPU than it has. The kubelet rejects them: their phase becomes `Failed`,
//! and the kubelet lists them until they are deleted.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::{NODE_NAME, TEST_IMAGE, TestNode};
use serde_json::{Value, json};

use crate::generate::{self, PodPlan};
use crate::setup::ExperimentSetup;

const POD_BYTES: usize = 8_000;
/// Pods that one kubectl creates. It makes about five requests a second, so several of them run at a time.
const CHUNK: usize = 50;
/// The time limit for the kubelet, which reports a few pods at a time.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(500);

/// Starts a node with pods-api installed, and creates the pods.
pub(super) fn start_node(count: usize, setup: &ExperimentSetup) -> anyhow::Result<TestNode> {
    start_node_with(0, PodPlan { pods: count, pod_bytes: POD_BYTES }, setup)
}

/// Like [`start_node`], with small pods that run, and the planned ones that do not.
pub(super) fn start_node_with(
    running: usize,
    rejected: PodPlan,
    setup: &ExperimentSetup,
) -> anyhow::Result<TestNode> {
    setup.step("starting a Kubernetes node")?;
    let node = TestNode::start()?;
    node.install(setup.pods_api()?)?;
    setup.step(&format!("creating {} pods", running + rejected.pods))?;
    create(&node, &(0..running).map(running_pod).collect::<Vec<_>>(), "Running", setup)?;
    create(&node, &rejected_pods(rejected), "Failed", setup)?;
    Ok(node)
}

fn running_pod(number: usize) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": format!("running-{number}")},
        "spec": {
            "nodeName": NODE_NAME,
            "containers": [{"name": "main", "image": TEST_IMAGE, "command": ["sleep", "86400"]}],
        },
    })
}

fn rejected_pods(plan: PodPlan) -> Vec<Value> {
    let mut pods = generate::manifests(plan);
    for pod in &mut pods {
        // The only namespace that every cluster has for users.
        pod["metadata"]["namespace"] = "default".into();
        pod["spec"]["nodeName"] = NODE_NAME.into();
        pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1000"}});
    }
    pods
}

/// Creates pods, and waits until all of them have this phase.
fn create(node: &TestNode, pods: &[Value], phase: &str, setup: &ExperimentSetup) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let parts: Vec<_> = pods.chunks(CHUNK).map(|part| scope.spawn(|| create_part(node, part))).collect();
        parts.into_iter().try_for_each(|part| part.join().expect("no thread panics"))
    })?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        setup.check_for_signal()?;
        let selector = format!("--field-selector=status.phase={phase}");
        let (done, count) =
            (node.kubectl(&["get", "pods", &selector, "--output=name"])?.lines().count(), pods.len());
        if done == count {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{done} of {count} pods are {phase} after {TIMEOUT:?}");
        std::thread::sleep(POLL);
    }
}

fn create_part(node: &TestNode, pods: &[Value]) -> anyhow::Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": pods});
    let file = tempfile::Builder::new().prefix("pods-bench-").suffix(".json").tempfile()?;
    serde_json::to_writer(&file, &list).context("writing the pods")?;
    node.kubectl(&["create", "--filename", &file.path().to_string_lossy()])?;
    Ok(())
}
