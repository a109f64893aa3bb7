//! The experiment `chart`: measures the containers of the Helm chart with its defaults, at rest and on a
//! saturated node.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::{Image, TEST_IMAGE, TestNode, shared_libraries};
use pods_bench::measure::{Latency, Memory};
use pods_bench::units::Unit;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::cluster::{CHART_ENTRY, compare_latencies, pod_cgroup, saturate};
use crate::load::{API_SERVER, ClientKind, TlsEndpoint};
use crate::report::{Experiment, Figures, PODS_API};
use crate::setup::ExperimentSetup;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/helm/pods-api");
const PROGRAM: &str = "/usr/local/bin/pods-api";
const PODS_API_ADDRESS: &str = "192.0.2.1:10270";
const AGENT: &str = "/api/v1/namespaces/default/pods/agent";

/// The time in which a start has no more effect on the costs.
const SETTLE_TIME: Duration = Duration::from_secs(25);
/// The pause before each get.
const PAUSE: Duration = Duration::from_millis(200);

/// Installs the chart on a real node, measures, and removes the node.
pub(crate) fn chart(setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let duration = Duration::from_secs(if setup.is_quick { 30 } else { 120 });
    setup.step("installing the chart")?;
    let mut node = TestNode::start()?;
    install(&node, setup.pods_api()?)?;

    setup.step("at rest")?;
    let mut at_rest = Figures::new("At rest, with the probes");
    let processes = [process(&node, "serve")?, process(&node, "standby")?];
    setup.wait(SETTLE_TIME)?;
    let before = processes.map(container_cpu_time);
    let start = Instant::now();
    setup.wait(duration)?;
    for ((row, pid), before) in ["server", "standby"].into_iter().zip(processes).zip(before) {
        let share = container_cpu_time(pid)?.saturating_sub(before?).div_duration_f64(start.elapsed());
        at_rest.add(row, "CPU of the container", Unit::Percent, 100.0 * share);
        at_rest.add(row, "heap", Unit::Bytes, Memory::of(pid)?.heap as f64);
    }

    saturate(&node, setup)?;
    setup.step("gets of the agent")?;
    // Its thread enters the node's network.
    let gets = || super::block_on(gets(&node, setup, duration / 2));
    let [cached, direct] = std::thread::scope(|it| it.spawn(gets).join()).expect("the gets do not panic")?;
    let mut saturated = Figures::new("While other pods request 80% of the CPUs, and use all");
    let row = "p90 of a get on a new connection";
    saturated.add(row, PODS_API, Unit::Micros, cached);
    saturated.add(row, "API server", Unit::Micros, direct);
    saturated.add(row, "pods-api over API server", Unit::Factor, cached / direct);

    setup.step("installing the chart's defaults, with an entry")?;
    node.kubectl(&["delete", "pod", "agent", "--now"])?;
    deploy(&node, CHART_ENTRY)?;
    // The old pod can still be terminating.
    setup.wait(SETTLE_TIME)?;
    let server = process(&node, "serve")?;
    let latencies = compare_latencies(&mut node, server, setup)?;
    let title = "The chart with one moved agent, and with its defaults".to_owned();
    Ok(Experiment { tables: vec![at_rest, saturated, latencies], ..Experiment::new("chart", title) })
}

fn install(node: &TestNode, program: &Path) -> anyhow::Result<()> {
    let mut image = Image::new("localhost/pods-api:bench", &[PROGRAM]);
    image.file(PROGRAM.as_ref(), &fs::read(program)?)?;
    for library in shared_libraries(program)? {
        image.file(&library, &fs::read(&library)?)?;
    }
    node.load_image(image)?;
    deploy(node, "agents.enabled=true")?;
    node.kubectl(&["create", "clusterrole", "agent", "--verb=get,list,watch", "--resource=pods"])?;
    node.kubectl(&[
        "create",
        "clusterrolebinding",
        "agent",
        "--clusterrole=agent",
        "--serviceaccount=default:default",
    ])?;
    node.kubectl(&["run", "agent", "--image", TEST_IMAGE, "--restart=Never", "--labels=pods-api/view=node"])?;
    node.kubectl(&["wait", "--for=condition=Ready", "--timeout=120s", "--all-namespaces", "pods", "--all"])?;
    Ok(())
}

/// Installs or upgrades the chart, with its defaults and one other value.
fn deploy(node: &TestNode, value: &str) -> anyhow::Result<()> {
    let values = format!("--set={value},image.tag=bench,minReadySeconds=0");
    let mut helm = node.command("helm")?;
    let output = helm
        .args(["upgrade", "--install", "pods-api", CHART, "--namespace=kube-system", "--wait", &values])
        .output()?;
    ensure!(output.status.success(), "helm upgrade: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Gets the agent's pod from pods-api and from the API server in turn. Returns the p90 of each in
/// microseconds.
async fn gets(node: &TestNode, setup: &ExperimentSetup, duration: Duration) -> anyhow::Result<[f64; 2]> {
    let token = node.kubectl(&[
        "create",
        "token",
        "default",
        "--bound-object-kind=Pod",
        "--bound-object-name=agent",
    ])?;
    move_into_link_name_space(
        File::open(format!("/proc/{}/ns/net", process(node, "serve")?))?.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?;
    let direct = TlsEndpoint::new(API_SERVER, node.path("/var/lib/pods-api/serviceaccount/ca.crt"))?;
    let mut servers =
        [direct.at(PODS_API_ADDRESS.parse()?), direct].map(|endpoint| (endpoint, Latency::new()));
    let end = Instant::now() + duration;
    while Instant::now() < end {
        setup.check_for_signal()?;
        for (endpoint, latency) in &mut servers {
            tokio::time::sleep(PAUSE).await;
            let start = Instant::now();
            endpoint.connect(ClientKind::Json, token.trim()).await?.get(AGENT).await?;
            latency.record(start.elapsed());
        }
    }
    Ok(servers.map(|(_, latency)| latency.summary().p90 as f64 / 1e3))
}

fn process(node: &TestNode, command: &str) -> anyhow::Result<u32> {
    let wanted = format!("{PROGRAM}\0{command}\0");
    let mut pids = node.processes().into_iter().map(|pid| pid.as_raw_pid().unsigned_abs());
    let is_wanted = |line: String| line.starts_with(&wanted);
    pids.find(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(is_wanted))
        .with_context(|| format!("pods-api {command} does not run"))
}

/// Includes the processes that have ended, such as those of probes.
fn container_cpu_time(pid: u32) -> anyhow::Result<Duration> {
    let path = pod_cgroup(pid)?;
    let path = path.display();
    if let Ok(nanos) = fs::read_to_string(format!("/sys/fs/cgroup/cpuacct{path}/cpuacct.usage")) {
        return Ok(Duration::from_nanos(nanos.trim().parse()?));
    }
    let usage = fs::read_to_string(format!("/sys/fs/cgroup{path}/cpu.stat"))?;
    let micros =
        usage.lines().find_map(|line| line.strip_prefix("usage_usec ")).context("cpu.stat has no usage")?;
    Ok(Duration::from_micros(micros.parse()?))
}
