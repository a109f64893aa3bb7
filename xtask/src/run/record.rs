//! `cargo xtask run --record`: writes the [recording](super::recording) from the watch of a test node's API
//! server.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use pods_api_testnode::TestNode;
use serde_json::{Value, json};

use super::recording::{LENGTH, PATH};
use crate::cluster::WORKLOADS;
use crate::setup::{self, Purpose};
use crate::shell::{root, say};

/// The pods that live and die during the recording.
const PODS: &str = "xtask/src/run/pods.yaml";

/// What kubectl does, each after a pause of so many seconds. All pods must be gone before the recording ends.
const STEPS: [(u64, &[&str]); 6] = [
    (2, &["apply", "--filename", PODS, "--selector=app=checkout"]),
    (8, &["apply", "--filename", PODS, "--selector=app=worker"]),
    (8, &["apply", "--filename", PODS, "--selector=app=resizer"]),
    (18, &["delete", "--wait=false", "pod/resizer"]),
    (6, &["delete", "--wait=false", "pod/worker"]),
    (5, &["delete", "--wait=false", "pod/checkout"]),
];

pub(super) fn record() -> Result<()> {
    setup::ensure(Purpose::Cluster)?;
    std::env::set_current_dir(root())?;
    say("starting a Kubernetes node, and recording it for a minute");
    let node = TestNode::start()?;
    node.kubectl(&["apply", "--filename", WORKLOADS])?;
    node.kubectl(&["rollout", "status", "deployment/web"])?;
    node.kubectl(&["rollout", "status", "daemonset/agent", "--namespace=kube-system"])?;
    node.kubectl(&["wait", "--for=condition=Complete", "job/report"])?;

    let mut list: Value = serde_json::from_str(&node.kubectl(&["get", "--raw=/api/v1/pods"])?)?;
    let version = list["metadata"]["resourceVersion"].as_str().context("the list has no version")?;
    let watch = format!(
        "--raw=/api/v1/pods?watch=1&resourceVersion={version}&timeoutSeconds={}",
        LENGTH.as_secs() - 1
    );
    let mut kubectl = node.command("kubectl")?.args(["get", &watch]).stdout(Stdio::piped()).spawn()?;
    let start = Timestamp::now();
    let pods = list["items"].as_array_mut().context("the list has no items")?;
    let mut lines: String = pods.iter_mut().map(|pod| line(start, "ADDED".into(), pod.take())).collect();
    let events = BufReader::new(kubectl.stdout.take().expect("stdout is piped")).lines();
    thread::scope(|scope| {
        let steps = scope.spawn(|| {
            for (pause, arguments) in STEPS {
                thread::sleep(Duration::from_secs(pause));
                node.kubectl(arguments)?;
            }
            anyhow::Ok(())
        });
        for event in events {
            let mut event: Value = serde_json::from_str(&event?)?;
            lines += &line(Timestamp::now(), event["type"].take(), event["object"].take());
        }
        steps.join().expect("the thread does not panic")
    })?;
    kubectl.wait()?;
    fs::write(PATH, lines).with_context(|| format!("writing {PATH}"))?;
    say(format_args!("wrote {PATH}; check it with `cargo xtask test --quick -- recording`"));
    Ok(())
}

fn line(time: Timestamp, kind: Value, mut pod: Value) -> String {
    // These would be half of the file.
    if let Some(metadata) = pod["metadata"].as_object_mut() {
        metadata.shift_remove("managedFields");
    }
    // The items of a list lack both.
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    let mut event = json!({"time": format!("{time:.3}")});
    event["type"] = kind;
    event["object"] = pod;
    format!("{event}\n")
}
