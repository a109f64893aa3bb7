//! Measures the probes of a server that does not see the kubelet's socket, while the API server is stopped.
//!
//! Pods with a readiness probe replace the running ones, so that probes are in no other figure of the
//! kubelet. What they add to its CPU time at rest is the cost of its probes. The cost of ours is all CPU time
//! of the server.

use std::collections::HashMap;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::v1alpha1::EventType;
use pods_api_testnode::Component;
use pods_bench::measure::Usage;
use pods_bench::units::Unit;
use serde_json::{Value, json};

use super::{CHANGE_TIMEOUT, DenseNode};
use crate::cluster::{KUBELET_SOCKET, pods, server, target};
use crate::load::EventWatch;
use crate::report::{Figures, PODS_API};

/// A pod is healthy while this directory of the node has a file with its name.
const FILES: &str = "/var/lib/kubelet/healthy";
const PERIOD: Duration = Duration::from_secs(3);
/// How many pods fail and recover in each round.
const CHANGED_PODS: usize = 20;

/// The name of a pod, whether it is ready, and when a watch has shown that.
type ShownReadiness = (String, bool, Instant);

pub(super) fn measure(dense: &mut DenseNode<'_>, running: usize, rounds: u16) -> anyhow::Result<Figures> {
    let setup = dense.setup;
    let period = dense.period.max(PERIOD);
    let files = dense.node.path(FILES);
    let kubelet = target(&dense.node, KUBELET_SOCKET)?;
    let cost_at_rest = |pid| {
        let before = Usage::of(pid)?;
        setup.wait(period)?;
        anyhow::Ok(Usage::of(pid)?.since(&before))
    };
    let kubelet_at_rest = || -> anyhow::Result<Vec<_>> {
        setup.step("measuring the kubelet at rest")?;
        setup.wait(dense.period * 3)?;
        (0..rounds).map(|_| Ok(cost_at_rest(kubelet.pid)?.utilisation())).collect()
    };
    let without_probes = kubelet_at_rest()?;
    pods::delete_running(&dense.node, running, setup)?;
    fs::create_dir(&files)?;
    let names: Vec<_> = (0..running).map(pods::running_name).collect();
    for name in &names {
        fs::write(files.join(name), "")?;
    }
    pods::create_running(&dense.node, 0..running, add_probe, setup)?;
    let mut server = server::start(&dense.node, "outage", &[server::WITHOUT_KUBELET], setup)?;
    server.wait_for_pods(dense.pods)?;
    let mut watches = [EventWatch::open(&server.target, readiness)?, EventWatch::open(&kubelet, readiness)?];
    for watch in &mut watches {
        times(watch, &names, true)?;
    }
    let with_probes = kubelet_at_rest()?;

    let resident = server.memory()?.resident as f64;
    dense.node.kill_component(Component::ApiServer);
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    while server.metric("pods_api_readiness_probed_containers")? < running as f64 {
        ensure!(Instant::now() < deadline, "the server does not probe all pods{}", server.log_tail());
        setup.wait(Duration::from_secs(1))?;
    }
    let mut figures = Figures::new("In an outage");
    let changed = &names[..running.min(CHANGED_PODS)];
    for (with, without) in with_probes.into_iter().zip(without_probes) {
        setup.step("probes in an outage")?;
        let probes = || server.metric("pods_api_readiness_probes_total{outcome=\"success\"}");
        let before = probes()?;
        let cost = cost_at_rest(server.target.pid)?;
        let ours = cost.micros_per((probes()? - before) as u64);
        let theirs = (with - without) * PERIOD.as_secs_f64() * 1e6 / running as f64;
        figures.add(PODS_API, "CPU of a probe", Unit::Micros, ours);
        figures.add("kubelet", "CPU of a probe", Unit::Micros, theirs);
        // If noise hides the kubelet's probes, the round misses the budget.
        dense.add_ratio("CPU of a probe, over the kubelet", ours / theirs.max(1.0));
        let mut longest = Duration::ZERO;
        for is_ready in [false, true] {
            for file in changed.iter().map(|name| files.join(name)) {
                if is_ready {
                    fs::write(file, "")?;
                } else {
                    fs::remove_file(file)?;
                }
            }
            let [ours, theirs] = watches.each_mut().map(|watch| times(watch, changed, is_ready));
            let ours = ours?;
            let theirs = theirs?;
            longest = changed.iter().map(|name| ours[name] - theirs[name]).fold(longest, Duration::max);
        }
        figures.add(PODS_API, "longest delay after the kubelet", Unit::Micros, longest.as_secs_f64() * 1e6);
        figures.add(
            PODS_API,
            "memory added by the outage",
            Unit::Bytes,
            server.memory()?.resident as f64 - resident,
        );
    }
    Ok(figures)
}

fn add_probe(pod: &mut Value) {
    let get = json!({"path": pod["metadata"]["name"], "port": 80});
    pod["spec"]["volumes"] = json!([{"name": "files", "hostPath": {"path": FILES}}]);
    let container = &mut pod["spec"]["containers"][0];
    container["command"] = json!(["httpd", "-f", "-h", "/files"]);
    container["volumeMounts"] = json!([{"name": "files", "mountPath": "/files"}]);
    container["readinessProbe"] = json!({"httpGet": get, "periodSeconds": PERIOD.as_secs(), "timeoutSeconds": 30, "failureThreshold": 1});
}

fn readiness(_: EventType, pod: Pod, at: Instant) -> Vec<ShownReadiness> {
    let conditions = pod.status.unwrap_or_default().conditions;
    let is_ready = conditions.iter().any(|it| (it.r#type(), it.status()) == ("Ready", "True"));
    vec![(pod.metadata.unwrap_or_default().name.unwrap_or_default(), is_ready, at)]
}

/// Waits until a watch has shown these pods with this readiness. Returns the time of each.
fn times(
    watch: &mut EventWatch<ShownReadiness>,
    names: &[String],
    is_ready: bool,
) -> anyhow::Result<HashMap<String, Instant>> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    let mut times = HashMap::new();
    while times.len() < names.len() {
        let (name, shown, at) = watch.next(deadline)?.context("a watch has missed a change of readiness")?;
        if shown == is_ready && names.contains(&name) {
            times.entry(name).or_insert(at);
        }
    }
    Ok(times)
}
