//! Lookup finds each container by its ID, and by its process from the first instruction on.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{LookupRequest, LookupResponse};
use pods_api_testnode::cgroups::mount;
use prost::Message as _;

use super::{ContainerdFixture, FOREVER};
use crate::cgroups::within;
use crate::harness::{Server, Setup, TIMEOUT, cannot_run, eventually};
use crate::support::access::CallClient;
use crate::support::runtime::node::{self, ContainerOptions, IMAGE, Node, SandboxOptions, missing};

const UID: &str = "7c0f6a52-0000-4000-8000-00000000d001";
/// The environment variable with the number of containers to start.
const COUNT: &str = "PODS_API_TEST_STARTS";
const DEFAULT_COUNT: u32 = 25;

#[test]
fn every_container_is_found_by_its_process_from_its_first_instruction_on() {
    if let Some(why) = missing() {
        return cannot_run(&why);
    }
    let count = std::env::var(COUNT).map_or(DEFAULT_COUNT, |count| count.parse().unwrap());
    // The pins are removed with this mount.
    let script = "mount -t bpf bpf /sys/fs/bpf && exec \"$@\"";
    let setup = Setup::new()
        .within(&["unshare", "--mount", "--propagation", "private", "sh", "-c", script, "sh"])
        .argument("--ebpf=auto")
        .argument("--rate-limit-qps=1000000")
        .argument("--rate-limit-burst=1000000");
    let mut fixture = ContainerdFixture::with_node(Node::start(), setup);
    let has_process_events = fixture.server.http("/readyz?verbose").1.contains("events: eBPF");
    fixture.write_pod(UID, &format!("restartPolicy: Always, containers: [{{name: a, image: '{IMAGE}'}}]"));
    let sandbox = fixture.node.run_sandbox(UID, &format!("{UID}-node-1"), 0, SandboxOptions::default());
    let answer =
        ask(&fixture.server, Key::ContainerId(sandbox[..20].to_owned())).expect("a sandbox is a pod");
    assert_eq!(answer.container_id, "", "a sandbox is no container");
    // Until the server has read the sandbox, it takes every unknown ID for that of the sandbox.
    eventually("the sandbox to be known", TIMEOUT, || fixture.has_ready_sandbox(UID).then_some(()));

    let mut times = Vec::new();
    let mut misses = Vec::new();
    for attempt in 0..count {
        let container = fixture
            .node
            .create_container(&sandbox, &ContainerOptions { attempt, ..ContainerOptions::new("a", FOREVER) });
        let (server, cgroup_root, id) =
            (fixture.server.socket(), fixture.node.cgroup_root(), container.clone());
        let watching = thread::spawn(move || {
            loop {
                let pid = first_process(&cgroup_root, &id);
                let start = Instant::now();
                let answer = ask_at(&server, Key::Pid(pid));
                // The runtime's own processes come first. They fork in the cgroup, execute nothing, and end
                // soon, so only kernel events report them. The server can look before one is reaped.
                let is_gone = answer
                    .as_ref()
                    .is_err_and(|error| error.contains("there is no process") || error.contains("has ended"));
                if has_process_events || !is_gone {
                    break (pid, answer, start.elapsed());
                }
            }
        });
        assert!(fixture.node.start_container(&container));
        let (pid, answer, took) = watching.join().unwrap();
        times.push(took);
        match answer {
            Ok(answer) => {
                let uid = Pod::decode(answer.pod).unwrap().metadata.unwrap().uid.unwrap();
                assert_eq!((&*uid, &*answer.container_id), (UID, &*container), "process {pid}");
            }
            Err(status) => misses.push(format!("process {pid}: {status}")),
        }
        let by_id =
            ask(&fixture.server, Key::ContainerId(format!("containerd://{}", &container[..16]))).unwrap();
        assert_eq!(by_id.container_id, container);
        fixture.node.kill_container(&container);
        // A process that has ended is only found with events.
        if has_process_events {
            let ended = ask(&fixture.server, Key::Pid(pid)).expect("a process that has just ended is found");
            assert_eq!(ended.container_id, container, "process {pid}, which has ended");
        }
        fixture.node.kubelet().remove_container(&container).unwrap();
    }
    times.sort_unstable();
    eprintln!(
        "{count} starts, eBPF: {has_process_events}, {} misses; from the process being seen to the answer: median {:?}, longest {:?}",
        misses.len(),
        times[times.len() / 2],
        times[times.len() - 1]
    );
    assert!(misses.is_empty(), "{misses:#?}");
    let metrics = fixture.server.http("/metrics").1;
    let hints = metrics.lines().find_map(|line| line.strip_prefix("pods_api_runtime_hints_total "));
    let hints: u32 = hints.and_then(|count| count.parse().ok()).expect("hints are counted");
    assert!(hints >= 2 * count, "{hints} hints of {count} containers that came up and ended");
    // The status has the name.
    let last = fixture
        .node
        .run_container(&sandbox, &ContainerOptions { attempt: count, ..ContainerOptions::new("a", FOREVER) });
    eventually("the container's name", TIMEOUT, || {
        let answer = ask(&fixture.server, Key::ContainerId(last.clone())).unwrap();
        (answer.container_name == "a").then_some(())
    });
}

/// A short container ends before the runtime has reported it. While its process exits, `/proc` has no cgroup
/// for it.
#[test]
fn process_of_an_unreported_container_is_found_at_each_moment_of_its_exit() {
    let Some((mut fixture, _mounts)) = super::kernel_exits::start(&["--rate-limit-qps=1000000"]) else {
        return;
    };
    fixture.run_pod(UID, "Always", FOREVER);
    let cgroup = container_cgroup(&fixture.node.cgroup_root(), "unreported");
    fs::create_dir(&cgroup).unwrap();
    ask(&fixture.server, Key::ContainerId("unreported".to_owned())).unwrap();
    let mut calls = CallClient::connect(&fixture.server.socket());
    for _ in 0..300 {
        let mut shell = within(&cgroup, Command::new("sh").args(["-c", "echo; read line"]));
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        drop(child.stdin.take());
        while child.try_wait().unwrap().is_none() {
            calls.lookup(Key::Pid(child.id().cast_signed())).unwrap();
        }
    }
}

fn container_cgroup(cgroup_root: &Path, container: &str) -> PathBuf {
    let root = mount().unwrap().join(cgroup_root.strip_prefix("/").unwrap());
    root.join(format!("kubepods/burstable/pod{UID}/{container}"))
}

/// Waits for the first process in a container's cgroup. It has not executed the container's program yet.
fn first_process(cgroup_root: &Path, container: &str) -> i32 {
    let file = container_cgroup(cgroup_root, container).join("cgroup.procs");
    let start = Instant::now();
    loop {
        let processes = fs::read_to_string(&file).unwrap_or_default();
        if let Some(pid) = processes.lines().next() {
            return pid.parse().unwrap();
        }
        assert!(start.elapsed() < TIMEOUT, "waited for a process in {}", file.display());
        thread::sleep(Duration::from_micros(50));
    }
}

fn ask(server: &Server, key: Key) -> Result<LookupResponse, String> {
    ask_at(&server.socket(), key)
}

/// Looks a pod up, and waits until it is known.
fn ask_at(socket: &Path, key: Key) -> Result<LookupResponse, String> {
    let wait = Some(TIMEOUT.try_into().unwrap());
    node::executor().block_on(async {
        let mut client = NodeClient::new(node::connect(socket).await.unwrap());
        let answer = client.lookup(LookupRequest { key: Some(key), wait, ..Default::default() }).await;
        answer.map(tonic::Response::into_inner).map_err(|status| status.to_string())
    })
}
