//! Measures how soon an agent can find the pod of a container that has just started, and of its first packet.
//!
//! Pods start one after the other. The first statement of each container writes its PID into a FIFO, and the
//! second opens a TCP connection to this process. At each of the two, the bench calls `Lookup`. The kubelet
//! has no lookups, so its time ends when its watch has the container ID, or the pod IP.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::podsapi::v1::LookupResponse;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::v1alpha1::EventType;
use pods_api_testnode::{NODE_NAME, TEST_IMAGE, TestNode};
use pods_bench::client::EncodedCall;
use pods_bench::load::{Channels, Target};
use pods_bench::units::Unit;
use prost::Message as _;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::json;

use super::go_client::GoClient;
use super::tracer::GoTracer;
use crate::load::EventWatch;
use crate::report::{Figures, PODS_API};
use crate::setup::ExperimentSetup;

const EXEC: &str = "from exec to the pod";
const PACKET: &str = "from the first packet to the pod";
const FIFO: &str = "/run/pods-api/first-sight";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A row, the name of a pod, and when the kubelet's watch has shown what that row needs.
type Sighting = (&'static str, String, Instant);

pub(super) fn first_sight(
    node: &TestNode,
    [ours, kubelet]: &[Target; 2],
    client: &GoClient,
    count: usize,
    setup: &ExperimentSetup,
) -> anyhow::Result<[Figures; 2]> {
    let tracer = GoTracer::start(node, client)?;
    let mut starts = HashMap::new();
    mknodat(CWD, node.path(FIFO), FileType::Fifo, Mode::RWXU, 0)?;
    // With a writer of its own, the FIFO has no end.
    let fifo = File::options().read(true).write(true).open(node.path(FIFO))?;
    let listener = listen_beside(kubelet.pid)?;
    let mut watch = EventWatch::open(kubelet, read_event)?;
    let mut sightings = HashMap::new();
    let mut figures = Figures::new("New containers");
    for number in 0..count {
        setup.check_for_signal()?;
        let name = format!("sight-{number}");
        let [exec, packet] = std::thread::scope(|scope| {
            let exec = scope.spawn(|| time_lookup(ours, &name, &fifo, || read_pid(&fifo)));
            let packet = scope.spawn(|| {
                time_lookup(ours, &name, &listener, || Ok(Key::PodIp(listener.accept()?.1.ip().to_string())))
            });
            create_pod(node, &name, listener.local_addr()?.port())?;
            anyhow::Ok([exec, packet].map(|thread| thread.join().expect("no thread panics")))
        })?;
        for (row, (start, found)) in [(EXEC, exec?), (PACKET, packet?)] {
            starts.entry(name.clone()).or_insert(start);
            let key = (row, name.clone());
            while !sightings.contains_key(&key) {
                let (row, name, at) = watch.next(start + TIMEOUT)?.context("the kubelet lacks a new pod")?;
                sightings.entry((row, name)).or_insert(at);
            }
            for (server, end) in [(PODS_API, found), ("kubelet", sightings[&key])] {
                figures.add(row, server, Unit::Micros, end.duration_since(start).as_secs_f64() * 1e6);
            }
        }
    }
    node.kubectl(&["wait", "--for=condition=Ready", "pods", "--selector=app=sight", "--timeout=120s"])?;
    // The informer can get the last change after kubectl.
    setup.wait(super::SETTLE)?;
    let traced = tracer.finish(&starts)?;
    node.kubectl(&["delete", "pods", "--selector=app=sight", "--timeout=120s"])?;
    Ok([figures, traced])
}

/// Waits until `event` is readable, and looks up its key. Returns when that began, and when the server had
/// the pod.
fn time_lookup(
    server: &Target,
    name: &str,
    event: impl AsFd,
    read_key: impl FnOnce() -> anyhow::Result<Key>,
) -> anyhow::Result<(Instant, Instant)> {
    let mut server = server.clone();
    server.settings.capture_bytes = usize::MAX;
    let mut connection = Channels::connect(&server, 1)?;
    let ready = poll(&mut [PollFd::new(&event, PollFlags::IN)], Some(&TIMEOUT.try_into()?))?;
    ensure!(ready > 0, "the pod {name} has not started within {TIMEOUT:?}");
    let start = Instant::now();
    let call = EncodedCall::lookup(read_key()?);
    // With `wait`, the call would also wait for the name of the container.
    let response = loop {
        match connection.call(&call) {
            Err(_) if start.elapsed() < TIMEOUT => std::thread::sleep(Duration::from_millis(1)),
            response => break response?,
        }
    };
    let found = Instant::now();
    let metadata = Pod::decode(LookupResponse::decode(response)?.pod)?.metadata.unwrap_or_default();
    ensure!(metadata.name() == name, "the server has found {} instead of {name}", metadata.name());
    Ok((start, found))
}

fn read_pid(fifo: &File) -> anyhow::Result<Key> {
    let mut line = String::new();
    BufReader::new(fifo).read_line(&mut line)?;
    Ok(Key::Pid(line.trim().parse()?))
}

/// Listens in the network namespace of a process.
fn listen_beside(pid: u32) -> anyhow::Result<TcpListener> {
    let network = File::open(format!("/proc/{pid}/ns/net"))?;
    let listen = move || {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(TcpListener::bind("0.0.0.0:0")?)
    };
    std::thread::spawn(listen).join().expect("the thread does not panic")
}

fn create_pod(node: &TestNode, name: &str, port: u16) -> anyhow::Result<()> {
    let script = format!("echo $$$$ >{FIFO}; nc $NODE {port} </dev/null; exec sleep infinity");
    let container = json!({
        "name": "main", "image": TEST_IMAGE, "command": ["sh", "-c", script],
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}],
        "volumeMounts": [{"name": "fifo", "mountPath": FIFO}],
    });
    let spec = json!({
        "nodeName": NODE_NAME, "hostPID": true, "terminationGracePeriodSeconds": 1, "containers": [container],
        "volumes": [{"name": "fifo", "hostPath": {"path": FIFO}}],
    });
    let metadata = json!({"name": name, "labels": {"app": "sight"}});
    let file = tempfile::Builder::new().prefix("pods-bench-").suffix(".json").tempfile()?;
    fs::write(
        &file,
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string(),
    )?;
    node.kubectl(&["create", "--validate=false", "--filename", &file.path().to_string_lossy()])?;
    Ok(())
}

fn read_event(_: EventType, pod: Pod, at: Instant) -> Vec<Sighting> {
    let metadata = pod.metadata.unwrap_or_default();
    let status = pod.status.unwrap_or_default();
    let has_container = status.container_statuses.iter().any(|entry| !entry.container_id().is_empty());
    let rows = [has_container.then_some(EXEC), (!status.pod_ip().is_empty()).then_some(PACKET)];
    rows.into_iter().flatten().map(|row| (row, metadata.name().to_owned(), at)).collect()
}
