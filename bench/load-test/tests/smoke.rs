//! Runs the program against a real server.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;

fn bench(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_pods-bench")).args(arguments).output().unwrap()
}

fn stdout(output: &Output) -> String {
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert!(output.status.success(), "{}{text}", String::from_utf8_lossy(&output.stderr));
    text
}

/// The path of the server from the same build.
fn pods_api() -> String {
    let server = Path::new(env!("CARGO_BIN_EXE_pods-bench")).with_file_name("pods-api");
    assert!(server.exists(), "no {}: build the whole workspace first", server.display());
    server.to_str().unwrap().to_owned()
}

fn kill(child: &Child, signal: Signal) {
    rustix::process::kill_process(rustix::process::Pid::from_child(child), signal).unwrap();
}

fn eventually(what: &str, mut is_true: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !is_true() {
        assert!(Instant::now() < deadline, "not within 30 s: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn missing_server_is_explained() {
    let output = bench(&["get", "--socket", "/nonexistent/pods.sock"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8(output.stderr).unwrap().contains("connecting to /nonexistent/pods.sock"));
}

#[test]
fn load_at_the_rate_limit_prints_what_it_has_measured_when_it_is_interrupted() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("pods.sock");
    let mut server = Command::new(pods_api());
    server.args([
        "serve",
        "--sources=manifest",
        "--ebpf=off",
        "--admin=off",
        "--manifests=../../examples/manifests",
    ]);
    let mut server = server.env("PODS_API_SOCKET", &socket).stderr(Stdio::null()).spawn().unwrap();
    let socket = format!("--socket={}", socket.display());
    eventually("the server to answer", || bench(&["sync", &socket]).status.success());

    let mut load = Command::new(env!("CARGO_BIN_EXE_pods-bench"));
    load.args(["get", &socket, "--rate=1000", "--seconds=600", "--json", "--fields=metadata.name"]);
    let mut load = load.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(load.stderr.take().unwrap()).lines();
    assert!(progress.next().unwrap().unwrap().contains(" calls answered"));
    kill(&load, Signal::INT);
    let result: Value = serde_json::from_str(&stdout(&load.wait_with_output().unwrap())).unwrap();
    let wrong_mask = bench(&["list", &socket, "--rate=2", "--seconds=1", "--fields=no.such"]);
    let alone = bench(&["node", &socket, &socket.replace("--socket", "--kubelet-socket"), "--seconds=1"]);
    kill(&server, Signal::TERM);
    server.wait().unwrap();

    assert!(result["statuses"]["ResourceExhausted"].as_u64().unwrap() > 0, "{result}");
    assert_eq!([&result["operations"], &result["latency"]["count"]], [&result["statuses"]["OK"]; 2]);
    assert_eq!(result["cpu_micros"], Value::Null, "it would include the rejected calls");
    assert!(String::from_utf8_lossy(&wrong_mask.stderr).contains("no call has succeeded"), "{wrong_mask:?}");
    assert!(stdout(&alone).contains("The kubelet is left out: pods-api itself serves"), "{alone:?}");
    assert!(stdout(&alone).contains("A p99 needs 100 calls"), "{alone:?}");
}
