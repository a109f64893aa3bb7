//! The twins start anew while flow control rejects their requests, and those of pods-api.

use std::process::Stdio;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Twin, Twins, reports};
use crate::cluster::moved::agents::{Cluster, retry};
use crate::harness::{ChildGuard, succeed};

const FLOW_CONTROL: &str = "flowcontrol.apiserver.k8s.io/v1";
/// The name of the priority level, and of the account that fills it.
const FULL: &str = "full";

impl Twins {
    pub(in crate::cluster::moved) fn restart_in_overload(&self, cluster: &Cluster) {
        let accounts = self.pairs.iter().flatten().map(|twin| ("default", &*twin.name));
        let schemas = accounts.chain([("kube-system", "pods-api"), ("default", FULL)]).map(flow_schema);
        let limited = json!({"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}});
        let level = json!({
            "apiVersion": FLOW_CONTROL, "kind": "PriorityLevelConfiguration", "metadata": {"name": FULL},
            "spec": {"type": "Limited", "limited": limited},
        });
        cluster.create(&json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter([level].into_iter().chain(schemas))}));
        let forwarded = |twin: &Twin| cluster.requests_of(&format!("default/{}", twin.name), "forwarded");
        while_level_is_full(cluster, || {
            let (start, before) = (Instant::now(), self.pairs.each_ref().map(|[moved, _]| forwarded(moved)));
            for [_, unmoved] in &self.pairs {
                succeed(&mut cluster.crictl(&["stop", &cluster.container(&unmoved.name)]));
            }
            self.restart_in_outage(cluster);
            for ([moved, unmoved], before) in self.pairs.iter().zip(before) {
                retry(&format!("{} to cause no more requests than its twin", moved.name), || {
                    if unmoved.program == "by-name" {
                        let _ = reports::read(cluster, unmoved, &self.subjects);
                    }
                    let (sent, of_twin) = (forwarded(moved) - before, rejected(cluster, &unmoved.name));
                    // The others are access reviews, which pods-api repeats with a backoff of up to 30 s.
                    let reviews = rejected(cluster, &moved.name).saturating_sub(sent);
                    let holds =
                        of_twin > 0 && sent <= of_twin && reviews <= 8 + start.elapsed().as_secs() / 30;
                    holds.then_some(()).ok_or_else(|| {
                        let state = succeed(&mut cluster.crictl(&["ps", "--all", "--name", &unmoved.name]));
                        format!("{sent} requests and {reviews} reviews, and {of_twin} of the twin\n{state}")
                    })
                });
            }
        });
    }
}

/// A priority level without seats still runs one request at a time. That is a request whose body never ends.
fn while_level_is_full(cluster: &Cluster, test: impl FnOnce()) {
    let kubectl = |arguments: &[&str]| {
        let mut kubectl = cluster.node.command("kubectl").unwrap();
        kubectl.arg(format!("--as=system:serviceaccount:default:{FULL}")).args(arguments);
        kubectl.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        kubectl
    };
    let mut slow =
        kubectl(&["create", "--raw=/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", "--filename=-"]);
    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        // The API server ends each request after a minute, and rejects the others until then.
        scope.spawn(move || {
            let mut requests = Vec::new();
            loop {
                requests.push(ChildGuard(slow.spawn().unwrap()));
                if ended.recv_timeout(Duration::from_secs(3)) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        retry("the priority level to be full", || {
            (rejected(cluster, FULL) > 0).then_some(()).ok_or(String::new())
        });
        test();
    });
}

fn flow_schema((namespace, name): (&str, &str)) -> Value {
    let subject = json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": namespace, "name": name}});
    let resources = json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true});
    let rule = json!({"subjects": [subject], "resourceRules": [resources], "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["/version", "/api", "/apis"]}]});
    json!({
        "apiVersion": FLOW_CONTROL, "kind": "FlowSchema", "metadata": {"name": name},
        "spec": {"matchingPrecedence": 50, "priorityLevelConfiguration": {"name": FULL}, "rules": [rule]},
    })
}

/// How many requests of an account the API server has answered with 429.
fn rejected(cluster: &Cluster, account: &str) -> u64 {
    let series = format!(r#"apiserver_flowcontrol_rejected_requests_total{{flow_schema="{account}""#);
    let metrics = cluster.kubectl(&["get", "--raw=/metrics"]);
    let lines = metrics.lines().filter(|line| line.starts_with(&series));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}
