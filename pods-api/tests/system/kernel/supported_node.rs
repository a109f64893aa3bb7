//! The largest node that the manual supports, with hand-made cgroups. `cargo xtask vm --supported-node` boots
//! it.
//!
//! The emulator has 128 or 512 possible CPUs, but only two run, and it reaches a small part of 20,000 forks a
//! second.

use std::fs;
use std::path::Path;
use std::time::Duration;

use pods_api_common::{CgroupEntry, FLAG_NAMED};
use pods_api_proto::podsapi::v1::lookup_request::Key;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::json;

use super::MountNamespace;
use super::limits_of_root::{CAPABILITIES, use_up_pipes};
use super::lookups::pod_of;
use super::pages::kernel_takes_pages;
use crate::cgroups::Cgroups;
use crate::harness::{Setup, eventually};
use crate::support::access::CallClient;

const PODS: usize = 1_000;
const PROCESSES_OF_CONTAINER: usize = 25;
const CHART_MEMORY_LIMIT: &str = "768M";
const TIMEOUT: Duration = Duration::from_secs(600);

fn uid(pod: usize) -> String {
    format!("{pod:08x}-0000-4000-8000-000000000000")
}

/// Starts processes that only sleep. They share the memory of this one, so each costs little more than its
/// kernel stack.
fn start_processes(cgroup: &Path) -> Vec<Pid> {
    extern "C" fn sleep(_: *mut libc::c_void) -> libc::c_int {
        loop {
            rustix::event::pause();
        }
    }
    fs::write(cgroup.join("cgroup.procs"), "0").unwrap();
    let start = |_| {
        let stack = Vec::leak(vec![0_u128; 128]).as_mut_ptr_range().end.cast();
        let flags = libc::CLONE_VM | libc::CLONE_FS | libc::CLONE_FILES | libc::SIGCHLD;
        // SAFETY: the stack is never freed, and the child touches no other memory.
        let pid = unsafe { libc::clone(sleep, stack, flags, std::ptr::null_mut()) };
        assert!(pid > 0, "{}", std::io::Error::last_os_error());
        Pid::from_raw(pid).unwrap()
    };
    (0..PROCESSES_OF_CONTAINER).map(start).collect()
}

#[test]
#[ignore = "cargo xtask release runs it in a virtual machine"]
fn no_fast_path_turns_off() {
    let (mounts, cgroups) = (MountNamespace::new(), Cgroups::new());
    let start_pod = |pod: usize| {
        let below =
            |container: usize| format!("kubepods/pod{}/{pod:032x}{container:032x}/container", uid(pod));
        cgroups.create(&below(0));
        (1..=4).map(|container| start_processes(&cgroups.create(&below(container)))).collect::<Vec<_>>()
    };
    // The server finds one half at its start, and follows the other one.
    let mut pods: Vec<_> = (0..PODS / 2).map(start_pod).collect();
    fs::write("/sys/fs/cgroup/cgroup.procs", "0").unwrap();
    let own = Path::new("/sys/fs/cgroup/server");
    fs::write("/sys/fs/cgroup/cgroup.subtree_control", "+memory").unwrap();
    fs::create_dir(own).unwrap();
    fs::write(own.join("memory.max"), CHART_MEMORY_LIMIT).unwrap();
    let _pipes = use_up_pipes();
    let join = format!("echo $$ >{}/cgroup.procs && exec \"$@\"", own.display());
    // Without their paths, the shell of busybox would run its own versions of these programs.
    let wrapper = [
        "sh",
        "-c",
        &join,
        "sh",
        "/usr/bin/nsenter",
        &mounts.namespace(),
        "/usr/bin/setpriv",
        &format!("{CAPABILITIES},+setuid"),
    ];
    let server = Setup::new().within(&wrapper).arguments(&["--ebpf=require", &cgroups.argument()]).spawn();
    eventually("the start", TIMEOUT, || server.log().contains("serving").then_some(()));
    pods.extend((PODS / 2..PODS).map(start_pod));
    fs::write("/sys/fs/cgroup/cgroup.procs", "0").unwrap();

    // The pods arrive after their cgroups.
    let env: Vec<_> =
        (0..12).map(|it| json!({"name": format!("SETTING_{it}"), "value": "x".repeat(80)})).collect();
    let containers = ["a", "b", "c", "d"].map(|name| json!({"name": name, "image": "i", "env": env}));
    for pod in 0..PODS {
        let metadata = json!({"name": format!("p{pod}"), "uid": uid(pod)});
        let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": containers}});
        server.write_manifest(&format!("p{pod}.json"), &manifest.to_string());
    }
    let pinned = mounts.map::<u64, CgroupEntry>("pods_cgroups16k");
    let named = || pinned.iter().flatten().filter(|(_, entry)| entry.flags & FLAG_NAMED != 0).count();
    eventually("all names", TIMEOUT, || (named() == 11 * PODS).then_some(()));
    let processes = || server.metric("pods_api_kernel_processes").unwrap() as usize;
    assert_eq!(processes(), PODS * 4 * PROCESSES_OF_CONTAINER);
    let mut calls = CallClient::connect(&server.socket());
    // The first list is always copied.
    (0..2).for_each(|_| assert_eq!(calls.list("v1alpha1.Pods", &[]).unwrap().len(), PODS));
    assert_eq!(server.metric("pods_api_sent_without_copy_bytes_total") > Some(0.0), kernel_takes_pages());

    // A container of each pod ends at once. There is no runtime that could name the first processes.
    let ended: Vec<_> = pods.iter().map(|containers| containers[0][0]).collect();
    let mut firsts = mounts.map::<u32, u32>("pods_firsts");
    ended.iter().for_each(|pid| firsts.insert(pid.as_raw_pid().cast_unsigned(), 1, 0).unwrap());
    ended.iter().for_each(|pid| kill_process(*pid, Signal::KILL).unwrap());
    assert!(ended.iter().all(|pid| waitpid(Some(*pid), WaitOptions::empty()).is_ok()));
    eventually("the repair", TIMEOUT, || {
        (processes() == PODS * (4 * PROCESSES_OF_CONTAINER - 1)).then_some(())
    });
    let skipped = server.metric("pods_api_kernel_events_lost_total{cpu=\"0\",cause=\"skipped\"}").unwrap();
    let exits = || server.metric("pods_api_kernel_events_read_total{kind=\"first_process_exited\"}").unwrap();
    eventually("each exit or its loss", TIMEOUT, || (exits() + skipped >= PODS as f64).then_some(()));
    let (_, metrics) = server.http("/metrics");
    let mut losses = metrics.lines().filter(|line| line.starts_with("pods_api_kernel_events_lost_total"));
    assert_eq!(
        losses.find(|line| !line.contains("skipped") && !line.ends_with(" 0")),
        None,
        "a map was full"
    );
    let mut calls = CallClient::connect(&server.socket());
    for (pod, containers) in pods.iter().enumerate().step_by(10) {
        assert_eq!(pod_of(&mut calls, Key::Pid(containers[3][0].as_raw_pid())), Ok(uid(pod)));
    }

    let doctor = server.client(&["doctor"]);
    assert!(doctor.status.success(), "{}", String::from_utf8_lossy(&doctor.stdout));
    let series = metrics.lines().filter(|line| line.contains("cpu=")).count();
    assert!(series < 40, "{series} series have the label cpu");
    let read = |file: &Path| fs::read_to_string(file).unwrap().trim().to_owned();
    assert!(
        read(&own.join("memory.events")).contains("\nmax 0\n"),
        "the server has reached the memory limit"
    );
    eprintln!(
        "test result: CPUs {}, {} of {PODS} exits from the kernel, {skipped} skipped runs, peak memory {} bytes",
        read("/sys/devices/system/cpu/possible".as_ref()),
        exits(),
        read(&own.join("memory.peak"))
    );
    // The machine ends with all its processes.
    std::mem::forget(cgroups);
}
