//! The threads of calls and exits run before other pods while the server uses less than its CPU request.

use std::fs;
use std::time::Instant;

use procfs::process::Process;
use rustix::thread::CapabilitySet;
use serde_json::json;
use tempfile::NamedTempFile;
use tonic::Code;

use crate::harness::{Need, Server, Setup, TIMEOUT, can_run, eventually, pod_manifest};
use crate::raw::{LIST, RawClient};
use crate::support::handover::Shared;

const USED_UP: &str = "pods_api_cpu_request_used_up_seconds_total";
/// The servers here have one worker, so that those of several tests fit into the machine.
const FIRST: [&str; 3] = ["http", "pods-io-0", "store"];

fn with_request(setup: Setup, millicores: &str) -> (Setup, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, millicores).unwrap();
    let flag = format!("--cpu-request-file={}", file.path().display());
    let setup = setup.manifest("web.json", &pod_manifest(&json!({"name": "web"})));
    (setup.kubernetes().without_rate_limit().arguments(&["--workers=1", &flag]), file)
}

/// Returns the sorted names of the threads that have the policy `SCHED_DEADLINE`.
fn first_threads(server: &Server) -> Vec<String> {
    let threads = Process::new(server.pid().cast_signed()).unwrap().tasks().unwrap();
    let stats = threads.flatten().filter_map(|thread| thread.stat().ok());
    let has_policy = stats.filter(|stat| stat.policy == Some(libc::SCHED_DEADLINE.cast_unsigned()));
    let mut names: Vec<_> = has_policy.map(|stat| stat.comm).collect();
    names.sort();
    names
}

/// Makes no request, which would use the server's CPU time.
#[track_caller]
fn wait_for_first_threads(server: &Server, names: &[&str]) {
    eventually(&format!("that {names:?} run first"), TIMEOUT, || {
        (first_threads(server) == names).then_some(())
    });
}

fn can_reserve() -> bool {
    can_run(&[Need::Capabilities(CapabilitySet::SYS_NICE)])
}

#[test]
fn threads_leave_in_a_flood_and_return_afterwards() {
    if !can_reserve() {
        return;
    }
    // Where the kernel has no suitable io_uring, both use epoll.
    for transport in ["--transport=epoll", "--transport=auto"] {
        let (setup, _file) = with_request(Setup::new().argument(transport), "50");
        let mut server = setup.start();
        let mut client = RawClient::connect(&server.socket());
        wait_for_first_threads(&server, &FIRST);

        let start = Instant::now();
        while !first_threads(&server).is_empty() {
            assert!(start.elapsed() < TIMEOUT, "{:?} still run first", first_threads(&server));
            for _ in 0..100 {
                assert_eq!(client.run(LIST, &[], &[]).code(), Code::Ok);
            }
        }

        wait_for_first_threads(&server, &FIRST);
        assert!(server.metric(USED_UP).unwrap() >= 1.0);
        assert_eq!(server.metric("pods_api_check_ok{check=\"reservation\"}"), Some(1.0));
        assert!(server.stop().success());
    }
}

#[test]
fn server_follows_its_request_and_zero_means_off() {
    if !can_reserve() {
        return;
    }
    let (setup, file) = with_request(Setup::new(), "0");
    let server = setup.start();
    server.wait_for_report("reservation ok: not used: the CPU request is zero");
    assert!(first_threads(&server).is_empty());

    fs::write(&file, "40").unwrap();
    wait_for_first_threads(&server, &FIRST);
    server.wait_for_report("less than its CPU request of 40m");

    fs::write(&file, "much").unwrap();
    server.wait_for_report("must have only the number of millicores");
    wait_for_first_threads(&server, &[]);
}

#[test]
fn new_server_of_a_handover_runs_first_too() {
    if !can_reserve() {
        return;
    }
    let shared = Shared::new();
    let (setup, _file) = with_request(shared.plain(), "50");
    let mut old = setup.start();
    wait_for_first_threads(&old, &FIRST);

    let new = old.beside(&[]);
    old.wait_for_log("idle until a stop signal");
    assert!(old.stop().success());
    wait_for_first_threads(&new, &FIRST);
    assert_eq!(RawClient::connect(&new.socket()).run(LIST, &[], &[]).code(), Code::Ok);
}

#[test]
fn refused_server_answers_and_says_why() {
    let has_several_cpus = rustix::thread::sched_getaffinity(None).unwrap().count() > 1;
    if !can_reserve() || !has_several_cpus {
        return;
    }
    let cpu = rustix::thread::sched_getcpu().to_string();
    let (setup, _file) = with_request(Setup::new().within(&["taskset", "-c", &cpu]), "50");
    let server = setup.start();
    eventually("the refusal", TIMEOUT, || server.log().contains("3 of 3 threads").then_some(()));

    server.wait_for_report("reservation ok: not used: the kernel refuses 3 of 3 threads");
    server.wait_for_report("CPU manager");
    assert!(first_threads(&server).is_empty());
    assert_eq!(RawClient::connect(&server.socket()).run(LIST, &[], &[]).code(), Code::Ok);
}
