//! Runs the program: whole experiments with few calls, and their clean-up.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use pods_api_testnode::{Need, can_run, cannot_run};
use rustix::process::Signal;
use serde_json::{Value, json};

fn bench(arguments: &[&str]) -> Output {
    let mut bench = Command::new(env!("CARGO_BIN_EXE_pods-experiments"));
    // A server with eBPF programs leaves a pinned map.
    bench.args(arguments).env("PODS_API_EBPF", "off").output().unwrap()
}

fn stdout(output: &Output) -> String {
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert!(output.status.success(), "{}{text}", String::from_utf8_lossy(&output.stderr));
    text
}

/// The path of the server from the same build.
fn pods_api() -> String {
    let server = Path::new(env!("CARGO_BIN_EXE_pods-experiments")).with_file_name("pods-api");
    assert!(server.exists(), "no {}: build the whole workspace first", server.display());
    server.to_str().unwrap().to_owned()
}

fn only_entry(directory: &Path) -> PathBuf {
    let entries: Vec<_> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(entries.len(), 1, "{entries:?}");
    entries.into_iter().next().unwrap()
}

fn stored_results(directory: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(only_entry(directory).join("run.json")).unwrap()).unwrap()
}

#[test]
fn comparison_is_stored_reported_and_checked() {
    let directory = tempfile::tempdir().unwrap();
    let results = directory.path().to_str().unwrap();
    let common = ["--smoke", "--pods", "10", "--pod-bytes", "3000", "--results", results];
    let only = ["--only", "get-1x1", "--only", "list", "--only", "fanout-100x1", "--only", "fanout-10x100"];
    stdout(&bench(&[&["compare"], &common[..], &only[..]].concat()));

    let run = stored_results(directory.path());
    let workloads = run["experiments"][0]["workloads"].as_array().unwrap();
    assert_eq!(workloads.len(), 6, "three of the names contain \"list\"");
    for workload in workloads {
        for server in workload["servers"].as_array().unwrap() {
            assert_eq!(server["failure"], Value::Null, "{server}");
            let id = workload["id"].as_str().unwrap();
            let needs_http2 = ["fanout-10x100", "list-default-windows"].contains(&id);
            let samples = server["samples"].as_array().unwrap();
            assert_eq!(samples.len(), usize::from(!(needs_http2 && server["server"] == "floor")), "{server}");
            assert!(samples.iter().all(|sample| sample["operations"].as_u64().unwrap() > 0));
        }
    }
    let fanout = workloads.iter().find(|workload| workload["id"] == "fanout-10x100").unwrap();
    let servers = fanout["servers"].as_array().unwrap();
    let tonic = servers.iter().find(|server| server["server"] == "tonic").unwrap();
    assert_eq!(tonic["samples"][0]["operations"], 2_000, "two changes to a thousand watches");

    // Compared with itself. The budgets are those of pods-api, which was not measured.
    let stored = only_entry(directory.path());
    let stored = stored.to_str().unwrap();
    let budgets = concat!(env!("CARGO_MANIFEST_DIR"), "/budgets.toml");
    let document = directory.path().join("document.md");
    std::fs::write(&document, "<!-- bench compare: costs -->\n<!-- end -->\n").unwrap();
    let arguments = ["--against", stored, "--budgets", budgets, "--document", document.to_str().unwrap()];
    let text = stdout(&bench(&[&["report", stored], &arguments[..]].concat()));
    assert!(text.contains("within noise") && text.contains("not measured"), "{text}");
    let page = std::fs::read_to_string(Path::new(stored).join("index.html")).unwrap();
    assert!(page.contains("<svg") && page.contains("tokio-uring"));
    assert!(std::fs::read_to_string(document).unwrap().contains("| ListPods, per request |"));
}

#[test]
fn regression_or_failed_measurement_fails_the_report() {
    let directory = tempfile::tempdir().unwrap();
    let results = directory.path().join("results");
    let arguments = ["compare", "--smoke", "--pods", "5", "--pod-bytes", "3000", "--only", "get-1x1"];
    stdout(&bench(&[&arguments[..], &["--results", results.to_str().unwrap()]].concat()));
    let budgets = directory.path().join("budgets.toml");
    // No server uses less memory than a byte.
    let budget = "[[figure]]\nexperiment='compare'\ncolumn='resident'\nat_most=1\nwhy='test'\n";
    std::fs::write(&budgets, budget).unwrap();
    let stored = only_entry(&results);
    let report = || bench(&["report", stored.to_str().unwrap(), "--budgets", budgets.to_str().unwrap()]);
    let assert_fails_with = |cause: &str| {
        let output = report();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.code() == Some(1) && text.contains(cause), "{}: {text}", output.status);
    };
    assert!(stdout(&report()).contains("missed"), "a missed goal is no failure");
    std::fs::write(&budgets, format!("{budget}against_release=true")).unwrap();
    assert_fails_with("REGRESSION");

    std::fs::write(&budgets, "").unwrap();
    stdout(&report());
    let passed = stored_results(&results);
    for (part, failure, cause) in [
        ("/is_incomplete", json!(true), "compare has FAILED"),
        (
            "/workloads/0/servers/0",
            json!({"server": "pods-api", "samples": [], "failure": "no answer"}),
            "no answer",
        ),
    ] {
        let mut run = passed.clone();
        *run["experiments"][0].pointer_mut(part).unwrap() = failure;
        std::fs::write(stored.join("run.json"), run.to_string()).unwrap();
        assert_fails_with(cause);
    }
}

#[test]
fn peaks_are_measured_in_each_situation() {
    if !can_run(&[Need::Root, Need::Program("curl")]) {
        return;
    }
    let output = bench(&["peaks", "--quick", "--json", "--ours", &pods_api(), "--node", "20x30000"]);
    let run: Value = serde_json::from_str(&stdout(&output)).unwrap();
    let peaks = &run["experiments"][0];
    let row = "20 x 30.0 kB";
    assert!(figure(peaks, row, "pods") > 590_000.0, "{peaks}");
    for column in ["first start", "relist", "restart", "handover"] {
        let peak = figure(peaks, row, column);
        assert!(peak > 0.0 && peak <= figure(peaks, row, "highest"), "{peaks}");
    }
    assert!(figure(peaks, row, "ten agents") < figure(peaks, row, "memory limit"), "{peaks}");
}

#[test]
fn client_gets_the_same_bytes_with_few_and_with_many_namespaces() {
    let output =
        bench(&["namespaces", "--most=5001", "--real=0", "--quick", "--json", "--ours", &pods_api()]);
    let run: Value = serde_json::from_str(&stdout(&output)).unwrap();
    let namespaces = &run["experiments"][0];
    assert!(figure(namespaces, "added memory", "most over many") > 0.0);
    assert_eq!(figure(namespaces, "bytes that a client receives", "many over few"), 1.0);
}

#[test]
fn density_fits_growth_over_its_nodes() {
    let output = bench(&[
        "density",
        "--quick",
        "--json",
        "--ours",
        &pods_api(),
        "--node",
        "10x6000",
        "--node",
        "40x6000",
        "--node",
        "5x15000",
    ]);
    let run: Value = serde_json::from_str(&stdout(&output)).unwrap();
    let cells = run["experiments"][0]["tables"][0]["cells"].as_array().unwrap();
    for figure in ["ListPods, CPU", "GetPod", "event to one watch", "resident memory"] {
        let columns: Vec<_> = cells.iter().filter(|cell| cell["row"] == figure).collect();
        assert_eq!(columns.len(), 4, "three nodes and the exponent: {columns:?}");
        assert_eq!(columns[3]["column"], "exponent");
    }
}

#[test]
fn servers_and_files_are_removed_after_a_signal() {
    let child = start_long_comparison();
    let pid = child.id();
    kill(&child, Signal::TERM);
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8(output.stderr).unwrap().contains("interrupted"));
    assert_eq!((directories_of(pid), servers_of(pid)), (vec![], 0));
}

#[test]
fn servers_end_with_a_bench_that_is_killed() {
    let child = start_long_comparison();
    let pid = child.id();
    kill(&child, Signal::KILL);
    child.wait_with_output().unwrap();
    eventually("the servers end", || servers_of(pid) == 0);
    // A killed process cannot remove its directory.
    for directory in directories_of(pid) {
        std::fs::remove_dir_all(directory).unwrap();
    }
}

/// Starts a comparison with many rounds, and waits until its servers run.
fn start_long_comparison() -> Child {
    let child = Command::new(env!("CARGO_BIN_EXE_pods-experiments"))
        .args([
            "compare",
            "--smoke",
            "--rounds",
            "1000000",
            "--pods",
            "5",
            "--pod-bytes",
            "3000",
            "--only",
            "get-1x1",
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let pid = child.id();
    eventually("the servers run", || servers_of(pid) == 3);
    child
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

/// The temporary directories of a bench. Its process ID is part of their names.
fn directories_of(pid: u32) -> Vec<PathBuf> {
    let prefix = format!("pods-bench-{pid}-");
    [PathBuf::from("/dev/shm"), std::env::temp_dir()]
        .iter()
        .filter_map(|parent| std::fs::read_dir(parent).ok())
        .flat_map(|entries| entries.flatten().map(|entry| entry.path()))
        .filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&prefix)))
        .collect()
}

/// The number of servers with a socket in a directory of a bench.
fn servers_of(pid: u32) -> usize {
    let part = format!("pods-bench-{pid}-");
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    processes
        .filter(|process| {
            let command = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
            let command = String::from_utf8_lossy(&command).into_owned();
            // Before `setpriv` has become the server, it can survive its parent.
            command.contains(&part) && command.contains("\0serve\0") && !command.starts_with("setpriv\0")
        })
        .count()
}

#[test]
fn wrong_usage_is_explained() {
    let output = bench(&["compare", "--smoke", "--only", "no-such-workload"]);
    assert!(String::from_utf8(output.stderr).unwrap().contains("no workload has such a name"));
    let output = bench(&["detect"]);
    assert!(String::from_utf8(output.stderr).unwrap().contains("--ours is missing"));
    assert_eq!(bench(&["density", "--node", "0x5"]).status.code(), Some(2));
}

#[test]
fn results_with_a_quota_are_stored_separately() {
    let directory = tempfile::tempdir().unwrap();
    let results = directory.path().to_str().unwrap();
    let common = ["compare", "--smoke", "--pods", "5", "--pod-bytes", "3000", "--results", results];
    stdout(&bench(&[&common[..], &["--only", "get-1x1"]].concat()));
    let output = bench(&[&common[..], &["--only", "get-32x8", "--cpu-quota", "0.5"]].concat());
    if String::from_utf8_lossy(&output.stderr).contains("needs the right to create cgroups") {
        return cannot_run("no cgroup with a CPU quota can be made");
    }
    stdout(&output);
    let run = stored_results(directory.path());
    let [compare, quota] = [0, 1].map(|index| &run["experiments"][index]);
    assert_eq!((&compare["name"], &compare["workloads"][0]["id"]), (&"compare".into(), &"get-1x1".into()));
    assert_eq!((&quota["name"], &quota["workloads"][0]["id"]), (&"quota".into(), &"get-32x8".into()));
    let is_throttled = |experiment: &Value| experiment["tables"].to_string().contains("quota stopped it");
    assert!(is_throttled(quota) && !is_throttled(compare));
}

/// Runs a command that needs a Kubernetes node, and returns its output. `None` if this machine cannot run a
/// node.
fn bench_on_kubernetes_node(arguments: &[&str]) -> Option<String> {
    can_run(&[Need::Nextest]).then_some(())?;
    let output = bench(&[arguments, &["--ours", &pods_api()]].concat());
    let error = String::from_utf8_lossy(&output.stderr);
    let obstacles = ["needs root", "setup --for cluster", "pods run on this machine already"];
    if obstacles.iter().any(|obstacle| error.contains(obstacle)) {
        cannot_run(&error);
        return None;
    }
    Some(stdout(&output))
}

/// Runs an experiment on a Kubernetes node, and returns its results.
fn run_on_kubernetes_node(experiment: &str, arguments: &[&str]) -> Option<Value> {
    let printed = bench_on_kubernetes_node(&[&[experiment, "--json", "--rounds=1"], arguments].concat())?;
    let mut run: Value = serde_json::from_str(&printed).unwrap();
    Some(run["experiments"][0].take())
}

#[test]
fn soak_on_a_kubernetes_node_finds_no_wrong_pod() {
    // The logs stay, for a look at a failure.
    let results = Path::new(env!("CARGO_TARGET_TMPDIR")).join("soak");
    // This seed begins with silent and closed connections, and an API server without etcd.
    let soak = ["soak", "--minutes=2", "--seed=1842", "--results", results.to_str().unwrap()];
    let Some(printed) = bench_on_kubernetes_node(&soak) else { return };
    for text in [" 0 findings", "resident memory", "entries in the map of cgroups"] {
        assert!(printed.contains(text), "{printed}");
    }
    assert!(!printed.contains(": 0 faults"), "{printed}");
    let plot = std::fs::read_to_string(results.join("seed-1842/soak.svg")).unwrap();
    assert_eq!(plot.matches("<polyline").count(), 4);
}

#[test]
#[ignore = "cargo xtask release runs it"]
fn informers_on_a_kubernetes_node_follow_both_servers() {
    let arguments = ["--pods=20", "--informers=5", "--changes=10", "--calls=1", "--idle-seconds=0"];
    let Some(informers) = run_on_kubernetes_node("informers", &arguments) else { return };
    let cells = informers["tables"][0]["cells"].as_array().unwrap();
    for server in ["pods-api", "API server"] {
        let cell = |column: &str| {
            let cell = cells.iter().find(|cell| cell["row"] == server && cell["column"] == column);
            cell.unwrap()["values"][0].as_f64().unwrap()
        };
        assert!(cell("CPU of a first sync") > 0.0 && cell("CPU of an event with one informer") > 0.0);
    }
    assert_budgets_are_measured(&informers);
}

#[test]
#[ignore = "cargo xtask release runs it"]
fn agent_on_a_kubernetes_node_makes_each_call() {
    let Some(agent) = run_on_kubernetes_node("agent", &["--pods=20", "--calls=1"]) else { return };
    assert_budgets_are_measured(&agent);
}

/// The experiment itself fails unless both enrichers give the same number of attributes.
#[test]
#[ignore = "cargo xtask release runs it"]
fn shipper_on_a_kubernetes_node_makes_no_request_to_the_api_server() {
    let Some(shipper) =
        run_on_kubernetes_node("shipper", &["--pods=120", "--namespaces=120", "--deleted-pods=50"])
    else {
        return;
    };
    let heap = |row| figure(&shipper, row, "heap");
    assert!(heap("example, with deleted pods") > heap("example, without deleted pods"));
    assert!(figure(&shipper, "processor, large node", "requests to the API server") >= 3.0);
    assert!(figure(&shipper, "example, large node", "requests to the API server") < 1.0);
    assert_budgets_are_measured(&shipper);
}

#[test]
#[ignore = "cargo xtask release runs it"]
fn namespaces_on_a_kubernetes_node_need_no_more_requests_than_in_an_informer() {
    let Some(namespaces) = run_on_kubernetes_node("namespaces", &["--most=5001", "--real=600"]) else {
        return;
    };
    assert_budgets_are_measured(&namespaces);
    assert!(
        figure(&namespaces, "requests that the API server has answered", "pods-api over informer") <= 1.0
    );
}

/// The experiment itself fails unless the handler gets each pod with its namespace.
#[test]
#[ignore = "cargo xtask release runs it"]
fn new_pods_on_a_kubernetes_node_share_their_reads() {
    let Some(new_pods) = run_on_kubernetes_node("new-pods", &["--pods=5"]) else { return };
    assert_budgets_are_measured(&new_pods);
    let reads = figure(&new_pods, "200 pods at once", "reads of namespaces");
    assert!((1.0..200.0).contains(&reads), "{new_pods}");
}

#[test]
#[ignore = "cargo xtask release runs it"]
fn informer_on_a_kubernetes_node_gets_all_namespaces_at_the_socket() {
    let Some(socket) = run_on_kubernetes_node("socket", &["--quick"]) else { return };
    assert_budgets_are_measured(&socket);
}

/// The value of a cell in the tables of an experiment with one round.
fn figure(experiment: &Value, row: &str, column: &str) -> f64 {
    let tables = experiment["tables"].as_array().unwrap();
    let mut cells = tables.iter().flat_map(|table| table["cells"].as_array().unwrap());
    let cell = cells.find(|cell| cell["row"] == row && cell["column"] == column);
    cell.unwrap_or_else(|| panic!("no {row}, {column}: {experiment}"))["values"][0].as_f64().unwrap()
}

/// Asserts that an experiment has the figure of each of its budgets that names a row.
fn assert_budgets_are_measured(experiment: &Value) {
    let budgets: Value = toml::from_str(include_str!("../budgets.toml")).unwrap();
    let budgets = budgets["figure"].as_array().unwrap().iter();
    let budgets: Vec<_> = budgets
        .filter(|budget| budget["experiment"] == experiment["name"] && budget["row"].is_string())
        .collect();
    assert!(!budgets.is_empty());
    for budget in budgets {
        figure(experiment, budget["row"].as_str().unwrap(), budget["column"].as_str().unwrap());
    }
}

/// The experiment itself fails unless the agents get exactly the changes of their view.
#[test]
#[ignore = "cargo xtask release runs it"]
fn fleet_on_a_kubernetes_node_gets_fewer_bytes_when_moved() {
    let arguments = ["--nodes=3", "--pods=8", "--seconds=1"];
    let Some(fleet) = run_on_kubernetes_node("fleet", &arguments) else { return };
    assert_budgets_are_measured(&fleet);
    let sent = |row| figure(&fleet, row, "sent a second");
    assert!(
        ["agents, moved", "agents, in pass-through", "agents, not moved"]
            .map(sent)
            .is_sorted_by(|a, b| a < b),
        "{fleet}"
    );
    assert!(figure(&fleet, "access review", "number for each node") >= 3.0, "one for each agent: {fleet}");
}

/// The experiment itself fails unless both servers give the agent all pods, and the same object.
#[test]
#[ignore = "cargo xtask release runs it"]
fn moved_agent_on_a_kubernetes_node_uses_both_servers() {
    let Some(moved) =
        run_on_kubernetes_node("moved", &["--pods=8", "--syncs=1", "--gets=5", "--list-size=1"])
    else {
        return;
    };
    assert_budgets_are_measured(&moved);
    for server in ["pods-api", "API server"] {
        assert!(figure(&moved, "CPU of client-go for a first sync", server) > 0.0, "{moved}");
    }
}

/// The experiment itself fails unless the server has each new label.
#[test]
#[ignore = "cargo xtask release runs it"]
fn dense_kubernetes_node_has_a_figure_for_each_budget() {
    let arguments = ["--running=1", "--jobs=1", "--pods=8", "--seconds=1"];
    let Some(dense) = run_on_kubernetes_node("dense", &arguments) else { return };
    assert_budgets_are_measured(&dense);
    let [heap, resident] = ["heap", "resident"].map(|column| figure(&dense, "pods-api", column));
    assert!(heap > 0.0 && heap < resident, "{dense}");
}

#[test]
#[ignore = "cargo xtask release runs it"]
fn clients_on_a_kubernetes_node_share_one_watch() {
    let arguments = ["--pods=20", "--clients=5", "--seconds=1", "--timed-pods=2", "--calls=1"];
    let Some(cluster) = run_on_kubernetes_node("cluster", &arguments) else { return };
    assert!(!cluster["notes"].to_string().contains("not measured"), "{}", cluster["notes"]);
    assert_budgets_are_measured(&cluster);
    let cells = |table: usize| cluster["tables"][table]["cells"].as_array().unwrap().iter();
    let watches = cells(1).filter(|cell| cell["column"] == "watches at the API server");
    assert!(watches.map(|cell| &cell["values"][0]).eq([&Value::from(1.0); 2]), "{cluster}");
    let changes: Vec<_> = cells(2).filter(|cell| cell["column"] == "changes").collect();
    assert_eq!(changes.len(), 7, "{cluster}");
    assert!(changes.iter().all(|cell| cell["values"][0].as_f64().unwrap() >= 2.0), "{changes:?}");
}
