//! Real programs run twice, with and without the label, and report the same about the pods of the node.
//!
//! `tests/clients/twins` has the programs. The pods that they report about are the subjects.

mod actors;
mod overload;
mod pods;
mod reports;

use std::fs;

use pods_api_testnode::{NODE_NAME, TEST_IMAGE};
use serde_json::{Value, json};

use self::actors::Actors;
pub(super) use self::pods::are_installed;
use self::reports::Report;
use super::agents::{Cluster, output, retry};
use crate::cluster::agent::KUBECTL_TIMEOUT;
use crate::cluster::events::NO_MEMORY_LIMIT;
use crate::harness::{ChildGuard, succeed};

const PROGRAMS: [&str; 5] = ["k8sattributes", "vlagent", "kube-state-metrics", "fabric8", "by-name"];

/// The namespace of the subjects.
const STORE: &str = "store";
/// A namespace that does not exist, but has a static pod. No program gets that from the API server.
const MISSING_NAMESPACE: &str = "missing";
/// An annotation of each subject. Without a WebSocket, the informers of fabric8 stop at such a text.
const OWNER: &str = "José 山田";

/// One of the two pods of a program.
struct Twin {
    program: &'static str,
    /// The name of its pod, container and service account.
    name: String,
    address: String,
}

pub(super) struct Twins {
    /// The moved and the unmoved pod of each program.
    pairs: [[Twin; 2]; 5],
    /// The names of the subjects.
    subjects: Vec<String>,
    /// What the programs have reported in the last comparison.
    reports: Vec<Report>,
    _kube_proxy: ChildGuard,
}

impl Twins {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let kube_proxy = crate::cluster::deployed::start_kube_proxy(&cluster.node, NODE_NAME);
        let metadata = json!({"name": STORE, "annotations": {"owner": OWNER}});
        cluster.create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
        for namespace in [STORE, MISSING_NAMESPACE] {
            let path = cluster.node.path(format!("/etc/kubernetes/manifests/{namespace}.json"));
            fs::write(path, subject(namespace, "static").to_string()).unwrap();
        }
        let mirror = format!("static-{NODE_NAME}");
        retry("the mirror of the static pod", || {
            cluster.node.kubectl(&["get", "pod", "-n", STORE, &mirror]).map_err(|error| error.to_string())
        });
        retry("the static pod without a namespace", || {
            output(cluster.node.command("pods-api").unwrap().args([
                "get",
                "pods",
                "-n",
                MISSING_NAMESPACE,
                &mirror,
            ]))
        });
        let actors = Actors::start(cluster);
        let pairs = pods::start(cluster, PROGRAMS);
        actors.restart_container(cluster);
        let mut twins = Self { pairs, subjects: vec![mirror], reports: Vec::new(), _kube_proxy: kube_proxy };
        twins.change_and_compare(cluster, "start");
        actors.finish(cluster);
        twins
    }

    /// Adds a subject, changes the others, and waits until both pods of each program report the same about
    /// them.
    pub(super) fn change_and_compare(&mut self, cluster: &Cluster, stage: &str) {
        cluster.create(&subject(STORE, stage));
        self.subjects.push(stage.to_owned());
        cluster.kubectl(&["wait", "--for=condition=Ready", "pods", "--all", "-n", STORE, KUBECTL_TIMEOUT]);
        let (namespace, label) = (format!("namespace/{STORE}"), format!("stage=after-{stage}"));
        cluster.kubectl(&["label", "--overwrite", "-n", STORE, &namespace, "pod/start", &label]);
        self.reports.clear();
        for [moved, unmoved] in &self.pairs {
            self.reports.push(retry(
                &format!("the same report from {} after the {stage}", moved.name),
                || {
                    let expected = reports::read(cluster, unmoved, &self.subjects)?;
                    self.check_complete(unmoved, &expected, stage)?;
                    reports::compare(&reports::read(cluster, moved, &self.subjects)?, &expected)
                        .map(|()| expected)
                },
            ));
            let account = format!("default/{}", moved.name);
            assert!(cluster.requests_of(&account, "here") > 0, "pods-api has not answered {account}");
        }
    }

    /// Restarts the moved programs while the API server does not answer them. They must report the same as
    /// before.
    pub(super) fn restart_in_outage(&self, cluster: &Cluster) {
        for [moved, _] in &self.pairs {
            succeed(&mut cluster.crictl(&["stop", &cluster.container(&moved.name)]));
        }
        for ([moved, _], before) in self.pairs.iter().zip(&self.reports) {
            retry(&format!("the report of {} in the outage", moved.name), || {
                let mut now = reports::read(cluster, moved, &self.subjects)?;
                // The kubelet can have added this since the last comparison.
                now.retain(|entry| before.contains(entry) || !entry.1.contains(NO_MEMORY_LIMIT));
                reports::compare(&now, before)
            });
            if moved.program == "kube-state-metrics" {
                cluster.fetch(&format!("http://{}:8080/livez", moved.address)).expect("its probe succeeds");
            }
        }
    }

    /// Checks that no moved program has crashed or failed its probe.
    pub(super) fn expect_restarts(&self, cluster: &Cluster, count: u32) {
        for [moved, _] in &self.pairs {
            let container = succeed(&mut cluster.crictl(&["inspect", &cluster.container(&moved.name)]));
            let container: Value = serde_json::from_str(&container).unwrap();
            assert_eq!(container["status"]["metadata"]["attempt"], count, "the restarts of {}", moved.name);
        }
    }

    /// Two reports would also be equal if both were empty or outdated.
    fn check_complete(&self, twin: &Twin, report: &Report, stage: &str) -> Result<(), String> {
        let owners = self.subjects.iter().map(|subject| (subject.as_str(), OWNER.to_owned()));
        let label = (twin.program != "vlagent").then(|| ("start", format!("after-{stage}")));
        for (subject, text) in owners.chain(label) {
            if !report.iter().any(|(name, fact)| name == subject && fact.contains(&text)) {
                return Err(format!("{} does not report {text} for {subject}: {report:?}", twin.name));
            }
        }
        Ok(())
    }
}

/// Returns a pod that logs one line.
fn subject(namespace: &str, name: &str) -> Value {
    let command = ["/bin/sh", "-c", "echo grüß dich; exec sleep infinity"];
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": namespace, "labels": {"app": name}, "annotations": {"owner": OWNER}},
        "spec": {"containers": [{"name": "subject", "image": TEST_IMAGE, "command": command}]},
    })
}
